//! The control role, which runs on shard 0. It is the only code that modifies topics, groups and client membership. It
//! applies a change to its own tables, then publishes it to every shard, persists the tables and registers the change
//! with the NameServers.
pub(crate) mod confirm;
pub(crate) mod deletions_file;
pub(crate) mod dial;
pub(crate) mod generations;
pub(crate) mod identity;
mod journaled;
pub(crate) mod listing;
pub(crate) mod making;
pub(crate) mod members;
pub(crate) mod offsets_file;
pub(crate) mod peers;
mod pending_resets;
pub(crate) mod persist;
pub(crate) mod redrives;
pub(crate) mod registration;
pub(crate) mod resets;
mod rows_file;
pub(crate) mod settings;
pub(crate) mod slave_commits;
pub(crate) mod stamps;
pub(crate) mod table_file;

use crate::access::Access;
use crate::access::judge;
use crate::control::registration::Registration;
use journaled::JournaledFile;
use making::{Deletions, PendingCreations};
use offsets_file::OffsetsFile;
use peers::Peers;
use persist::Saver;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::config::RequestMode;
use uringmq_broker_rules::metadata;
use uringmq_broker_rules::metadata::clients::Clients;
use uringmq_broker_rules::metadata::filters::Filters;
use uringmq_broker_rules::metadata::groups::{AutoCreate, Groups, Thresholds};
use uringmq_broker_rules::metadata::locks::Locks;
use uringmq_broker_rules::metadata::mappings::Mappings;
use uringmq_broker_rules::metadata::modes::Modes;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::snapshot::{FilterTable, Group, GroupTable, Topic};
use uringmq_broker_rules::metadata::topics::{Policy, Topics};
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::mesh::Msg;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::tables::GroupChange;
use uringmq_filter::bloom::Bloom;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::heartbeat::ConsumerData;
use uringmq_proto::body::pop::MessageRequestMode;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::response as code;
use uringmq_proto::names::RETRY_PREFIX;
use uringmq_proto::names::{self, BootNames};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::{PhyOffset, TopicId};
use uringmq_runtime::{spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::recovery::open::QueueState;

pub(crate) use members::{members_left, notify_members, on_conn_closed};
pub(crate) use persist::load_offsets;

/// The interval between scans for expired clients, queue locks and filters.
const SCAN: Duration = Duration::from_secs(10);
/// The longest time that a response waits for a change to be registered with the reachable NameServers.
pub(crate) const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(1);

type SaverOf = fn(&Control) -> &Saver;
type TextOf = fn(&Control) -> Vec<u8>;

/// State of the control role. No cell is borrowed across an await.
pub(crate) struct Control {
    pub(crate) shard: Rc<Shard>,
    pub(crate) remote: Remote<Control>,
    access: &'static Access,
    pub(crate) topics: RefCell<Topics>,
    pub(crate) groups: RefCell<Groups>,
    pub(crate) clients: RefCell<Clients>,
    pub(crate) members: members::Members,
    pub(crate) locks: RefCell<Locks<MessageQueue>>,
    pub(crate) modes: RefCell<Modes>,
    /// The queue mappings of static topics.
    pub(crate) mappings: RefCell<Mappings>,
    /// The groups' filter expressions, used to compute filter bitmaps.
    pub(crate) filters: RefCell<Filters>,
    /// Set when `filters` changes.
    filters_changed: Event,
    /// Set on a slave when the replicated commit log contains an unknown topic.
    pub(crate) new_topic: Event,
    /// Per-group cold read thresholds.
    pub(crate) cold: RefCell<Thresholds>,
    pub(crate) registration: Registration,
    pub(crate) peers: Peers,
    pub(crate) making: PendingCreations,
    pub(crate) deletions: Rc<Deletions>,
    /// An async lock that serializes writes to the file of deleted topics.
    pub(crate) deleted_turn: AsyncLock,
    /// An async lock, held while building a response that lists a large table.
    pub(crate) listing_lock: AsyncLock,
    pub(crate) redrives: redrives::Redrives,
    pub(crate) resets: resets::Resets,
    pub(crate) log_queue: confirm::LogQueue,
    pub(crate) files: stamps::Files,
    commits_file: slave_commits::CommitsFile,
    deletions_file: deletions_file::DeletionsFile,
    generations_file: generations::GenerationsFile,
    pending_resets_file: pending_resets::PendingResetsFile,
    topics_file: JournaledFile,
    /// The topics that [`ensure_saved_topic`] has already waited for.
    saved_topics: RefCell<HashSet<TopicId>>,
    groups_file: JournaledFile,
    modes_file: Saver,
    mappings_file: Saver,
    filters_file: Saver,
    offsets_file: OffsetsFile,
    /// Set to save the consumer offsets before the next `flushConsumerOffsetInterval` has elapsed.
    offsets_due: Event,
    stopping: Cell<bool>,
}

/// Tickets for a published topic change. Pass them to [`Control::settle`] to wait until it is saved and registered.
#[must_use]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    saved: u64,
    announced: u64,
}

