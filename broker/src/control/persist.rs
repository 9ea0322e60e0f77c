//! Loads and saves the consumer offsets, in Apache's JSON format. They are collected from all shards, and saved every
//! `flushConsumerOffsetInterval`.
//!
//! The small tables that qualify the offsets are loaded and saved with them: the generations, the resets and a slave's
//! own commits. [`save_offsets`] returns a failure to its caller, and [`save_and_report`] reports it to the shard.
use crate::control::offsets_file::{AtStart, OffsetsFile};

use crate::control::stamps::{LIGHT_OFFSETS, OFFSETS};
use crate::control::table_file::path;
use crate::control::{
    Control, deletions_file, generations, is_stopping, pending_resets, resets, slave_commits, table_file,
};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, info};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::generations::Generation;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::offsets::Rows;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::writer::sync_log;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::{body, fastjson, names};
use uringmq_runtime::{sleep, spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;

/// The longest delay before the first periodic save of consumer offsets; the same as in the Apache broker.
const OFFSETS_FIRST: Duration = Duration::from_secs(10);
/// A request waits for a group's initial offset to be saved only if its shard has at most this many offsets.
/// `START_WAIT_MAX` limits the wait.
const START_ROWS_MAX: usize = 4096;
const START_WAIT_MAX: Duration = Duration::from_secs(2);
/// The minimum pause before an early save of the offsets, as a multiple of the last save's duration.
const PAUSE_FACTOR: u32 = 20;
/// A master without the state log saves even unchanged offsets once its log has grown by this much. A start after a
/// kill searches for pops back to the last save, which would otherwise be arbitrarily old.
const RENEWAL_BYTES: u64 = 256 * 1024;

/// The first bytes of the offsets file on a broker that uses the state log. Other brokers drop this field when they
/// save the file, which tells the next startup that its saved state log position is no longer valid.
const STATE_LOG_MARK: &[u8] = b"{\n\t\"stateLog\":true,";

/// Whether the offsets file found at startup was last saved by a broker that uses the state log.
pub(crate) fn offsets_follow_state_log(control: &Control) -> bool {
    control.offsets_file.at_start().is_marked
}

/// Whether a broker that does not use the state log has saved the offsets, and so may have changed any table.
pub(crate) fn offsets_outdate_state_log(control: &Control) -> bool {
    let files = &control.files;
    let was_read = control.offsets_file.at_start().was_read;
    !offsets_follow_state_log(control) && (was_read || files.was_usable(OFFSETS) || files.was_usable(LIGHT_OFFSETS))
}

/// Whether `text` starts with the mark. One wrong byte is damage; the files of other brokers differ in many.
fn has_mark(text: &[u8]) -> bool {
    STATE_LOG_MARK.iter().zip(text).filter(|(wanted, found)| wanted == found).count() >= STATE_LOG_MARK.len() - 1
}

/// The offsets file that this broker does not save.
pub(crate) fn other_offsets_file(config: &BrokerConfig) -> &'static str {
    if config.light_queues() { OFFSETS } else { LIGHT_OFFSETS }
}

fn offsets_file(config: &BrokerConfig) -> &'static str {
    if config.light_queues() { LIGHT_OFFSETS } else { OFFSETS }
}

/// Loads `consumerOffset.json` and gives each shard the offsets of its queues. Call on shard 0, before serving
/// requests.
pub(crate) async fn load_offsets(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let config = shard.config();
    let name = offsets_file(&config);
    let file = &control.offsets_file;
    let (stored, at_start) = read_newer_file(shard, &config).await?;
    file.begin(at_start, shard.now_ms());
    file.table.note(shard, name).await;
    if config.light_queues() {
        // An empty light queue has no files, so recreate it here to keep its consumer offsets.
        let topics = stored.rows().filter_map(|(name, ..)| Some(names::split_topic_group(name)?.0));
        control.topics.restore_light_queues(topics);
    }
    let stored = Arc::new(stored);
    let count: usize = stored.offset_table.values().map(|queues| queues.len()).sum();
    let import = move |s: Rc<Shard>| {
        let stored = stored.clone();
        async move {
            let topics = s.topics.borrow().clone();
            s.offsets.import(s.id, s.shards, &topics, stored.rows());
        }
    };
    if shard.run_on_all(import).await.len() < shard.shards as usize {
        return Err(stopping());
    }
    info!(entries = count, version = file.version().counter, "consumer offsets loaded");
    generations::load(control).await?;
    drop_obsolete_rows(control);
    deletions_file::load(control).await?;
    pending_resets::load(control).await?;
    resets::load(control).await?;
    slave_commits::load(control).await
}

