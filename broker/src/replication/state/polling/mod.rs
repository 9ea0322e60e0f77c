//! Only for masters without the state log: those that lack it, such as Apache's, or have `replicateState=false`.
//!
//! Copies the master's tables to a slave, like Apache's `SlaveSynchronize`: topics with static topic mappings, groups,
//! consumer offsets, delay offsets, timer progress and request modes. Runs on shard 0 and uses ordinary requests to the
//! master's broker port. Tables arrive in pages, as Apache's brokers return them, or in a single response from older
//! brokers.
mod deletions;
mod users;

use crate::control::{generations, making, persist};
use crate::delivery::delay;
use crate::delivery::lite::expiry;
use crate::delivery::timer;
use crate::replication::election::qualify;
use crate::replication::peers::calls::{self, CopyError, SyncError, TIMEOUT, ask, call, call_within};
use crate::replication::peers::master_clock;
use crate::replication::state::TableSync;
use crate::replication::state::forward;
use deletions::Deletions;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::metadata::error::DecodeError;
use uringmq_broker_rules::metadata::{groups, modes, topics};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::large::AFTER;
use uringmq_proto::body::offset::{ConsumerOffsetTable, DelayOffsetTable};
use uringmq_proto::body::topic::{DataVersion, TopicConfigSerializeWrapper};
use uringmq_proto::codes::request;
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_proto::types::{PhyOffset, TopicId};
use uringmq_remoting::connection::{CallError, Conn};
use uringmq_runtime::yield_to_io;
use uringmq_store::timer::timer_check::{CHECK_BYTES, TimerCheck};

/// Entries per page, like Apache's `splitMetadataSize`.
const PAGE: i32 = 2000;
/// Attempts per polling round to fetch a table that changes between pages.
const PAGE_TRIES: usize = 3;

/// The versions last copied from the master, so that unchanged tables are skipped.
#[derive(Default)]
pub(super) struct Polled {
    topics: Option<Versions>,
    groups: Option<Versions>,
    /// The master does not support paging, so its topics and groups are polled only with the full sync.
    unpaged: bool,
    users: users::Copied,
    /// When all tables were last copied.
    last_full_sync: Option<Instant>,
    backoff: Backoff,
    deletions: Deletions,
}

/// The timeout for fetching a metadata table, which doubles each time it expires on a connection. With a fixed timeout,
/// a slow table would never arrive: the master keeps working on the abandoned request, and the retry waits behind it.
#[derive(Clone, Copy, Default)]
struct Backoff {
    doublings: u32,
}

impl Backoff {
    const DOUBLINGS_MAX: u32 = 3;

    fn record(&mut self, error: &SyncError) {
        if matches!(error, SyncError::Call(CallError::Timeout { .. })) {
            self.doublings = (self.doublings + 1).min(Self::DOUBLINGS_MAX);
        }
    }

    fn scale(self, timeout: Duration) -> Duration {
        timeout * (1 << self.doublings)
    }
}

#[derive(Clone, Copy, PartialEq)]
struct Versions {
    table: DataVersion,
    /// The version of the static topic mappings. The default value for groups.
    mappings: DataVersion,
}

impl Polled {
    pub(super) async fn round(
        &mut self,
        table_sync: &TableSync,
        conn: &Conn,
        ticket: Option<u64>,
    ) -> Result<(), CopyError> {
        let outcome = copy(table_sync, conn, self, ticket).await;
        if let Err(CopyError::Master(error)) = &outcome {
            self.backoff.record(error);
        }
        outcome
    }

    pub(super) fn has_topics(&self) -> bool {
        self.topics.is_some()
    }
}

/// Copies topics and groups, and the other tables when they are due. A `ticket` means that this slave waits to join the
/// SyncStateSet; all tables are then copied and saved.
async fn copy(table_sync: &TableSync, conn: &Conn, polled: &mut Polled, ticket: Option<u64>) -> Result<(), CopyError> {
    let shard = &table_sync.shard;
    let period = Duration::from_millis(shard.config().slave_tables_period_ms);
    let is_full_sync = ticket.is_some() || polled.last_full_sync.is_none_or(|at| at.elapsed() >= period);
    // Record the log's end and the next topic id before querying the master. Its response may not reflect later
    // messages and topics, so deletions must not affect them.
    let log_end = PhyOffset(shard.marks.written.load(Ordering::Acquire));
    let new_ids = table_sync.control.local().topics.borrow().next_id();
    polled.users.renew(table_sync, conn, is_full_sync).await;
    if is_full_sync || !polled.unpaged {
        copy_topics_and_groups(table_sync, conn, polled, log_end).await?;
    }
    if is_full_sync {
        delete_orphans(table_sync, new_ids, log_end).await;
        copy_deletions_and_progress(table_sync, conn, polled, log_end).await?;
        polled.last_full_sync = Some(Instant::now());
    }
    if let Some(ticket) = ticket {
        save(table_sync).await?;
        qualify::copy_saved(table_sync.election, ticket).await;
    }
    Ok(())
}