impl Control {
    /// Loads the metadata tables from `<root>/config/`. `queues` are the consume queues found on disk.
    ///
    /// # Errors
    /// Fails if a table and its backup are both unreadable, because the broker must not start with empty metadata.
    pub(crate) async fn load(
        remote: Remote<Control>,
        access: &'static Access,
        queues: &[QueueState],
    ) -> Result<Self, StoreError> {
        let shard = remote.shard.clone();
        let (io, config) = (&shard.io, &*shard.config());
        let now_ms = io.now_ms();
        let (file, topics_file) = JournaledFile::load(io, config, metadata::topics::decode_file).await?;
        let (mut topics, mut topics_made) =
            Topics::load(&names::boot_topics(&boot_names(config)), file, on_disk(queues), now_ms);
        // The revive topic never shrinks, so that a restart with a lower `reviveQueueNum` still finds all used queues.
        let revive = topics.get(&names::revive_topic(&config.cluster_name)).expect("a boot topic").config.clone();
        let used = on_disk(queues).find(|(name, ..)| *name == revive.topic_name).map_or(0, |(_, count, _)| count);
        let count = config.revive_queues.max(used) as i32;
        if count > revive.read_queue_nums {
            topics.store(TopicConfig { read_queue_nums: count, write_queue_nums: count, ..revive }, now_ms);
            topics_made = true;
        }
        let (file, groups_file) = JournaledFile::load(io, config, metadata::groups::decode_file).await?;
        let loaded = [topics_file.loaded, groups_file.loaded];
        let files = stamps::Files::inspect(io, &table_file::path(&config.store_root, ""), loaded).await?;
        let (mut groups, groups_made) = Groups::load(file, now_ms);
        if config.light_queues() {
            topics.enable_light_queues();
            groups.enable_light_queues();
        }
        let modes = Modes::load(table_file::load(io, config, stamps::MODES, metadata::modes::decode_file).await?);
        let file = table_file::load(io, config, stamps::MAPPINGS, metadata::mappings::decode_file).await?;
        let mappings = Mappings::load(file);
        let file = table_file::load_if_readable(io, config, stamps::FILTERS, metadata::filters::decode_file).await?;
        let bloom = Bloom::new(config.filter_groups, config.filter_error_percent).expect("validated in the config");
        let filters = Filters::load(bloom, file, now_ms);
        info!(topics = topics.count(), groups = groups.count(), "tables loaded");
        let mut peers = Peers::of(config);
        peers.use_findings(shard.findings.clone());
        let control = Control {
            shard: shard.clone(),
            remote,
            access,
            topics: RefCell::new(topics),
            groups: RefCell::new(groups),
            clients: RefCell::default(),
            members: members::Members::load(io, config).await?,
            locks: RefCell::new(Locks::lasting(config.lock_live_ms)),
            modes: RefCell::new(modes),
            mappings: RefCell::new(mappings),
            filters: RefCell::new(filters),
            filters_changed: Event::default(),
            new_topic: Event::default(),
            cold: RefCell::default(),
            registration: Registration::default(),
            peers,
            redrives: redrives::Redrives::default(),
            making: PendingCreations::default(),
            deletions: Rc::default(),
            deleted_turn: AsyncLock::default(),
            deletions_file: Default::default(),
            listing_lock: AsyncLock::default(),
            resets: Default::default(),
            log_queue: Default::default(),
            files,
            commits_file: Default::default(),
            generations_file: Default::default(),
            pending_resets_file: Default::default(),
            topics_file,
            groups_file,
            modes_file: Saver::new(stamps::MODES),
            mappings_file: Saver::new(stamps::MAPPINGS),
            filters_file: Saver::new(stamps::FILTERS),
            offsets_file: OffsetsFile::default(),
            offsets_due: Event::default(),
            saved_topics: RefCell::default(),
            stopping: Cell::new(false),
        };
        if topics_made {
            control.topics_file.want_whole();
        }
        if groups_made {
            control.groups_file.want_whole();
        }
        Ok(control)
    }