/// Drops the rows of deleted topics that a kill has left. Call after the offsets and the generations are loaded.
fn drop_obsolete_rows(control: &Control) {
    let shard = &control.shard;
    for name in shard.offsets.unknown_topics() {
        let was_deleted = shard.generations.borrow().topic(&name) != Generation::default();
        // A topic that has queues may only have lost its row in `topics.json`.
        if was_deleted && shard.topics.borrow().stored(&name).is_none() {
            shard.offsets.drop_unknown(&name);
            control.obsolete_offsets.add(name);
        }
    }
}

/// Reads both offset files, because light queues may have been enabled or disabled since the last save.
async fn read_newer_file(shard: &Shard, config: &BrokerConfig) -> Result<(ConsumerOffsetTable, AtStart), StoreError> {
    let parse = |text: &[u8]| body::parse::<ConsumerOffsetTable>(text).map(|table| (table, has_mark(text)));
    let (name, other_name) = (offsets_file(config), other_offsets_file(config));
    let (source, stored) = match table_file::load(&shard.io, config, name, parse).await? {
        None => (other_name, table_file::load(&shard.io, config, other_name, parse).await?),
        Some((own, is_marked)) => match table_file::load_if_readable(&shard.io, config, other_name, parse).await? {
            // Each startup updates the timestamp.
            Some((other, is_other_marked)) if other.data_version.timestamp > own.data_version.timestamp => {
                (other_name, Some((with_light_offsets(other, own), is_other_marked)))
            }
            _ => (name, Some((own, is_marked))),
        },
    };
    let found = shard.io.metadata(&path(&config.store_root, source)).await;
    let modified_ms = found.ok().map(|found| found.modified_ms);
    let was_read = stored.is_some();
    let (stored, is_marked) = stored.unwrap_or_default();
    let at_start = AtStart { version: stored.data_version, modified_ms, is_marked, was_read };
    Ok((stored, at_start))
}

/// Adds the light queue offsets that only `older` has.
fn with_light_offsets(mut newer: ConsumerOffsetTable, older: ConsumerOffsetTable) -> ConsumerOffsetTable {
    let light = older.lmq_offset_table.into_iter().filter(|(name, _)| !newer.offset_table.contains_key(name));
    newer.lmq_offset_table.extend(light);
    newer
}

/// The steady time at which the offsets that this start has loaded were saved, if that is known.
pub(crate) fn offsets_saved_ms(control: &Control) -> Option<i64> {
    let modified_ms = control.offsets_file.at_start().modified_ms?;
    Some(control.shard.clock.steady_of_file(modified_ms, control.shard.marks.readable()))
}

/// Saves the consumer offsets of all shards if any changed. A call first waits for a save in progress, so every offset
/// committed before the call is durable on return.
pub(crate) async fn save_offsets(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let file = &control.offsets_file;
    let name = offsets_file(&shard.config());
    let last_deletion = control.obsolete_offsets.last_number();
    let dirty = shard.run_on_all(|s| async move { s.offsets.dirty() }).await;
    if dirty.len() < shard.shards as usize || dirty.contains(&true) {
        file.table.mark_changed();
    }
    generations::save(control).await?;
    resets::save(control).await?;
    let mut counts = (0, 0);
    let text = async {
        let text = offsets_text(control, file, name, &mut counts).await?;
        slave_commits::save(control).await.map(|()| text)
    };
    if file.table.save(&control.remote, name, text).await? {
        let (entries, commits) = counts;
        // `bench kill` turns this line on by its module, and reads it.
        debug!(entries, version = file.version().counter, commits, "consumer offsets saved");
    }
    control.obsolete_offsets.forget_up_to(last_deletion);
    Ok(())
}

