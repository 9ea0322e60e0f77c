//! The control role, which runs on shard 0. It is the only code that modifies topics, groups and client membership. It
//! applies a change to its own tables, then publishes it to every shard, persists the tables and registers the change
//! with the NameServers. `tables/` has the tables, each with its owner.
pub(crate) mod confirm;
pub(crate) mod deletions_file;
pub(crate) mod dial;
pub(crate) mod floors;
pub(crate) mod generations;
pub(crate) mod identity;
mod journaled;
pub(crate) mod listing;
pub(crate) mod log_queue;
pub(crate) mod making;
pub(crate) mod members;
mod obsolete_offsets;
pub(crate) mod offsets_file;
pub(crate) mod peers;
mod pending_resets;
pub(crate) mod persist;
pub(crate) mod redrives;
pub(crate) mod registration;
pub(crate) mod resets;
mod rows_file;
mod saver;
pub(crate) mod settings;
pub(crate) mod slave_commits;
pub(crate) mod stamps;
pub(crate) mod table_file;
pub(crate) mod tables;
pub(crate) mod trail;
pub(crate) mod trail_topic;

use crate::access::Access;
use crate::access::judge;
use crate::control::registration::Registration;
use making::{Deletions, PendingCreations};
use offsets_file::OffsetsFile;
use peers::Peers;
use tables::clients::ClientRegistry;
use tables::filters::FilterRegistry;
use tables::groups::GroupRegistry;
use tables::locks::LockRegistry;
use tables::mappings::MappingRegistry;
use tables::modes::ModeRegistry;
use tables::thresholds::ThresholdRegistry;
use tables::topics::TopicRegistry;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::snapshot::{Group, GroupTable, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::tables::GroupChange;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::names::{self};
use uringmq_proto::queue_entry::QueueType;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::recovery::open::QueueState;

pub(crate) use members::on_conn_closed;
pub(crate) use persist::load_offsets;

/// The longest time that a response waits for a change to be registered with the reachable NameServers.
pub(crate) const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state of the control role.
pub(crate) struct Control {
    pub(crate) shard: Rc<Shard>,
    pub(crate) remote: Remote<Control>,
    access: &'static Access,
    pub(crate) topics: TopicRegistry,
    pub(crate) groups: GroupRegistry,
    pub(crate) clients: ClientRegistry,
    pub(crate) locks: LockRegistry,
    pub(crate) modes: ModeRegistry,
    pub(crate) mappings: MappingRegistry,
    pub(crate) filters: FilterRegistry,
    pub(crate) cold_thresholds: ThresholdRegistry,
    pub(crate) members: members::Members,
    pub(crate) registration: Registration,
    pub(crate) peers: Peers,
    pub(crate) creations: PendingCreations,
    pub(crate) deletions: Rc<Deletions>,
    /// An async lock that serializes writes to the file of deleted topics.
    pub(crate) deleted_turn: AsyncLock,
    /// An async lock, held while building a response that lists a large table.
    pub(crate) listing_lock: AsyncLock,
    pub(crate) redrives: redrives::Redrives,
    pub(crate) resets: resets::Resets,
    pub(crate) log_queue: log_queue::LogQueue,
    pub(crate) files: stamps::Files,
    trail: trail::Trail,
    commits_file: slave_commits::CommitsFile,
    deletions_file: deletions_file::DeletionsFile,
    generations_file: generations::GenerationsFile,
    pending_resets_file: pending_resets::PendingResetsFile,
    offsets_file: OffsetsFile,
    obsolete_offsets: obsolete_offsets::ObsoleteOffsets,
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
        let topics = TopicRegistry::load(&shard, queues).await?;
        let groups = GroupRegistry::load(&shard).await?;
        let loaded = [topics.file.loaded, groups.file.loaded];
        let files = stamps::Files::inspect(io, &table_file::path(&config.store_root, ""), loaded).await?;
        let modes = ModeRegistry::load(&shard).await?;
        let mappings = MappingRegistry::load(&shard).await?;
        let filters = FilterRegistry::load(&shard).await?;
        info!(topics = topics.borrow().count(), groups = groups.borrow().count(), "tables loaded");
        let mut peers = Peers::of(config);
        peers.use_findings(shard.findings.clone());
        Ok(Control {
            shard: shard.clone(),
            remote,
            access,
            topics,
            groups,
            clients: ClientRegistry::new(&shard),
            locks: LockRegistry::new(&shard),
            modes,
            mappings,
            filters,
            cold_thresholds: Default::default(),
            members: members::Members::load(io, config).await?,
            registration: Default::default(),
            peers,
            creations: Default::default(),
            deletions: Default::default(),
            deleted_turn: Default::default(),
            listing_lock: Default::default(),
            redrives: Default::default(),
            resets: Default::default(),
            log_queue: Default::default(),
            files,
            trail: Default::default(),
            commits_file: Default::default(),
            deletions_file: Default::default(),
            generations_file: Default::default(),
            pending_resets_file: Default::default(),
            offsets_file: Default::default(),
            obsolete_offsets: Default::default(),
            offsets_due: Default::default(),
            stopping: Cell::new(false),
        })
    }

    /// Publishes all metadata tables to every shard at startup.
    pub(crate) fn publish(&self) {
        self.topics.publish_all();
        let groups = self.groups.borrow();
        let by_name = groups.all().keys().filter_map(|name| Some((name.clone(), self.group(name)?))).collect();
        let groups = Arc::new(GroupTable { by_name });
        self.shard.set_groups(groups.clone());
        self.shard.post_to_others(move |other| other.set_groups(groups));
        if !self.mappings.borrow().all().is_empty() {
            self.mappings.show();
        }
        self.filters.publish_all();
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
        self.shard.post_to_others(move |other| other.change_groups(&changes));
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
        if self.registration.has_sent(self.topics.borrow().version()) {
            self.topics.step_version();
        }
        self.topics.publish();
        self.log_queue.wake();
        Change { saved: self.topics.file.want(), announced: self.registration.announce(names) }
    }

    /// As [`Control::topics_changed`], for deleted topics.
    pub(crate) fn topics_removed(&self, removed: &[Arc<str>]) -> Change {
        let mut routed = removed.to_vec();
        if self.shard.config().light_queues() {
            routed.retain(|name| !names::is_light_queue(name));
        }
        self.topics.publish();
        Change { saved: self.topics.file.want(), announced: self.registration.announce(&routed) }
    }

    /// Requests a save of new topics that must not be published until they are durable. Returns a ticket for
    /// [`Control::topics_saved`].
    pub(crate) fn request_topics_save(&self) -> u64 {
        self.topics.file.want()
    }

    /// Waits until the topic change with `ticket` is saved. Also flushes the state log, so that slaves receive a new
    /// topic's configuration before its messages.
    pub(crate) async fn topics_saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.log_queue.flush().await;
        self.topics.file.saved(ticket).await
    }

    /// Waits until a topic change is on stable storage and registered with the reachable NameServers.
    ///
    /// # Errors
    /// Fails if the topic table cannot be saved.
    pub(crate) async fn settle(&self, change: Change) -> Result<(), BrokerError> {
        self.topics.file.saved(change.saved).await?;
        self.registration.settled(change.announced, REGISTRATION_WAIT_MAX).await;
        Ok(())
    }

    /// Publishes created, updated or deleted groups and requests a save. Returns a ticket for
    /// [`Control::groups_saved`].
    pub(crate) fn groups_changed(&self, names: &[Arc<str>]) -> u64 {
        self.publish_groups(names);
        self.log_queue.wake();
        self.groups.file.want()
    }

    pub(crate) async fn groups_saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.groups.file.saved(ticket).await
    }

    /// Removes the queue locks, filters and request modes for which `is_gone(topic, group)` is true, and saves the
    /// tables.
    pub(crate) async fn forget(&self, is_gone: impl Fn(&str, &str) -> bool) -> Result<(), BrokerError> {
        self.locks.remove(&is_gone);
        let filters = self.filters.remove(&is_gone);
        let modes = self.modes.remove(&is_gone);
        if let Some(ticket) = filters {
            self.filters.file.saved(ticket).await?;
        }
        if let Some(ticket) = modes {
            self.modes.file.saved(ticket).await?;
        }
        Ok(())
    }

    /// Like [`Self::changes_saved`], but also saves changes of topics and groups for which no save was requested.
    pub(crate) async fn tables_saved(&self) -> Result<(), BrokerError> {
        self.topics.file.want();
        self.groups.file.want();
        self.changes_saved().await
    }

    /// Waits until all requested saves of the tables have succeeded. A request that finds nothing to change must call
    /// this, because it may repeat one that changed a table but could not save it.
    pub(crate) async fn changes_saved(&self) -> Result<(), BrokerError> {
        let journaled = [&self.topics.file.saver, &self.groups.file.saver];
        for saver in journaled.into_iter().chain([&self.modes.file, &self.mappings.file, &self.filters.file]) {
            saver.all_saved().await?;
        }
        Ok(())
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
    let ensured = control.topics.ensure(name, queues, sys_flag, None);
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
        control.deletions.await_none().await;
    }
    let mut topic = ensure_topic(control, name, queues, 0)?;
    if queues > 1 && topic.config.read_queue_nums < queues {
        topic = control.topics.widen(&topic, queues);
        let _ = control.topics_changed(std::slice::from_ref(&topic.name));
    }
    if !control.topics.is_settled(topic.id) {
        control.topics_saved(control.request_topics_save()).await?;
        control.shard.barrier().await;
        control.topics.record_settled(topic.id);
    }
    Ok(topic)
}

