//! Saves the list of brokers beside the key-value file, so that a broker that is down is still reported as missing
//! after the NameServer's restart. Routes never come from this file, so its loss costs only that report.
use crate::NamesrvConfig;
use crate::disk::{self, Saver};
use crate::route_table::RouteTable;
use std::path::PathBuf;
use std::rc::Rc;
use tracing::warn;
use uringmq_proto::body::on_call::MissingBroker;
use uringmq_proto::fastjson;
use uringmq_runtime::blocking;

#[derive(Default)]
pub(crate) struct KnownBrokers {
    path: PathBuf,
    /// Whether the file is in the default directory, which all clusters of the user share.
    is_shared: bool,
    saved: Vec<MissingBroker>,
    /// Whether the first registration is still to come.
    is_pending: bool,
}

impl KnownBrokers {
    pub(crate) async fn load(config: &NamesrvConfig) -> Self {
        let path = config.kv_path.with_extension("brokers");
        let file = path.clone();
        let parse = |text: &[u8]| fastjson::from_slice::<Vec<MissingBroker>>(text).map_err(|error| error.to_string());
        let saved = match blocking::in_order(move || disk::load(&file, parse)).await {
            Ok((saved, _)) => saved.unwrap_or_default(),
            Err(_) => {
                warn!("{} is unreadable; brokers that are down now will not be reported as missing", path.display());
                Vec::new()
            }
        };
        KnownBrokers { path, is_shared: config.kv_path == NamesrvConfig::default().kv_path, saved, is_pending: true }
    }

    /// Call before each registration. The first one makes the saved brokers count as missing until they register. A
    /// shared file counts only if it lists this broker, and the broker has outlived the restart (`is_repeated`).
    pub(crate) fn restore(&mut self, table: &mut RouteTable, address: &str, is_repeated: bool) {
        if !std::mem::take(&mut self.is_pending) {
            return;
        }
        if !self.is_shared || (is_repeated && self.saved.iter().any(|broker| broker.address == address)) {
            table.expect_brokers(&self.saved);
        }
    }

    /// Saves the table's brokers if they have changed.
    pub(crate) fn save(&mut self, table: &RouteTable, saver: &Rc<Saver>) {
        let mut known = table.known_brokers();
        // The absence of a lone broker shows without a list, and its next start may use another name.
        if known.len() == 1 {
            known.clear();
        }
        if self.is_pending || known == self.saved {
            return;
        }
        saver.submit(&self.path, fastjson::to_vec(&known), |outcome| {
            if let Err(why) = outcome {
                warn!("failed to save the list of brokers; a restart will forget the missing ones: {why}");
            }
        });
        self.saved = known;
    }
}