/// Makes an operator's change of some offsets durable. The state log takes only the changed rows, so the file is
/// rewritten only if a start could not replay them.
pub(crate) async fn save_changed_offsets(control: &Control) -> Result<(), StoreError> {
    if !log_offsets(control).await {
        return save_offsets(control).await;
    }
    generations::save(control).await?;
    resets::save(control).await
}

/// Syncs all changes so far to the state log, and returns whether a start will replay them.
async fn log_offsets(control: &Control) -> bool {
    let shard = &control.shard;
    // After a failed save, the file may lack `STATE_LOG_MARK`.
    let needs_file = shard.failures.has(Task::Save(offsets_file(&shard.config())));
    if !shard.logs_state() || needs_file {
        return false;
    }
    control.log_queue.flush().await;
    control.log_queue.is_writable() && sync_log(&control.shard).await.is_ok()
}

/// Collects the offsets of all shards and encodes the file's contents. Sets `counts` to the numbers of entries and
/// commits.
async fn offsets_text(
    control: &Control,
    file: &OffsetsFile,
    name: &str,
    counts: &mut (usize, u64),
) -> Result<Vec<u8>, StoreError> {
    let shard = &control.shard;
    let export = |s: Rc<Shard>| async move {
        s.offsets.mark_clean();
        (s.offsets.rows(&s.topics.borrow()), s.offsets.commits())
    };
    let parts = shard.run_on_all(export).await;
    if parts.len() < shard.shards as usize {
        return Err(stopping()); // Some shards have stopped, and saving only the others' offsets would lose the rest.
    }
    let commits = parts.iter().map(|(_, commits)| commits).sum();
    file.count_commits(commits, shard.config().consumer_offset_version_step, shard.now_ms());
    let mut parts: Vec<Rows> = parts.into_iter().map(|(rows, _)| rows).collect();
    pending_resets::save(control, parts.iter_mut().flat_map(|rows| std::mem::take(&mut rows.resets)).collect()).await?;
    *counts = (parts.iter().map(Rows::count).sum(), commits);
    let is_marked = shard.has_state_log.get();
    let encode = move |table| {
        let text = fastjson::to_vec_pretty(&table);
        if is_marked { [STATE_LOG_MARK, &text[1..]].concat() } else { text }
    };
    Ok(with_table(parts, file.version(), name == LIGHT_OFFSETS, encode).await)
}

/// Builds the offset table from the shards' rows and passes it to `then`. For a large table, both run on another
/// thread.
async fn with_table<T: Send + 'static>(
    parts: Vec<Rows>,
    version: DataVersion,
    light: bool,
    then: impl FnOnce(ConsumerOffsetTable) -> T + Send + 'static,
) -> T {
    let count = parts.iter().map(Rows::count).sum();
    run_off_shard(count, move || then(table_of(version, parts.into_iter().flat_map(Rows::into_named), light))).await
}

/// Builds the table in Apache's file format from `(topic@group, queue id, offset)` rows.
fn table_of(
    version: DataVersion,
    rows: impl IntoIterator<Item = (String, u32, i64)>,
    light: bool,
) -> ConsumerOffsetTable {
    let mut table = ConsumerOffsetTable { data_version: version, ..ConsumerOffsetTable::default() };
    let mut topics: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, queue, offset) in rows {
        if light && queue == 0 && names::split_topic_group(&name).is_some_and(|(_, group)| names::is_light_queue(group))
        {
            table.lmq_offset_table.insert(name, offset);
            continue;
        }
        let Ok(queue) = i32::try_from(queue) else { continue };
        if let Some(queues) = table.offset_table.get_mut(&name) {
            queues.insert(queue, offset);
            continue;
        }
        if let Some((topic, group)) = names::split_topic_group(&name) {
            topics.entry(group.to_owned()).or_default().push(topic.to_owned());
        }
        table.offset_table.entry(name).or_default().insert(queue, offset);
    }
    table.group_topic_map = topics;
    table
}

