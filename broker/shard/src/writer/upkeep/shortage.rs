//! A disk that is short of space under `cleanFileForciblyEnable=auto`. It deletes segments early if that frees
//! something, and otherwise refuses the *fillers*, the topics that hold most of what must stay. Runs on the writer's shard.
use crate::Shard;
use crate::base::store_settings::StoreSettings;
use crate::events::Staying;
use crate::writer::removal::{self, Removed};
use std::rc::Rc;
use tracing::warn;
use uringmq_broker_rules::config::{BrokerConfig, CleanForcibly};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::retention;
use uringmq_proto::types::TopicId;
use uringmq_store::commit_log::retention::Situation;

const FINDING: &str = "diskFillers";
/// The most topics that the finding names.
const NAMES_MAX: usize = 5;

pub(super) struct Shortage {
    staying: Staying,
    closed_bytes: u64,
    /// Less than this is neither worth a deletion, nor a reason to refuse a topic.
    notable_bytes: u64,
}

impl Shortage {
    /// Returns `None` if the disk has room, another setting applies, or the measurement fails.
    pub(super) async fn measure(shard: &Rc<Shard>, config: &BrokerConfig, now: &Situation<'_>) -> Option<Self> {
        let has_room = !now.no_space && config.retention_policy().space_limits().is_in(now.space);
        if has_room || config.clean_forcibly != CleanForcibly::Auto || !removal::is_allowed(shard) {
            return None;
        }
        let closed_end = now.closed.last().map_or(shard.marks.min(), |(start, _)| *start + now.segment_bytes);
        let measured = shard.run_on(0, move |zero| zero.events().measure_staying(closed_end)).await?;
        let staying =
            measured.inspect_err(|error| warn!(%error, "failed to measure what must stay on the disk")).ok()?;
        let closed_bytes = now.closed.len() as u64 * now.segment_bytes;
        Some(Shortage { staying, closed_bytes, notable_bytes: now.segment_bytes / 2 })
    }

    /// Each message is moved only once, so it pays even to move many that lie before those that can go.
    pub(super) fn early_deletion_pays(&self) -> bool {
        self.closed_bytes.saturating_sub(self.staying.logged_bytes) >= self.notable_bytes
    }

    fn fillers(mut self) -> Vec<TopicId> {
        self.staying.bytes_by_topic.retain(|(_, bytes)| *bytes >= self.notable_bytes);
        retention::fillers(self.staying.bytes_by_topic)
    }
}

/// Tells all shards which topics to refuse, after a pass that has `removed` what it could.
pub(super) async fn refuse_fillers(shard: &Rc<Shard>, shortage: Option<Shortage>, removed: &Removed) {
    let has_freed_space = removed.segments > 0 && !removed.is_unfinished;
    let fillers = match shortage {
        // The next pass follows at once, and measures again.
        Some(_) if has_freed_space => return,
        Some(shortage) if !removed.is_withheld && !shard.is_slave() => shortage.fillers(),
        _ => Vec::new(),
    };
    if *shard.disk_fillers.borrow() == fillers {
        return;
    }
    report(shard, &fillers);
    let publish = move |each: Rc<Shard>| {
        each.disk_fillers.replace(fillers.clone());
        std::future::ready(())
    };
    shard.run_on_all(publish).await;
}

fn report(shard: &Shard, fillers: &[TopicId]) {
    if fillers.is_empty() {
        return shard.findings.clear(FINDING);
    }
    let topics = shard.topics.borrow();
    let names = Vec::from_iter(fillers.iter().filter_map(|id| Some(&*topics.by_id(*id)?.name)).take(NAMES_MAX));
    let more = if fillers.len() > NAMES_MAX { " and others" } else { "" };
    let text = format!(
        "the disk is short of space, so sends to {}{more} are refused; consume or purge those messages, or add space",
        names.join(", ")
    );
    shard.findings.set(FINDING, Level::Fault, text);
}
