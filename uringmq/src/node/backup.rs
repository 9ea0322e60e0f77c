//! Whether the group's tier has messages that this replica lacks. The roster puts the result on this node's card. Peers
//! that have lost their stores read it there, before they let the group go on from this replica (`loss.rs`).
use serde::{Deserialize, Serialize};
use std::fs;
use uringmq_admin::time;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_proto::store_files;
use uringmq_store::state::checkpoint::Checkpoint;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum TierState {
    /// It is read only once an empty peer has appeared.
    Unread,
    NotAhead,
    /// The text says by how much, or why that is unknown.
    MayBeAhead(String),
}

impl TierState {
    /// The state at a node's start; `None` without a tier.
    pub(super) fn unread(config: &BrokerConfig) -> Option<TierState> {
        (!config.tier.url.is_empty()).then_some(TierState::Unread)
    }
}

/// Reads the tier's manifest. Blocks.
pub(super) fn compare(config: &BrokerConfig) -> TierState {
    let checkpoint = fs::read(store_files::CHECKPOINT.path(&config.store_root)).unwrap_or_default();
    judge(
        uringmq_broker::last_backed_up_ms(config).map_err(|error| error.to_string()),
        Checkpoint::decode(&checkpoint).physic_ms,
    )
}

fn judge(in_tier_ms: Result<Option<i64>, String>, own_ms: i64) -> TierState {
    match in_tier_ms {
        Ok(Some(ms)) if ms > own_ms => TierState::MayBeAhead(format!(
            "the tier has messages up to {}, but this replica only up to about {}",
            time::show(ms),
            time::show(own_ms)
        )),
        Ok(_) => TierState::NotAhead,
        Err(why) => TierState::MayBeAhead(format!("the tier cannot be read: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tier_that_was_read_and_has_nothing_newer_is_not_ahead() {
        let is_behind = |in_tier| judge(in_tier, 5_000) == TierState::NotAhead;
        let cases = [Ok(None), Ok(Some(5_000)), Ok(Some(5_001)), Err("down".to_owned())];
        assert_eq!(cases.map(is_behind), [true, true, false, false]);
    }
}