/// Calls `then` with the current consumer offsets of all shards, on another thread if the table is large.
pub(crate) async fn with_offsets_table<T: Send + 'static>(
    control: &Control,
    then: impl FnOnce(ConsumerOffsetTable) -> T + Send + 'static,
) -> T {
    let parts = control.shard.run_on_all(|s| async move { s.offsets.rows(&s.topics.borrow()) }).await;
    with_table(parts, control.offsets_file.version(), control.shard.config().light_queues(), then).await
}

/// Persists a group's initial offset on a queue of this shard. Losing a later offset only repeats messages, but losing
/// the initial offset restarts the group at the queue's end. With `replicateState=false` and a large table, this
/// schedules an early save and does not wait.
pub(crate) async fn save_start(control: &Remote<Control>) {
    if control.shard.logs_state() {
        // No file save is needed: after the flush, the offset is in the commit log ahead of every later message.
        control.run(|control| async move { control.log_queue.flush().await }).await;
        return;
    }
    let is_small = control.shard.offsets.count() <= START_ROWS_MAX;
    let save = move |control: &'static Control| async move {
        if !is_small || is_stopping(control) {
            return control.offsets_due.set();
        }
        let saving = spawn_local(async move { save_and_report(control).await }).detach();
        timeout(START_WAIT_MAX, saving).await;
    };
    control.run(save).await;
}

pub(crate) async fn save_and_report(control: &Control) {
    let saved = save_offsets(control).await;
    control.shard.report(Task::Save(offsets_file(&control.shard.config())), &saved);
}

/// Saves the consumer offsets every `flushConsumerOffsetInterval`, or earlier on request, until shutdown. While the
/// state log is in use, it saves them instead, together with its position.
pub(crate) async fn save_offsets_periodically(control: &Control) {
    let shard = &control.shard;
    let period = Duration::from_millis(shard.config().flush_consumer_offset_ms.max(1));
    let mut shortest = Duration::ZERO;
    let mut longest = OFFSETS_FIRST.min(period);
    let mut renewed_at = 0;
    loop {
        let early = async {
            sleep(shortest).await;
            control.offsets_due.wait().await;
        };
        timeout(longest, early).await;
        if is_stopping(control) {
            return;
        }
        let begun = Instant::now();
        generations::follow_clock(control).await;
        // The state log saves the offsets only with its position, so it would not end a reported failure.
        let has_failed = shard.failures.has(Task::Save(offsets_file(&shard.config())));
        if !shard.has_state_log.get() || has_failed {
            let log_end = shard.marks.readable().0;
            if !shard.is_slave() && log_end >= renewed_at + RENEWAL_BYTES {
                control.offsets_file.table.mark_changed();
                renewed_at = log_end;
            }
            save_and_report(control).await;
        }
        (shortest, longest) = (begun.elapsed() * PAUSE_FACTOR, period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offsets_file_has_apaches_shape_and_is_read_back() {
        let rows = vec![("T@G".into(), 1, 3), ("T@G".into(), 0, 12), ("%RETRY%G@G".into(), 0, 1)];
        let version = DataVersion { counter: 4, state_version: 0, timestamp: 9 };
        let table = table_of(version, rows, false);
        let text = String::from_utf8(fastjson::to_vec_pretty(&table)).unwrap();
        let flat: String = text.split_whitespace().collect();
        assert_eq!(
            flat,
            "{\"dataVersion\":{\"counter\":4,\"stateVersion\":0,\"timestamp\":9},\"groupTopicMap\":{\"G\":[\"T\",\"%RETRY%G\"]},\
             \"offsetTable\":{\"%RETRY%G@G\":{0:1},\"T@G\":{0:12,1:3}}}"
        );
        assert_eq!(body::parse::<ConsumerOffsetTable>(text.as_bytes()).unwrap(), table);
    }
}
