//! What a rewind, a takeover or a restore would drop from the tier, for the operator to see first. For objects that the
//! bucket has lost, see `lost.rs`.
use crate::manifest::state::State;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

const TOPICS_MAX: usize = 10;

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The length of the range of the commit log.
    pub(crate) dropped_bytes: u64,
    pub dropped_messages: u64,
    /// The topics that lose the most messages, each with their number.
    pub(crate) topics: BTreeMap<Arc<str>, u64>,
    pub(crate) last_master: Arc<str>,
    pub(crate) is_last_master_running: bool,
}

impl Loss {
    /// What `current` has beyond the end of `kept`.
    pub(crate) fn between(current: &State, kept: &State) -> Self {
        let mut by_topic = BTreeMap::<Arc<str>, u64>::new();
        for (id, row) in current.rows() {
            let kept = kept.row(&id.topic, id.queue).filter(|kept| kept.begins == row.begins);
            let first_dropped = row.min.max(kept.map_or(0, |of| of.end));
            *by_topic.entry(id.topic).or_default() += row.end.saturating_sub(first_dropped);
        }
        let mut topics = Vec::from_iter(by_topic.into_iter().filter(|(_, count)| *count > 0));
        topics.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        Loss {
            dropped_bytes: current.log_end.saturating_sub(kept.log_end),
            dropped_messages: topics.iter().map(|(_, count)| count).sum(),
            topics: topics.into_iter().take(TOPICS_MAX).collect(),
            last_master: current.claim.address.clone(),
            is_last_master_running: false,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} messages", self.dropped_messages)?;
        let topics = Vec::from_iter(self.topics.iter().map(|(topic, count)| format!("{count} of {topic}")));
        if topics.is_empty() { Ok(()) } else { write!(out, " (including {})", topics.join(", ")) }
    }
}