/// Copies the master's clock, its record of deletions, and then the tables of [`copy_progress`]. The response with the
/// consumer offsets comes first, because its header has the clock and the version of that record.
async fn copy_deletions_and_progress(
    table_sync: &TableSync,
    conn: &Conn,
    polled: &mut Polled,
    log_end: PhyOffset,
) -> Result<(), CopyError> {
    let shard = &table_sync.shard;
    let timeout = polled.backoff.scale(TIMEOUT);
    let sent_ms = shard.steady_ms();
    let (mut offsets, mut header) = calls::offsets(conn, timeout).await?;
    master_clock::follow(shard, &header, sent_ms).await;
    if let Some(master_version) = header.get(generations::FIELD).and_then(|text| text.parse().ok()) {
        let has_names_to_remove = polled.deletions.copy_generations(table_sync, conn, master_version, timeout).await?;
        if has_names_to_remove {
            // Forget the versions, so that both tables are applied again, without the deleted names.
            (polled.topics, polled.groups) = (None, None);
            copy_topics_and_groups(table_sync, conn, polled, log_end).await?;
        }
    }
    polled.deletions.warn_of_kept();
    // Fetch the consumer offsets again if the record of deletions (`generations`) has changed since they were
    // fetched, because deleting a topic or group removes offsets.
    let own_version = shard.generations.borrow().version().to_string();
    if header.get(generations::FIELD).is_some_and(|fetched| fetched != own_version) {
        (offsets, header) = calls::offsets(conn, timeout).await?;
    }
    copy_progress(table_sync, conn, offsets, header.get(forward::HAS_RESETS).is_some()).await?;
    Ok(())
}

/// Makes the copied tables durable, which otherwise happens in the background.
async fn save(table_sync: &TableSync) -> Result<(), CopyError> {
    table_sync.control.local().tables_saved().await?;
    persist::save_offsets(table_sync.control.local()).await?;
    Ok(delay::save(table_sync.delay).await?)
}

async fn copy_topics_and_groups(
    table_sync: &TableSync,
    conn: &Conn,
    polled: &mut Polled,
    log_end: PhyOffset,
) -> Result<(), SyncError> {
    let timeout = polled.backoff.scale(TIMEOUT);
    let new_topics = fetch::<TopicConfigSerializeWrapper>(conn, polled.topics, &mut polled.unpaged, timeout).await?;
    if let Some(mut table) = new_topics {
        polled.topics = Some(table.versions());
        polled.deletions.keep_topics(table_sync, &mut table);
        copy_topics(table_sync, table, log_end).await;
    }
    let new_groups = fetch::<SubscriptionGroupWrapper>(conn, polled.groups, &mut polled.unpaged, timeout).await?;
    if let Some(mut table) = new_groups {
        polled.groups = Some(table.versions());
        polled.deletions.keep_groups(table_sync, &mut table);
        let changed = table_sync.control.local().groups.copy(table);
        if !changed.is_empty() {
            table_sync.control.local().groups_changed(&changed);
        }
    }
    Ok(())
}

/// Copies the consumer offsets, delay offsets, timer progress and message request modes.
async fn copy_progress(
    table_sync: &TableSync,
    conn: &Conn,
    offsets: ConsumerOffsetTable,
    has_resets: bool,
) -> Result<(), SyncError> {
    let shard = &table_sync.shard;
    let forwarded = forward::commit_at_master(shard, conn, &offsets, has_resets).await?;
    copy_offsets(shard, offsets).await;
    forward::settle(shard, forwarded).await;
    let delays: DelayOffsetTable = ask(conn, request::GET_ALL_DELAY_OFFSET, &[]).await?;
    table_sync.delay.copy(&delays);
    copy_timers(table_sync, conn).await?;
    let answer = call(conn, request::GET_ALL_MESSAGE_REQUEST_MODE, &[]).await?;
    let code = request::GET_ALL_MESSAGE_REQUEST_MODE;
    let table = modes::decode_file(&answer.body).map_err(SyncError::body(code))?;
    table_sync.control.local().modes.copy(table);
    Ok(())
}

/// Copies the master's timer checkpoint and its counts of pending timers. A master without timers refuses the request,
/// which is not an error.
async fn copy_timers(table_sync: &TableSync, conn: &Conn) -> Result<(), SyncError> {
    let answer = match call(conn, request::GET_TIMER_CHECK_POINT, &[]).await {
        Err(error) if error.is_answer() => return Ok(()),
        answer => answer?,
    };
    let code = request::GET_TIMER_CHECK_POINT;
    if answer.body.len() < CHECK_BYTES {
        return Err(SyncError::Body { code, why: format!("{} bytes, not {CHECK_BYTES}", answer.body.len()) });
    }
    let waiting = calls::timer_counts(conn).await?;
    let copied = timer::copy(table_sync.timers, &TimerCheck::decode(&answer.body), waiting).await;
    copied.map_err(|e| SyncError::Body { code, why: format!("failed to save it: {e}") })
}