    /// Publishes all metadata tables to every shard at startup.
    pub(crate) fn publish(&self) {
        let shard = &self.shard;
        self.topics.borrow_mut().take_changes();
        let topics = self.topics.borrow().snapshot();
        let groups = self.groups.borrow();
        let by_name = groups.all().keys().filter_map(|name| Some((name.clone(), self.group(name)?))).collect();
        let groups = Arc::new(GroupTable { by_name });
        push_to_others(shard, || Msg::Topics(topics.clone()));
        push_to_others(shard, || Msg::Groups(groups.clone()));
        shard.set_topics(topics);
        shard.groups.replace(groups);
        if !self.mappings.borrow().all().is_empty() {
            self.publish_mappings();
        }
        let filters = self.filters.borrow().unpublished_table();
        if let Some((table, shown)) = filters {
            self.publish_filters(table);
            self.filters.borrow_mut().born(shown, shard.now_ms());
        }
    }

    /// Publishes pending topic changes to every shard. The calling shard sees them immediately.
    pub(crate) fn publish_topics(&self) {
        let shard = &self.shard;
        let changes: Arc<[_]> = self.topics.borrow_mut().take_changes().into();
        if changes.is_empty() {
            return;
        }
        for deleted in changes.iter().filter(|change| change.topic.is_none()) {
            self.saved_topics.borrow_mut().remove(&deleted.id);
        }
        let own = changes.clone();
        let aftermath = shard.change_topics(&changes);
        shard.post(shard.id, move |shard| shard.follow_topics(&own, aftermath));
        push_to_others(shard, || {
            let changes = changes.clone();
            Msg::Run(Box::new(move |shard| shard.follow_topics(&changes, shard.change_topics(&changes))))
        });
    }

    /// Publishes the `changed` groups to every shard. The calling shard sees them immediately.
    pub(crate) fn publish_groups(&self, changed: &[Arc<str>]) {
        let change_of = |name: &Arc<str>| GroupChange {
            name: name.clone(),
            group: self.group(name),
            roster: members::review(self, name),
        };
        let changes: Arc<[_]> = changed.iter().map(change_of).collect();
        self.shard.change_groups(&changes);
        push_to_others(&self.shard, || {
            let changes = changes.clone();
            Msg::Run(Box::new(move |shard| shard.change_groups(&changes)))
        });
    }

    /// Builds the snapshot of a group that is published to the shards.
    fn group(&self, name: &Arc<str>) -> Option<Arc<Group>> {
        let groups = self.groups.borrow();
        let config = groups.get(name)?.clone();
        let forbidden = groups.unreadable(name);
        let online = self.clients.borrow().group(name).map(metadata::clients::ConsumerGroup::online);
        Some(Arc::new(Group { name: name.clone(), config, online, forbidden }))
    }

