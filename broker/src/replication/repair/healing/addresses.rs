//! The addresses of the group's other replicas. Each slave announces its own to its master, and gets the others in
//! return, so that replicas find each other while the NameServers are down. Runs on shard 0.
use crate::replication::peers::calls;
use crate::replication::peers::replica::OWN_ADDRESS;
use crate::replication::repair::Repair;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use uringmq_broker_rules::config::{HostPort, check_host};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response;

pub(super) const ANNOUNCE_PERIOD: Duration = Duration::from_secs(3);
const ANNOUNCED_TTL: Duration = Duration::from_secs(15);
const ANNOUNCED_MAX: usize = 32;
/// How long a replica that knows some peers waits for a NameServer to name more.
const NAMESRV_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Addresses {
    /// The NameServers' last list. Only it has the brokers that do not announce themselves.
    listed: RefCell<Vec<String>>,
    announced: RefCell<BTreeMap<String, Instant>>,
}

impl Addresses {
    pub(crate) fn add(&self, address: &str) -> Result<(), BrokerError> {
        if !address.parse::<HostPort>().is_ok_and(|at| check_host(&at.host).is_ok() && at.to_string() == address) {
            return Err(BrokerError::refused(response::INVALID_PARAMETER, format!("{OWN_ADDRESS} must be HOST:PORT")));
        }
        let mut announced = self.announced.borrow_mut();
        announced.retain(|other, at| other != address && at.elapsed() < ANNOUNCED_TTL);
        if announced.len() < ANNOUNCED_MAX {
            announced.insert(address.to_owned(), Instant::now());
        }
        Ok(())
    }

    pub(crate) fn announced(&self) -> Vec<String> {
        let announced = self.announced.borrow();
        announced.iter().filter(|(_, at)| at.elapsed() < ANNOUNCED_TTL).map(|(it, _)| it.clone()).collect()
    }

    pub(crate) async fn all(&self, repair: &Repair) -> Vec<String> {
        let shard = &repair.shard;
        let mut all = BTreeSet::from_iter(self.announced());
        all.extend(calls::followed_master(repair.control.local()).map(|master| master.broker));
        let config = shard.config();
        let limit = if all.is_empty() { calls::TIMEOUT } else { NAMESRV_WAIT };
        let lookup = repair.control.local().registration.replicas_of(&config.broker_name);
        if let Some(listed) = shard.timeout(limit, lookup).await.flatten() {
            self.listed.replace(listed.into_values().collect());
        }
        all.extend(self.listed.borrow().iter().cloned());
        all.retain(|address| !shard.has_address(address));
        all.into_iter().collect()
    }
}