/// A request for one page. Apache's broker goes by `first_index`, and UringMQ by `after_name`.
struct PageRequest<'a> {
    first_index: usize,
    after_name: &'a str,
    rows_max: i32,
    /// The table's version on the first page. `None` in the request for that page.
    version: Option<DataVersion>,
}

/// Also returns the table's total entry count; if that is `None`, the response holds the whole table.
async fn fetch_page<T: Paged>(
    conn: &Conn,
    page: PageRequest<'_>,
    timeout: Duration,
) -> Result<(OwnedCommand, Option<usize>), SyncError> {
    let [index_field, size_field, total_field] = T::NAMES;
    let mut ext = vec![
        (index_field, Value::I64(page.first_index as i64)),
        (size_field, Value::I64(page.rows_max.into())),
        (AFTER, page.after_name.into()),
    ];
    let version = page.version.map(|version| String::from_utf8_lossy(&fastjson::to_vec(&version)).into_owned());
    ext.extend(version.map(|version| ("dataVersion", Value::from(version))));
    let answer = call_within(conn, T::CODE, &ext, timeout).await?;
    let total = answer.get(total_field).and_then(|text| text.parse().ok());
    Ok((answer, total))
}

/// A metadata table that can be fetched in pages.
trait Paged: Sized {
    const CODE: i32;
    /// The names of the header fields for the first index, the page size and the total count.
    const NAMES: [&'static str; 3];
    fn parse(text: &[u8]) -> Result<Self, DecodeError>;
    fn versions(&self) -> Versions;
    fn count(&self) -> usize;
    fn last_name(&self) -> Option<&String>;
    fn add(&mut self, page: Self);
}

impl Paged for TopicConfigSerializeWrapper {
    const CODE: i32 = request::GET_ALL_TOPIC_CONFIG;
    const NAMES: [&'static str; 3] = ["topicSeq", "maxTopicNum", "totalTopicNum"];
    fn parse(text: &[u8]) -> Result<Self, DecodeError> {
        topics::decode_file(text)
    }
    fn versions(&self) -> Versions {
        Versions { table: self.data_version, mappings: self.mapping_data_version.unwrap_or_default() }
    }
    fn count(&self) -> usize {
        self.topic_config_table.len()
    }
    fn last_name(&self) -> Option<&String> {
        self.topic_config_table.keys().next_back()
    }
    /// Merges only the topics, because every page repeats all static topic mappings.
    fn add(&mut self, page: Self) {
        self.topic_config_table.extend(page.topic_config_table);
    }
}

impl Paged for SubscriptionGroupWrapper {
    const CODE: i32 = request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
    const NAMES: [&'static str; 3] = ["groupSeq", "maxGroupNum", "totalGroupNum"];
    fn parse(text: &[u8]) -> Result<Self, DecodeError> {
        groups::decode_file(text)
    }
    fn versions(&self) -> Versions {
        Versions { table: self.data_version, mappings: DataVersion::default() }
    }
    fn count(&self) -> usize {
        self.subscription_group_table.len()
    }
    fn last_name(&self) -> Option<&String> {
        self.subscription_group_table.keys().next_back()
    }
    fn add(&mut self, page: Self) {
        self.subscription_group_table.extend(page.subscription_group_table);
        self.forbidden_table.extend(page.forbidden_table);
    }
}

/// Fetches the whole table, or returns `None` if its versions equal `known`. A one-entry page serves to check the
/// versions. Sets `unpaged` to whether the peer lacks paging.
async fn fetch<T: Paged>(
    conn: &Conn,
    known: Option<Versions>,
    unpaged: &mut bool,
    timeout: Duration,
) -> Result<Option<T>, SyncError> {
    let parse = |answer: &OwnedCommand| T::parse(&answer.body).map_err(SyncError::body(T::CODE));
    'anew: for _ in 0..PAGE_TRIES {
        let rows_max = if known.is_some() { 1 } else { PAGE };
        let first_page = PageRequest { first_index: 0, after_name: "", rows_max, version: None };
        let (answer, total) = fetch_page::<T>(conn, first_page, timeout).await?;
        let mut table: T = parse(&answer)?;
        *unpaged = total.is_none();
        if Some(table.versions()) == known {
            return Ok(None);
        }
        // A UringMQ master pages by name, so its table may safely change between pages. The next round then sees a new
        // version.
        let by_name = answer.get(AFTER).is_some();
        // A response without a total holds the whole table.
        let total = total.unwrap_or(0);
        while by_name || table.count() < total {
            let first_index = table.count();
            let version = Some(table.versions().table);
            let after_name = table.last_name().map_or("", String::as_str);
            let next_page = PageRequest { first_index, after_name, rows_max: PAGE, version };
            let (answer, _) = fetch_page::<T>(conn, next_page, timeout).await?;
            let next: T = parse(&answer)?;
            let has_changed = next.versions() != table.versions();
            table.add(next);
            let added_rows = table.count() - first_index;
            if by_name && added_rows < PAGE as usize {
                break;
            }
            // Paging by index may skip or repeat rows of a table that has changed, so start again.
            if !by_name && (has_changed || added_rows == 0) {
                continue 'anew;
            }
        }
        return Ok(Some(table));
    }
    Err(SyncError::Unsteady(T::CODE))
}

/// Fetches all subscription groups of another broker.
pub(crate) async fn groups(conn: &Conn) -> Result<SubscriptionGroupWrapper, SyncError> {
    Ok(fetch(conn, None, &mut false, TIMEOUT).await?.unwrap_or_default())
}

/// Applies the master's topics and static topic mappings. `log_end` is where this log ended when they were requested.
async fn copy_topics(table_sync: &TableSync, mut table: TopicConfigSerializeWrapper, log_end: PhyOffset) {
    let control = table_sync.control.local();
    let mappings = table.mapping_data_version.zip(table.topic_queue_mapping_detail_map.take());
    let deleting = control.deletions.begin();
    let missing = control.topics.borrow().missing_from(&table);
    making::record_deletions(control, &missing, |_| log_end.0).await;
    let (changed, deleted) = control.topics.copy(table);
    if !changed.is_empty() || !deleted.is_empty() {
        info!(changed = changed.len(), ?deleted, "synced topics from master");
    }
    if !deleted.is_empty() {
        // Remove the deleted topics' static mappings explicitly. If only this slave still had a topic, the master's
        // mapping version does not change, so the copy below would not remove its mapping.
        control.mappings.remove(&deleted);
        let change = control.topics_removed(&[&deleted[..], &changed[..]].concat());
        if let Err(e) = making::finish_deletion(control, deleting, &deleted, Some(change), |_| Some(log_end)).await {
            warn!(error = %e, "failed to save topics synced from master");
        }
    } else if !changed.is_empty() {
        let _ = control.topics_changed(&changed);
    }
    // A master without static topics, such as Apache 4.9, sends no mapping version.
    let Some((version, mappings)) = mappings else { return };
    if control.mappings.copy(version, mappings)
        && let Err(e) = control.mappings.publish_and_save().await
    {
        warn!(error = %e, "failed to save static topic mappings synced from master");
    }
}

/// Deletes the lite topics whose parent topic appeared in the log but is missing from the master's topic table. This
/// slave never had the parent's configuration, so comparing tables cannot reveal the deletion. `new_ids` and `log_end`
/// are the next topic id and the log's end from before the table was fetched; newer topics and messages are kept.
async fn delete_orphans(table_sync: &TableSync, new_ids: TopicId, log_end: PhyOffset) {
    let orphans = table_sync.control.local().topics.borrow().orphans(new_ids);
    if !orphans.is_empty() {
        expiry::delete_on_slave(table_sync.lite, &orphans, |_| Some(log_end)).await;
    }
}

/// Copies the master's consumer offsets to the shards that own the queues. Offsets that the master lacks are kept,
/// unless it has deleted their group.
async fn copy_offsets(shard: &Rc<Shard>, table: ConsumerOffsetTable) {
    let table = Arc::new(table);
    deletions::remove_offsets_of_groups(shard, table.clone()).await;
    let shared = table.clone();
    shard
        .run_on_all(move |s| {
            let table = shared.clone();
            async move {
                let mut rows = table.rows().peekable();
                while rows.peek().is_some() {
                    let page: Vec<_> = rows.by_ref().take(PAGE as usize).collect();
                    s.offsets.copy(s.id, s.shards, &s.topics.borrow(), page.iter().copied());
                    yield_to_io().await;
                }
            }
        })
        .await;
    run_off_shard(table.offset_table.len(), move || drop(table)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timeouts_lengthen_the_wait_and_at_most_eightfold() {
        let peer = ([127, 0, 0, 1], 1).into();
        let mut backoff = Backoff::default();
        let mut after = |error: SyncError| {
            backoff.record(&error);
            backoff.scale(TIMEOUT).as_secs()
        };
        assert_eq!(
            [CallError::Closed(peer).into(), SyncError::Unsteady(request::GET_ALL_TOPIC_CONFIG)].map(&mut after),
            [30, 30]
        );
        assert_eq!([(); 4].map(|()| after(CallError::Timeout { peer, ms: 1 }.into())), [60, 120, 240, 240]);
    }
}