    /// Publishes created or updated topics, and starts saving them and registering them with the NameServers.
    pub(crate) fn topics_changed(&self, names: &[Arc<str>]) -> Change {
        // If the caller has waited since its change, a registration of other topics may have sent the current version.
        // A NameServer ignores changes of known topics under a version that it already has.
        if self.registration.sent_version.get() == Some(self.topics.borrow().version()) {
            self.topics.borrow_mut().step_version(self.shard.now_ms());
        }
        self.publish_topics();
        self.log_queue.wake();
        Change { saved: self.topics_file.want(), announced: self.registration.announce(names) }
    }

    /// As [`Control::topics_changed`], for deleted topics.
    pub(crate) fn topics_removed(&self, removed: &[Arc<str>]) -> Change {
        let mut routed = removed.to_vec();
        if self.shard.config().light_queues() {
            routed.retain(|name| !names::is_light_queue(name));
        }
        self.publish_topics();
        Change { saved: self.topics_file.want(), announced: self.registration.announce(&routed) }
    }

    /// Requests a save of new topics that must not be published until they are durable. Returns a ticket for
    /// [`Control::topics_saved`].
    pub(crate) fn topics_made(&self) -> u64 {
        self.topics_file.want()
    }

    /// Waits until the topic change with `ticket` is saved. Also flushes the state log, so that slaves receive a new
    /// topic's configuration before its messages.
    pub(crate) async fn topics_saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.log_queue.flush().await;
        self.topics_file.saved(ticket).await
    }

    /// Waits until a topic change is on stable storage and registered with the reachable NameServers.
    ///
    /// # Errors
    /// Fails if the topic table cannot be saved.
    pub(crate) async fn settle(&self, change: Change) -> Result<(), BrokerError> {
        self.topics_file.saved(change.saved).await?;
        self.registration.settled(change.announced, REGISTRATION_WAIT_MAX).await;
        Ok(())
    }

    /// Publishes created, updated or deleted groups and requests a save. Returns a ticket for
    /// [`Control::groups_saved`].
    pub(crate) fn groups_changed(&self, names: &[Arc<str>]) -> u64 {
        self.publish_groups(names);
        self.log_queue.wake();
        self.groups_file.want()
    }

    pub(crate) async fn groups_saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.groups_file.saved(ticket).await
    }

    /// Saves the message request modes and waits until they are durable.
    pub(crate) async fn modes_changed(&self) -> Result<(), BrokerError> {
        let ticket = self.modes_file.want();
        self.modes_file.saved(ticket).await
    }

    /// Removes the queue locks, filters and request modes for which `is_gone(topic, group)` is true, and saves the
    /// tables.
    pub(crate) async fn forget(&self, is_gone: impl Fn(&str, &str) -> bool) -> Result<(), BrokerError> {
        self.locks.borrow_mut().remove(|queue, group| is_gone(&queue.topic, group));
        let had_filters = self.filters.borrow_mut().remove(|data| is_gone(&data.topic, &data.consumer_group));
        let had_modes = self.modes.borrow_mut().remove(is_gone);
        if had_filters {
            self.filters_changed.set();
        }
        let saves = [(had_filters, &self.filters_file), (had_modes, &self.modes_file)];
        for (file, ticket) in saves.map(|(is_due, file)| is_due.then(|| (file, file.want()))).into_iter().flatten() {
            file.saved(ticket).await?;
        }
        Ok(())
    }

    fn publish_mappings(&self) {
        let shard = &self.shard;
        let table = Arc::new(self.mappings.borrow().snapshot(&shard.config.borrow().broker_name));
        *shard.mappings.borrow_mut() = table.clone();
        shard.mesh.push_all(|| {
            let table = table.clone();
            Msg::Run(Box::new(move |shard| *shard.mappings.borrow_mut() = table))
        });
    }

    fn publish_filters(&self, table: FilterTable) {
        let table = Arc::new(table);
        *self.shard.group_filters.borrow_mut() = table.clone();
        self.shard.mesh.push_all(|| {
            let table = table.clone();
            Msg::Run(Box::new(move |shard| *shard.group_filters.borrow_mut() = table))
        });
    }

    /// Updates a group's filters from a heartbeat that includes its subscriptions.
    pub(crate) fn filters_heard(&self, consumer: &ConsumerData, now_ms: i64) {
        if self.filters.borrow_mut().update_from_heartbeat(consumer, now_ms) {
            self.filters_changed.set();
        }
    }

    /// Publishes the static topic mappings to every shard and waits until they are saved.
    pub(crate) async fn mappings_changed(&self) -> Result<(), BrokerError> {
        self.mappings_file.saved(self.mappings_copied()).await
    }

    /// As [`Control::mappings_changed`], but returns the ticket of the save instead of waiting for it.
    pub(crate) fn mappings_copied(&self) -> u64 {
        self.publish_mappings();
        self.mappings_file.want()
    }

    /// Like [`Self::changes_saved`], but also saves changes of topics and groups for which no save was requested.
    pub(crate) async fn tables_saved(&self) -> Result<(), BrokerError> {
        self.topics_file.want();
        self.groups_file.want();
        self.changes_saved().await
    }

    /// Waits until all requested saves of the tables have succeeded. A request that finds nothing to change must call
    /// this, because it may repeat one that changed a table but could not save it.
    pub(crate) async fn changes_saved(&self) -> Result<(), BrokerError> {
        let journaled = [&self.topics_file.saver, &self.groups_file.saver];
        for saver in journaled.into_iter().chain([&self.modes_file, &self.mappings_file, &self.filters_file]) {
            saver.all_saved().await?;
        }
        Ok(())
    }

    /// Requests a save of the request modes after they were copied from the master.
    pub(crate) fn modes_copied(&self) {
        self.modes_file.want();
    }

    /// Whether the group holds an unexpired queue lock, which indicates orderly consumption. `now_ms` is the steady
    /// time.
    pub(crate) fn is_locked(&self, group: &str, now_ms: i64) -> bool {
        self.locks.borrow().any_live(group, now_ms)
    }
}

