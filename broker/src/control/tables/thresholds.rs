//! The groups' cold read thresholds. They live in memory only, as in Apache's broker.
use std::cell::{Ref, RefCell};
use uringmq_broker_rules::metadata::groups::Thresholds;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;

/// The maximum number of groups with a threshold.
const GROUPS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct ThresholdRegistry {
    table: RefCell<Thresholds>,
}

impl ThresholdRegistry {
    pub(crate) fn borrow(&self) -> Ref<'_, Thresholds> {
        self.table.borrow()
    }

    /// # Errors
    /// Fails if too many groups have a threshold.
    pub(crate) fn set(&self, group: &str, bytes: i64) -> Result<(), BrokerError> {
        let mut table = self.table.borrow_mut();
        if table.len() >= GROUPS_MAX && !table.contains_key(group) {
            let remark = format!("too many cold read thresholds: the limit is {GROUPS_MAX} groups");
            return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
        }
        table.insert(group.to_owned(), bytes);
        Ok(())
    }

    /// Returns whether the group had a threshold.
    pub(crate) fn remove(&self, group: &str) -> bool {
        self.table.borrow_mut().remove(group).is_some()
    }
}
