//! Looks up in the op queue whether a transaction has ended, for outcomes that are no longer in memory.
//!
//! Each op message lists the half queue offsets of some ended transactions. `ending.rs` searches them before it grants
//! a late commit, one for a half message that the checks have already passed.
use super::{Queue, queue_of};
use crate::delivery::system_queue;
use std::rc::Rc;
use uringmq_broker_rules::transaction::op::parse_op_body;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// How many of the newest op messages are searched. By default that covers three hours, or two million transactions.
const SEARCHED_MAX: u64 = 4096;
/// The number of op messages that are read at once.
const CHUNK: u64 = 16;

/// Whether an op message lists `first`, the queue offset of a transaction's original half message. `half` is the log
/// offset of that record or of a copy. Searches from the newest op message back to that record, so false is no proof.
pub(super) async fn has_ended(shard: &Rc<Shard>, first: u64, half: PhyOffset) -> Result<bool, StoreError> {
    let Queue { owner, key, .. } = queue_of(shard, names::TRANS_OP_HALF_TOPIC)?;
    let ends = shard.run_on(owner, move |owner| async move { bounds(&owner, key) }).await;
    let (min, mut to) = ends.ok_or_else(stopping)?;
    let floor = to.saturating_sub(SEARCHED_MAX).max(min);
    while to > floor {
        let from = to.saturating_sub(CHUNK).max(floor);
        let mut entries = system_queue::step(shard, key, from).await?.into_entries();
        entries.truncate((to - from) as usize);
        for bytes in system_queue::records_of(shard, &entries).await {
            if let Ok(Found::Record(op)) = record::parse(&bytes?.unwrap_or_default(), false)
                && parse_op_body(op.body).contains(&first)
            {
                return Ok(true);
            }
        }
        if entries.first().is_none_or(|oldest| oldest.phy < half) {
            break;
        }
        to = from;
        yield_to_io().await;
    }
    Ok(false)
}