fn push_to_others(shard: &Shard, make: impl Fn() -> Msg) {
    (0..shard.shards).filter(|to| *to != shard.id).for_each(|to| shard.mesh.push(to, make()));
}

/// The configured restrictions on creating and updating topics.
pub(crate) fn policy(config: &BrokerConfig) -> Policy {
    Policy { guard_system_topics: config.validate_system_topic, mixed: config.mixed_message_type }
}

/// The configured rules for creating groups on first use.
pub(crate) fn auto_create(config: &BrokerConfig) -> AutoCreate {
    AutoCreate { any: config.auto_create_group, system: config.create_sys_group }
}

fn boot_names(config: &BrokerConfig) -> BootNames<'_> {
    BootNames {
        cluster: &config.cluster_name,
        broker: &config.broker_name,
        auto_create: config.auto_create_topic,
        cluster_topic: config.cluster_topic,
        broker_topic: config.broker_topic,
        trace_topic: config.trace_topic.then_some(config.trace_topic_name.as_str()),
        timer_wheel: config.timer_wheel,
        default_queues: config.default_topic_queues,
        revive_queues: config.revive_queues,
    }
}

/// Returns a topic that the broker itself needs, such as a dead-letter topic. A missing topic is created readable and
/// writable, and published; it is saved and registered in the background. Must run on shard 0.
///
/// # Errors
/// Fails if `name` is not a valid topic name.
pub(crate) fn ensure_topic(
    control: &Control,
    name: &str,
    queues: i32,
    sys_flag: i32,
) -> Result<Arc<Topic>, BrokerError> {
    let ensured = control.topics.borrow_mut().ensure(name, queues, sys_flag, None, control.shard.now_ms());
    let (topic, made) = ensured.map_err(|e| BrokerError::refused(e.code(), e.to_string()))?;
    if made {
        let _ = control.topics_changed(std::slice::from_ref(&topic.name));
    }
    Ok(topic)
}

