//! The groups' filter expressions, from which the shards compute filter bitmaps. One task saves and publishes their
//! changes, in the order that [`uringmq_broker_rules::metadata::filters`] explains.
use crate::control::saver::Saver;
use crate::control::{stamps, table_file};
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata::filters::{Filters, decode_file};
use uringmq_broker_rules::metadata::snapshot::FilterTable;
use uringmq_broker_shard::Shard;
use uringmq_filter::bloom::Bloom;
use uringmq_proto::body::heartbeat::ConsumerData;
use uringmq_runtime::timeout;
use uringmq_store::StoreError;

/// The interval between searches for unused filters.
const SCAN: Duration = Duration::from_secs(10);

pub(crate) struct FilterRegistry {
    shard: Rc<Shard>,
    table: RefCell<Filters>,
    changed: Event,
    pub(in crate::control) file: Saver,
}

impl FilterRegistry {
    pub(in crate::control) async fn load(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let config = shard.config();
        let stored = table_file::load_if_readable(&shard.io, &config, stamps::FILTERS, decode_file).await?;
        let bloom = Bloom::new(config.filter_groups, config.filter_error_percent).expect("validated in the config");
        Ok(FilterRegistry {
            shard: shard.clone(),
            table: RefCell::new(Filters::load(bloom, stored, shard.now_ms())),
            changed: Event::default(),
            file: Saver::new(stamps::FILTERS),
        })
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Filters> {
        self.table.borrow()
    }

    /// Updates a group's filters from a heartbeat that includes its subscriptions.
    pub(crate) fn update(&self, consumer: &ConsumerData) {
        if self.table.borrow_mut().update_from_heartbeat(consumer, self.shard.now_ms()) {
            self.changed.set();
        }
    }

    /// Records that a group's last member has left.
    pub(in crate::control) fn record_unused(&self, group: &str) {
        self.table.borrow_mut().left(group, self.shard.now_ms());
    }

    /// Removes the filters for which `is_gone(topic, group)` is true. Returns the save's ticket if there were any.
    pub(in crate::control) fn remove(&self, is_gone: impl Fn(&str, &str) -> bool) -> Option<u64> {
        if !self.table.borrow_mut().remove(|data| is_gone(&data.topic, &data.consumer_group)) {
            return None;
        }
        self.changed.set();
        Some(self.file.want())
    }

    /// Gives every shard the loaded filters, at the start.
    pub(in crate::control) fn publish_all(&self) {
        let unpublished = self.table.borrow().unpublished_table();
        if let Some((table, shown)) = unpublished {
            self.publish(table);
            self.table.borrow_mut().born(shown, self.shard.now_ms());
        }
    }

    /// Waits for a change or for the next search, and then saves and publishes what has changed.
    pub(in crate::control) async fn follow_changes(&self) {
        timeout(SCAN, self.changed.wait()).await;
        self.remove_unused();
        let unpublished = self.table.borrow().unpublished_table();
        if let Some((table, shown)) = unpublished {
            if self.file.save().await.is_err() {
                return; // the saver logs the error; the shards keep their current filters
            }
            self.publish(table);
            let born_ms = self.latest_store_ms().await;
            self.table.borrow_mut().born(shown, born_ms);
            let table = self.table.borrow().table();
            self.publish(table);
        }
        if self.table.borrow_mut().take_unsaved() {
            self.file.want();
        }
    }

    fn remove_unused(&self) {
        let shard = &self.shard;
        let unused_before_ms = shard.steady_ms().saturating_sub(shard.config().filter_keep_ms);
        self.table.borrow_mut().remove(|data| {
            // A slave's filters come from heartbeats, so the master's deletions do not remove them.
            let is_orphan =
                || shard.topic(&data.topic).is_none() || shard.groups.borrow().get(&data.consumer_group).is_none();
            data.dead && (is_orphan() || shard.clock.steady_of_reading(data.dead_time) <= unused_before_ms)
        });
    }

    /// The latest store time that any shard has dispatched. Each shard installs the published filters before it answers,
    /// so the bitmaps of all later messages include them.
    async fn latest_store_ms(&self) -> i64 {
        let shard = &self.shard;
        let dispatched = shard.run_on_all(|each| async move { each.dispatch.last().1 }).await;
        // If the clock was set back, earlier messages have later store times.
        let highest_ms = shard.clock.highest_store_ms(shard.marks.min()).max(shard.now_ms());
        dispatched.into_iter().fold(highest_ms, i64::max)
    }

    fn publish(&self, table: FilterTable) {
        let table = Arc::new(table);
        self.shard.set_group_filters(table.clone());
        self.shard.post_to_others(move |other| other.set_group_filters(table));
    }
}