/// Adds placeholders for topics that a slave finds in the replicated log before it has their configuration. On return,
/// every shard builds their queues. `names` gives each topic's observed queue count and format. Must run on shard 0.
pub(crate) async fn adopt_topics(control: &Control, names: std::collections::BTreeMap<String, (u32, QueueType)>) {
    control.deletions.await_none().await;
    let names = names.into_iter().map(|(name, (queues, form))| (name, queues, form));
    if control.topics.adopt(names) {
        control.topics.adopted.set();
    }
    control.shard.barrier().await;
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

    let count = control.groups.borrow().count();
    let is_new = control.groups.borrow().get(name).is_none();
    ranges::check_group_count(&shard.config.borrow(), count, is_new.into())?;
    if is_new {
        judge::check_new_group(control.access, name)?;
    }
    let Some((config, made)) = control.groups.find_or_create(name) else { return Ok(None) };
    if made {
        let _ = control.groups_changed(&[name.into()]);
    }
    Ok(Some(config))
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
    let Control { remote, modes, mappings, filters, .. } = control;
    spawn_local(modes.file.run(remote, || modes.borrow().file_text())).detach();
    spawn_local(mappings.file.run(remote, || mappings.borrow().file_text())).detach();
    spawn_local(filters.file.run(remote, || filters.borrow().file_text())).detach();
    spawn_local(persist::save_offsets_periodically(control)).detach();
    spawn_local(deletions_file::retry_periodically(control, saver::RETRY)).detach();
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
    control.members.save(control).await;
    let topics = control.topics.file.want_whole();
    let groups = control.groups.file.want_whole();
    let modes = control.modes.file.want();
    control.topics.file.saved(topics).await?;
    control.groups.file.saved(groups).await?;
    control.modes.file.saved(modes).await?;
    if !control.mappings.borrow().all().is_empty() {
        control.mappings.file.save().await?;
    }
    if !control.filters.borrow().is_empty() {
        control.filters.file.save().await?;
    }
    persist::save_offsets(control).await?;
    Ok(deletions_file::save(control).await?)
}

async fn keep_filters(control: &Control) {
    while !is_stopping(control) {
        control.filters.follow_changes().await;
    }
}