/// As [`ensure_topic`] with one queue, but waits until the topic is durable and visible on every shard. Even an
/// existing topic may still be unsaved, and a crash would then hide its messages.
pub(crate) async fn ensure_saved_topic(control: &Control, name: &str) -> Result<Arc<Topic>, BrokerError> {
    ensure_saved_queues(control, name, 1).await
}

/// As [`ensure_saved_topic`], and adds queues until the topic has that many.
pub(crate) async fn ensure_saved_queues(control: &Control, name: &str, queues: i32) -> Result<Arc<Topic>, BrokerError> {
    if making::is_purging(control, name) {
        control.deletions.over().await;
    }
    let mut topic = ensure_topic(control, name, queues, 0)?;
    if queues > 1 && topic.config.read_queue_nums < queues {
        topic = control.topics.borrow_mut().widen(&topic, queues, control.shard.now_ms());
        control.saved_topics.borrow_mut().remove(&topic.id);
        let _ = control.topics_changed(std::slice::from_ref(&topic.name));
    }
    if !control.saved_topics.borrow().contains(&topic.id) {
        control.topics_saved(control.topics_made()).await?;
        control.shard.barrier().await;
        control.saved_topics.borrow_mut().insert(topic.id);
    }
    Ok(topic)
}

/// How a group reads a topic when the broker assigns its queues, and its `popShareQueueNum`. Call on shard 0.
pub(crate) fn request_mode(control: &Control, topic: &str, group: &str) -> (MessageRequestMode, i32) {
    let (config, modes) = (control.shard.config.borrow(), control.modes.borrow());
    let is_set = modes.table().message_request_mode_map.get(topic).is_some_and(|groups| groups.contains_key(group));
    if config.default_request_mode == RequestMode::Pop && !is_set && !topic.starts_with(RETRY_PREFIX) {
        return (MessageRequestMode::Pop, config.default_pop_share);
    }
    modes.get(topic, group)
}

/// Returns the consume queue format of each topic in `topics.json`, for recovery.
///
/// # Errors
/// As [`Control::load`].
pub(crate) async fn topic_forms(
    io: &Io,
    config: &BrokerConfig,
) -> Result<std::collections::HashMap<String, QueueType>, StoreError> {
    let (file, _) = journaled::read(io, config, metadata::topics::decode_file).await?;
    let topics = file.into_iter().flat_map(|file| file.topic_config_table);
    Ok(topics.map(|(name, topic)| (name, metadata::attributes::form_of(&topic))).collect())
}

/// Adds placeholders for topics that a slave finds in the replicated log before it has their configuration. On return,
/// every shard builds their queues. `names` gives each topic's observed queue count and format. Must run on shard 0.
pub(crate) async fn adopt_topics(control: &Control, names: std::collections::BTreeMap<String, (u32, QueueType)>) {
    control.deletions.over().await;
    let names = names.into_iter().map(|(name, (queues, form))| (name, queues, form));
    if control.topics.borrow_mut().adopt(names) {
        control.publish_topics();
        control.new_topic.set();
    }
    control.shard.run_on_all(|_| async {}).await; // a barrier: each shard applies the topic change before this job
}

/// Creates the light queues in `names` that do not exist yet. Must run on shard 0.
///
/// # Errors
/// Fails if that would exceed `maxQueues`, or `maxLmqConsumeQueueNum` when `enableLmqQuota` is on.
pub(crate) fn create_light_queues<'a>(
    control: &Control,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), BrokerError> {
    let config = control.shard.config();
    let max = if config.lmq_quota { config.lmq_queues_max } else { usize::MAX };
    let mut made = false;
    let mut over = None;
    let mut within_limit = Ok(());
    {
        let mut topics = control.topics.borrow_mut();
        for name in names.filter(|name| names::is_light_queue(name)) {
            if !topics.has_light(name) {
                within_limit = within_limit.and_then(|()| ranges::check_queue_count(&config, &topics, 1));
            }
            made |= within_limit.is_ok() && topics.create_light_queue(name, max);
            if !topics.has_light(name) {
                over = Some(name.to_owned());
            }
        }
    }
    if made {
        control.publish_topics();
    }
    within_limit?;
    match over {
        None => Ok(()),
        Some(name) => {
            let remark = format!(
                "[LMQ_CONSUME_QUEUE_NUM_EXCEEDED] cannot create light queue {name}: limit of {max} reached (maxLmqConsumeQueueNum)"
            );
            Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
        }
    }
}

