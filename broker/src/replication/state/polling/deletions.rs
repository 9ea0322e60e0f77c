//! Decides which topics and groups a slave deletes when it polls its master's metadata. Runs on shard 0.
//!
//! A master may lack a topic or group because it has lost its tables, or never copied them. So a name is deleted only
//! if it leaves the master's table during a connection, or if it appears in the master's record of deletions (the
//! generations table).
use crate::control::generations;
use crate::replication::peers::calls::{CopyError, SyncError, call_within, decompressed_body};
use crate::replication::repair::outdated;
use crate::replication::state::TableSync;
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::metadata::generations::Generation;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::codes::request;
use uringmq_remoting::connection::Conn;

/// Tracks which topics and groups to keep or delete during one connection to a master.
#[derive(Default)]
pub(super) struct Deletions {
    /// The topics that this slave keeps although the master has never listed them. `None` until the master's first
    /// topic table arrives.
    topics: Option<BTreeSet<Arc<str>>>,
    groups: Option<BTreeSet<Arc<str>>>,
    has_generations: bool,
    /// True once the queues of deleted topics have been emptied and dispatch has passed all known deletions, so that
    /// the cleanup need not run again.
    are_queues_current: bool,
    has_warned: bool,
}

impl Deletions {
    /// Adds the local topics that the master has never listed to `table`, which was fetched from the master, so that
    /// applying it does not delete them.
    pub(super) fn keep_topics(&mut self, table_sync: &TableSync, table: &mut TopicConfigSerializeWrapper) {
        let control = table_sync.control.local();
        let (own, mappings) = (control.topics.borrow(), control.mappings.borrow());
        let kept = self.topics.get_or_insert_with(|| own.all().map(|topic| topic.name.clone()).collect());
        kept.retain(|name| !table.topic_config_table.contains_key(&**name));
        for topic in kept.iter().filter_map(|name| own.get(name)) {
            table.topic_config_table.insert(topic.name.to_string(), topic.config.clone());
            if let Some(theirs) = &mut table.topic_queue_mapping_detail_map {
                theirs.extend(mappings.all().get(&*topic.name).map(|own| (topic.name.to_string(), own.clone())));
            }
        }
    }

    /// Adds the local groups that the master has never listed to `table`, which was fetched from the master, so that
    /// applying it does not delete them.
    pub(super) fn keep_groups(&mut self, table_sync: &TableSync, table: &mut SubscriptionGroupWrapper) {
        let own = table_sync.control.local().groups.borrow();
        let kept = self.groups.get_or_insert_with(|| own.after(None).map(|(name, _)| name.clone()).collect());
        kept.retain(|name| !table.subscription_group_table.contains_key(&**name));
        let rows = own.wrapper(kept.iter().filter_map(|name| own.all().get_key_value(name)));
        table.subscription_group_table.extend(rows.subscription_group_table);
        table.forbidden_table.extend(rows.forbidden_table.into_iter().filter(|(name, _)| kept.contains(name.as_str())));
    }

    fn kept(&self) -> impl Iterator<Item = &Arc<str>> + Clone {
        self.topics.iter().chain(&self.groups).flatten()
    }

    /// Warns, once per connection, about the topics and groups that this slave keeps although its master lacks them.
    pub(super) fn warn_of_kept(&mut self) {
        if !self.has_warned {
            self.has_warned = true;
            outdated::warn_of_kept(self.kept());
        }
    }

    /// Copies the master's record of topic and group deletions (the generations table, currently at `version`), and
    /// empties the queues of deleted topics. Returns true if it lists a topic or group that only this slave still has.
    /// The next sync of topics and groups then removes that name.
    pub(super) async fn copy_generations(
        &mut self,
        table_sync: &TableSync,
        conn: &Conn,
        version: i64,
        timeout: Duration,
    ) -> Result<bool, CopyError> {
        let shard = &table_sync.shard;
        // Fetch at least once per connection. Equal versions do not prove equal contents across brokers, because all
        // tables that were converted from `deletedTopics.json` have the same version.
        let is_known = self.has_generations && shard.generations.borrow().version() == version;
        if !is_known {
            let code = request::GET_ALL_CONSUMER_OFFSET;
            let answer = call_within(conn, code, &[(generations::FIELD, true.into())], timeout).await?;
            let parse = move || generations::parse(&decompressed_body(code, answer)?).map_err(SyncError::body(code));
            generations::copy(table_sync.control.local(), run_off_shard(usize::MAX, parse).await?).await;
            (self.has_generations, self.are_queues_current) = (true, false);
        }
        let table = shard.generations.borrow().clone();
        if table.count() > 0 && !self.are_queues_current {
            let is_final = has_passed_deletions(shard).await;
            let shared = table.clone();
            outdated::empty_queues(table_sync.repair, move |topic| shared.topic(topic).phy).await?;
            self.are_queues_current = is_final;
        }
        let before = self.kept().count();
        self.topics.iter_mut().for_each(|kept| kept.retain(|name| table.topic(name) == Generation::default()));
        self.groups.iter_mut().for_each(|kept| kept.retain(|name| table.group(name) == Generation::default()));
        Ok(self.kept().count() < before)
    }
}

/// Removes the offsets of the deleted groups of which the master's `table` has none. A new group of that name would
/// otherwise start at them after a failover.
pub(super) async fn remove_offsets_of_groups(shard: &Rc<Shard>, table: Arc<ConsumerOffsetTable>) {
    let generations = shard.generations.borrow().clone();
    if generations.deleted_groups().next().is_none() {
        return;
    }
    let find = move || {
        let kept = HashSet::<&str>::from_iter(table.rows().filter_map(|(name, ..)| Some(name.split_once('@')?.1)));
        Arc::new(Vec::from_iter(generations.deleted_groups().filter(|group| !kept.contains(&***group)).cloned()))
    };
    let gone = run_off_shard(usize::MAX, find).await;
    let remove = move |owner: Rc<Shard>| {
        let gone = gone.clone();
        async move {
            for (index, group) in gone.iter().enumerate() {
                yield_periodically(index, OFFSET_ROWS).await;
                if owner.offsets.has_group(group) {
                    owner.offsets.remove_group(group);
                }
            }
        }
    };
    shard.run_on_all(remove).await;
}

/// Whether every shard has dispatched the log up to the last deletion of each topic that exists now.
async fn has_passed_deletions(shard: &Rc<Shard>) -> bool {
    let mut last = 0;
    for (index, topic) in shard.each_topic().enumerate() {
        last = shard.generations.borrow().topic(&topic.name).phy.max(last);
        yield_periodically(index, OFFSET_ROWS).await;
    }
    !shard.run_on_all(move |s| async move { s.dispatch.at().0 >= last }).await.contains(&false)
}
