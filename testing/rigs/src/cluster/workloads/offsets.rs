//! The workload of the cluster rig that commits, resets and deletes the offsets of groups on one queue.
use super::keys::{Change, Table};
use super::requests::RETRIES;
use super::session::Session;
use crate::cluster::operation::{Action, RESET_PENDING};
use crate::model::clients::field;
use std::fmt;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::headers::offset::{QueryConsumerOffset, UpdateConsumerOffset};

const TOPIC: &str = "Offsets";
/// Resets use offsets in `0..SPAN`, and commits use offsets in `SPAN..2 * SPAN`.
const SPAN: i64 = 31;

pub(super) struct Offsets;

pub(super) struct Offset {
    offset: i64,
    is_reset_pending: bool,
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.offset, if self.is_reset_pending { RESET_PENDING } else { "" })
    }
}

/// Commits an offset, and returns whether the broker ignored the commit because a reset is pending.
fn commit(session: &mut Session, consumer_group: &str, commit_offset: i64) -> Option<bool> {
    let header = UpdateConsumerOffset { consumer_group, topic: TOPIC, queue_id: 0, commit_offset };
    let response = session.change(request::UPDATE_CONSUMER_OFFSET, &header.ext(), b"")?;
    Some(response.remark.is_some_and(|remark| remark.contains("previously reset")))
}

impl Table for Offsets {
    type Value = Offset;

    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(TOPIC, 1)?;
        (0..2 * SPAN).try_for_each(|_| session.send(TOPIC, 0, &[]).map(drop))
    }

    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<Offset>> {
        let consumer_group = &format!("Offsets{key}");
        let header =
            QueryConsumerOffset { consumer_group, topic: TOPIC, queue_id: 0, set_zero_if_not_found: Some(false) };
        let found = session.call(request::QUERY_CONSUMER_OFFSET, &header.ext(), b"", &[response::QUERY_NOT_FOUND])?;
        if found.code == response::QUERY_NOT_FOUND {
            return Some(None);
        }
        let offset = field(&found, "offset").ok()?;
        if offset < SPAN {
            // Recreate the group: a failed deletion may have removed it but left its offset.
            session.put_group(consumer_group, RETRIES)?;
        }
        // Probe for the pending reset with a commit. If a master loses that flag, a running consumer's next commit
        // undoes the reset.
        Some(Some(Offset { offset, is_reset_pending: offset < SPAN && commit(session, consumer_group, offset)? }))
    }

    fn change(&mut self, session: &mut Session, key: usize, old: Option<Offset>) -> Option<Change<Offset>> {
        let group = &format!("Offsets{key}");
        let offset = session.serial() as i64 % SPAN;
        if old.is_none() {
            session.put_group(group, RETRIES)?;
        }
        Some(match (old, fastrand::u8(..5)) {
            (Some(_), 0) => {
                session.delete_group(group);
                (Action::Delete, None)
            }
            (Some(_), 1) => {
                let header =
                    ResetConsumerOffset { group, topic: TOPIC, timestamp_ms: 0, is_force: true, queue_id: 0, offset };
                session.change(request::INVOKE_BROKER_TO_RESET_OFFSET, &header.ext(), b"");
                (Action::Reset, Some(Offset { offset, is_reset_pending: true }))
            }
            (Some(old), _) if old.is_reset_pending => {
                session.pull(group, TOPIC, old.offset);
                session.mark_indeterminate("a pull does not wait for the slaves");
                (Action::TakeReset, Some(Offset { is_reset_pending: false, ..old }))
            }
            _ => {
                commit(session, group, SPAN + offset);
                (Action::Commit, Some(Offset { offset: SPAN + offset, is_reset_pending: false }))
            }
        })
    }
}