/// Creates the light queues of messages or offsets that the broker has already accepted. The limits on queues do not
/// apply, because those would be lost. Must run on shard 0.
pub(crate) fn restore_light_queues<'a>(control: &Control, names: impl IntoIterator<Item = &'a str>) {
    let mut created = false;
    for name in names {
        created |= control.topics.borrow_mut().create_light_queue(name, usize::MAX);
    }
    if created {
        control.publish_topics();
    }
}

/// Returns a group's configuration, creating the group if auto-creation allows it. Must run on shard 0.
pub(crate) fn ensure_group(control: &Control, name: &str) -> Option<SubscriptionGroupConfig> {
    try_ensure_group(control, name).ok().flatten()
}

/// As [`ensure_group`], but reports a refusal as an error.
///
/// # Errors
/// Fails if a new group would exceed `maxGroups`, or give access to the retries of another.
pub(crate) fn try_ensure_group(control: &Control, name: &str) -> Result<Option<SubscriptionGroupConfig>, BrokerError> {
    let shard = &control.shard;
    let auto = auto_create(&shard.config.borrow());
    let count = control.groups.borrow().count();
    let is_new = control.groups.borrow().get(name).is_none();
    ranges::check_group_count(&shard.config.borrow(), count, is_new.into())?;
    if is_new {
        judge::check_new_group(control.access, name)?;
    }
    let found = control.groups.borrow_mut().find_or_make(name, auto, shard.now_ms()).map(|(c, made)| (c.clone(), made));
    let Some((config, made)) = found else { return Ok(None) };
    if made {
        let _ = control.groups_changed(&[name.into()]);
    }
    Ok(Some(config))
}

/// Returns each topic that has consume queue files, with its queue count (highest queue id + 1) and format.
fn on_disk(queues: &[QueueState]) -> impl Iterator<Item = (String, u32, QueueType)> {
    let mut topics: std::collections::BTreeMap<&str, (u32, QueueType)> = std::collections::BTreeMap::new();
    for queue in queues {
        let (count, form) = topics.entry(&queue.topic).or_default();
        *count = (*count).max(queue.queue.saturating_add(1));
        *form = queue.form;
    }
    topics.into_iter().map(|(name, (count, form))| (name.to_owned(), count, form))
}

pub(crate) fn is_stopping(control: &Control) -> bool {
    control.stopping.get()
}

/// Starts the save tasks, the periodic tasks and NameServer registration. Returns when the reachable NameServers know
/// the broker, or after one second. Call on shard 0, once the broker accepts connections.
pub(crate) async fn start(control: &'static Control) {
    start_unregistered(control);
    registration::start(control);
    registration::wait_for_first(control, REGISTRATION_WAIT_MAX).await;
}

pub(crate) fn start_unregistered(control: &'static Control) {
    journaled::start(control);
    let savers: [(SaverOf, TextOf); 3] = [
        (|c| &c.modes_file, |c| c.modes.borrow().file_text()),
        (|c| &c.mappings_file, |c| c.mappings.borrow().file_text()),
        (|c| &c.filters_file, |c| c.filters.borrow().file_text()),
    ];
    for (saver, text) in savers {
        spawn_local(persist::run(control, saver, text)).detach();
    }
    spawn_local(persist::save_offsets_periodically(control)).detach();
    spawn_local(deletions_file::retry_periodically(control, persist::RETRY)).detach();
    members::start(control);
    spawn_local(keep_filters(control)).detach();
}

