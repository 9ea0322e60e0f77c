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
    all: Option<Instant>,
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

/// The version of a table and, for topics, the version of the static topic mappings.
type Versions = [DataVersion; 2];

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
async fn copy(table_sync: &TableSync, conn: &Conn, seen: &mut Polled, ticket: Option<u64>) -> Result<(), CopyError> {
    let shard = &table_sync.shard;
    let period = Duration::from_millis(shard.config().slave_tables_period_ms);
    let due = ticket.is_some() || seen.all.is_none_or(|at| at.elapsed() >= period);
    // Record the log's end and the next topic id before querying the master. Its response may not reflect later
    // messages and topics, so deletions must not affect them.
    let stored = PhyOffset(shard.marks.written.load(Ordering::Acquire));
    let new_ids = table_sync.control.local().topics.borrow().next_id();
    seen.users.renew(table_sync, conn, due).await;
    if due || !seen.unpaged {
        copy_versioned(table_sync, conn, seen, stored).await?;
    }
    if due {
        delete_orphans(table_sync, new_ids, stored).await;
        let timeout = seen.backoff.scale(TIMEOUT);
        let sent_ms = shard.steady_ms();
        let (mut offsets, mut header) = calls::offsets(conn, timeout).await?;
        master_clock::follow(shard, &header, sent_ms).await;
        if let Some(version) = header.get(generations::FIELD).and_then(|text| text.parse().ok())
            && seen.deletions.copy_generations(table_sync, conn, version, timeout).await?
        {
            // Forget the versions, so that both tables are applied again, now without the deleted names.
            (seen.topics, seen.groups) = (None, None);
            copy_versioned(table_sync, conn, seen, stored).await?;
        }
        seen.deletions.warn_of_kept();
        // Fetch the consumer offsets again if the record of deletions (`generations`) has changed since they were
        // fetched, because deleting a topic or group removes offsets.
        let version = shard.generations.borrow().version().to_string();
        if header.get(generations::FIELD).is_some_and(|then| then != version) {
            (offsets, header) = calls::offsets(conn, timeout).await?;
        }
        copy_progress(table_sync, conn, offsets, header.get(forward::HAS_RESETS).is_some()).await?;
        seen.all = Some(Instant::now());
    }
    if let Some(ticket) = ticket {
        save(table_sync).await?;
        qualify::copy_saved(table_sync.election, ticket).await;
    }
    Ok(())
}

/// Makes the copied tables durable, which otherwise happens in the background.
async fn save(table_sync: &TableSync) -> Result<(), CopyError> {
    table_sync.control.local().tables_saved().await?;
    persist::save_offsets(table_sync.control.local()).await?;
    Ok(delay::save(table_sync.delay).await?)
}

async fn copy_versioned(
    table_sync: &TableSync,
    conn: &Conn,
    seen: &mut Polled,
    stored: PhyOffset,
) -> Result<(), SyncError> {
    let timeout = seen.backoff.scale(TIMEOUT);
    if let Some(mut table) = fetch::<TopicConfigSerializeWrapper>(conn, seen.topics, &mut seen.unpaged, timeout).await?
    {
        seen.topics = Some(table.versions());
        seen.deletions.keep_topics(table_sync, &mut table);
        copy_topics(table_sync, table, stored).await;
    }
    if let Some(mut table) = fetch::<SubscriptionGroupWrapper>(conn, seen.groups, &mut seen.unpaged, timeout).await? {
        seen.groups = Some(table.versions());
        seen.deletions.keep_groups(table_sync, &mut table);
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

/// Fetches a page of up to `most` entries, from index `from` or after the name `after`. Also returns the table's total
/// entry count; if that is `None`, the response holds the whole table.
async fn page(
    conn: &Conn,
    code: i32,
    names: [&str; 3],
    (from, after, most): (usize, &str, i32),
    version: Option<DataVersion>,
    timeout: Duration,
) -> Result<(OwnedCommand, Option<usize>), SyncError> {
    let [seq, max, total] = names;
    let mut ext = vec![(seq, Value::I64(from as i64)), (max, Value::I64(most.into())), (AFTER, after.into())];
    let version = version.map(|version| String::from_utf8_lossy(&fastjson::to_vec(&version)).into_owned());
    ext.extend(version.map(|version| ("dataVersion", Value::from(version))));
    let answer = call_within(conn, code, &ext, timeout).await?;
    let total = answer.get(total).and_then(|text| text.parse().ok());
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
        [self.data_version, self.mapping_data_version.unwrap_or_default()]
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
        [self.data_version, DataVersion::default()]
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
/// versions.
async fn fetch<T: Paged>(
    conn: &Conn,
    known: Option<Versions>,
    unpaged: &mut bool,
    timeout: Duration,
) -> Result<Option<T>, SyncError> {
    let parse = |answer: &OwnedCommand| T::parse(&answer.body).map_err(SyncError::body(T::CODE));
    'anew: for _ in 0..PAGE_TRIES {
        let first_page_rows = if known.is_some() { 1 } else { PAGE };
        let (answer, total) = page(conn, T::CODE, T::NAMES, (0, "", first_page_rows), None, timeout).await?;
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
            let before = table.count();
            let [version, _] = table.versions();
            let after = table.last_name().map_or("", String::as_str);
            let (answer, _) = page(conn, T::CODE, T::NAMES, (before, after, PAGE), Some(version), timeout).await?;
            let next: T = parse(&answer)?;
            let steady = next.versions() == table.versions();
            table.add(next);
            if by_name && table.count() - before < PAGE as usize {
                break;
            }
            // Paging by index may skip or repeat rows of a table that has changed, so start again.
            if !by_name && (!steady || table.count() == before) {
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

/// Applies the master's topics and static topic mappings. `stored` is where this log ended when they were requested.
async fn copy_topics(table_sync: &TableSync, mut table: TopicConfigSerializeWrapper, stored: PhyOffset) {
    let control = table_sync.control.local();
    let mappings = table.mapping_data_version.zip(table.topic_queue_mapping_detail_map.take());
    let deleting = control.deletions.begin();
    let missing = control.topics.borrow().missing_from(&table);
    making::record(control, &missing, |_| stored.0).await;
    let (changed, deleted) = control.topics.copy(table);
    if !changed.is_empty() || !deleted.is_empty() {
        info!(changed = changed.len(), ?deleted, "synced topics from master");
    }
    if !deleted.is_empty() {
        // Remove the deleted topics' static mappings explicitly. If only this slave still had a topic, the master's
        // mapping version does not change, so the copy below would not remove its mapping.
        control.mappings.remove(&deleted);
        let change = control.topics_removed(&[&deleted[..], &changed[..]].concat());
        if let Err(e) = making::finish_deletion(control, deleting, &deleted, Some(change), |_| Some(stored)).await {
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
/// slave never had the parent's configuration, so comparing tables cannot reveal the deletion. `new_ids` and `stored`
/// are the next topic id and the log's end from before the table was fetched; newer topics and messages are kept.
async fn delete_orphans(table_sync: &TableSync, new_ids: TopicId, stored: PhyOffset) {
    let orphans = table_sync.control.local().topics.borrow().orphans(new_ids);
    if !orphans.is_empty() {
        expiry::end_at_slave(table_sync.lite, &orphans, |_| Some(stored)).await;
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