/// Unregisters the broker from the NameServers, with a timeout, and stops further registrations.
pub(crate) async fn unregister(control: &Control) {
    control.stopping.set(true);
    control.peers.close();
    registration::stop(control).await;
}

/// As [`unregister`], but sends no `UNREGISTER_BROKER`. Returns the NameServer sockets; the NameServers keep this
/// broker's routes while those stay open.
pub(crate) fn stop_registering(control: &Control) -> Vec<std::os::fd::OwnedFd> {
    control.stopping.set(true);
    control.peers.close();
    control.registration.sockets()
}

/// Saves the metadata tables and the consumer offsets at shutdown. The delay service saves its offsets separately.
pub(crate) async fn save_all(control: &Control) -> Result<(), BrokerError> {
    control.stopping.set(true);
    control.members.save(&control.remote).await;
    let topics = control.topics_file.want_whole();
    let groups = control.groups_file.want_whole();
    let modes = control.modes_file.want();
    control.topics_file.saved(topics).await?;
    control.groups_file.saved(groups).await?;
    control.modes_file.saved(modes).await?;
    if !control.mappings.borrow().all().is_empty() {
        let mappings = control.mappings_file.want();
        control.mappings_file.saved(mappings).await?;
    }
    if !control.filters.borrow().is_empty() {
        let filters = control.filters_file.want();
        control.filters_file.saved(filters).await?;
    }
    persist::save_offsets(control).await?;
    Ok(deletions_file::save(control).await?)
}

/// Saves the group filters and publishes them to the shards whenever they change. [`filters`] explains the order of the
/// steps.
async fn keep_filters(control: &Control) {
    let shard = &control.shard;
    while !is_stopping(control) {
        timeout(SCAN, control.filters_changed.wait()).await;
        let unpublished_table = {
            let mut filters = control.filters.borrow_mut();
            let unused_before_ms = shard.steady_ms().saturating_sub(shard.config.borrow().filter_keep_ms);
            filters.remove(|data| {
                // A slave's filters come from heartbeats, so the master's deletions do not remove them.
                let is_orphan =
                    || shard.topic(&data.topic).is_none() || shard.groups.borrow().get(&data.consumer_group).is_none();
                data.dead && (is_orphan() || shard.steady_of(data.dead_time, PhyOffset(u64::MAX)) <= unused_before_ms)
            });
            filters.unpublished_table()
        };
        if let Some((table, shown)) = unpublished_table {
            let saved = control.filters_file.want();
            if control.filters_file.saved(saved).await.is_err() {
                continue; // the saver logs the error; the shards keep their current filters
            }
            control.publish_filters(table);
            // Find the latest store time dispatched so far. Each shard installs the new filters before it runs this
            // job, so the bitmaps of all later messages include them.
            let stored = shard.run_on_all(|s| async move { s.dispatch.last().1 }).await;
            // If the clock was set back, earlier messages have later store times.
            let highest_ms = shard.clock.highest_store_ms(shard.marks.min()).max(shard.now_ms());
            let stored_ms = stored.into_iter().fold(highest_ms, i64::max);
            let table = {
                let mut filters = control.filters.borrow_mut();
                filters.born(shown, stored_ms);
                filters.table()
            };
            control.publish_filters(table);
        }
        if control.filters.borrow_mut().take_unsaved() {
            control.filters_file.want();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::queue_entry::Bounds;
    use uringmq_proto::types::QueueOffset;

    #[test]
    fn topics_on_disk_have_as_many_queues_as_their_highest_id_says() {
        let state = |topic: &str, queue| QueueState {
            topic: topic.into(),
            queue,
            form: QueueType::Plain,
            bounds: Bounds::plain(QueueOffset(0), QueueOffset(1)),
            pending: Vec::new(),
        };
        let found: Vec<_> = on_disk(&[state("b", 2), state("a", 0), state("b", 0)]).collect();
        assert_eq!(found, [("a".to_owned(), 1, QueueType::Plain), ("b".to_owned(), 3, QueueType::Plain)]);
    }
}
