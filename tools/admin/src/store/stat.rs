//! `stat`: summarises the contents of a store by topic and queue: its kept files and its commit log.
use super::bar::Bar;
use super::compacted::{self, Seen};
use super::files::{has_light_queues, names, topic_forms};
use super::log::{LogScanner, Step};
use super::{ReadConfig, SOUND, StoreLocation, ToolError};
use crate::time::show;
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_store::EXTENSION_DIR;
use uringmq_store::derived::dispatch::{self, Dispatch};

#[derive(Args, Debug)]
pub(crate) struct StatArgs {
    #[command(flatten)]
    place: StoreLocation,
    /// Also show statistics for each queue
    #[arg(long)]
    queues: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize, Default)]
struct Count {
    messages: u64,
    /// The total size of the records, including headers and properties.
    bytes: u64,
    oldest_ms: i64,
    newest_ms: i64,
}

impl Count {
    fn add(&mut self, (messages, bytes): (u64, usize), store_ms: i64) {
        if self.messages == 0 || store_ms < self.oldest_ms {
            self.oldest_ms = store_ms;
        }
        self.newest_ms = self.newest_ms.max(store_ms);
        self.messages += messages;
        self.bytes += bytes as u64;
    }
}

#[derive(Serialize, Default)]
struct Queue {
    #[serde(flatten)]
    count: Count,
    /// The queue offset of the first message that is still in the store.
    min_offset: i64,
    max_offset: i64,
}

#[derive(Serialize, Default)]
struct Topic {
    #[serde(flatten)]
    count: Count,
    queues: BTreeMap<i32, Queue>,
}

#[derive(Serialize, Default)]
struct Stat {
    clean: bool,
    segments: usize,
    /// The number of segments in each directory, if there are several.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    directories: BTreeMap<String, usize>,
    segment_bytes: u64,
    min_offset: u64,
    end_offset: u64,
    /// The total size of the damaged ranges in the log.
    damaged_bytes: u64,
    index_files: usize,
    /// The number of `consumequeue_ext` files.
    extension_files: usize,
    /// The part of `count` that is in kept files.
    kept: Count,
    damaged_kept_files: usize,
    #[serde(flatten)]
    count: Count,
    topics: BTreeMap<String, Topic>,
}

impl Stat {
    /// Counts a record for one queue and its topic.
    fn add(&mut self, d: &Dispatch<'_>, queue_id: i32, batch: bool) {
        if !self.topics.contains_key(d.topic) {
            self.topics.insert(d.topic.to_owned(), Topic::default());
        }
        let messages = if batch { d.messages() } else { 1 };
        let (of, stored_ms) = ((messages as u64, d.bytes as usize), d.store_timestamp_ms);
        let topic = self.topics.get_mut(d.topic).expect("inserted above");
        topic.count.add(of, stored_ms);
        let queue = topic.queues.entry(queue_id).or_default();
        if queue.count.messages == 0 {
            queue.min_offset = d.queue_offset as i64;
        }
        queue.max_offset = d.queue_offset as i64 + messages as i64;
        queue.count.add(of, stored_ms);
    }
}

pub(crate) fn main(args: StatArgs, read_config: ReadConfig) -> Result<i32, ToolError> {
    let store = args.place.lock_to_read(read_config)?;
    let log = store.log()?;
    let mut stat = Stat {
        clean: !store_files::ABORT.exists(&store.root),
        segments: log.parts.len(),
        segment_bytes: log.file_bytes,
        min_offset: log.first(),
        index_files: names(&store_files::INDEX.path(&store.root))?.len(),
        extension_files: extension_files(&store.root.join(EXTENSION_DIR))?,
        ..Stat::default()
    };
    if log.dirs.len() > 1 {
        for (index, dir) in log.dirs.iter().enumerate() {
            let segments = log.parts.iter().filter(|part| part.dir == index).count();
            stat.directories.insert(dir.display().to_string(), segments);
        }
    }
    // A message also counts for each of its light queues, but only once in the store's total.
    let lights = has_light_queues(&store.root)?;
    let forms = topic_forms(&store.root)?.unwrap_or_default();
    // A batch record counts as several messages only in a batch consume queue.
    let is_batch = |d: &Dispatch<'_>| d.count.is_some() && forms.get(d.topic) != Some(&QueueType::Plain);
    let size = |d: &Dispatch<'_>| (if is_batch(d) { u64::from(d.messages()) } else { 1 }, d.bytes as usize);
    let mut seen = Seen::default();
    for queue in compacted::queues(&store.root)? {
        let damaged = queue.walk(|record, place| {
            if seen.add(&queue, record, place) {
                stat.count.add(size(place), place.store_timestamp_ms);
                stat.kept.add(size(place), place.store_timestamp_ms);
            }
            stat.add(place, place.queue as i32, is_batch(place));
            Ok(true)
        })?;
        stat.damaged_kept_files += damaged.len();
    }
    let mut walk = LogScanner::new(&log, log.first(), false);
    let mut bar = Bar::new("log", log.first(), log.end());
    loop {
        match walk.next()? {
            Step::Record => {
                let r = walk.record();
                bar.at(walk.at());
                let d = dispatch::of_record(&r, PhyOffset(walk.at()), &[]);
                if !seen.has(&r) {
                    stat.count.add(size(&d), r.store_timestamp_ms);
                }
                if !seen.covers(&d) {
                    stat.add(&d, r.queue_id, is_batch(&d));
                }
                if lights {
                    dispatch::for_each_light_queue(&d, |light| {
                        if !seen.covers(&light) {
                            stat.add(&light, 0, false);
                        }
                    });
                }
            }
            Step::Bad { at, to, .. } => stat.damaged_bytes += to - at,
            Step::End { .. } => break,
        }
    }
    stat.end_offset = walk.at();
    drop(bar);
    let out = io::stdout().lock();
    if args.json { json(&stat, out) } else { text(&stat, args.queues, out) }.map_err(ToolError::Output)?;
    Ok(SOUND)
}

/// Counts the files in all `topic/queue` directories under `dir`.
fn extension_files(dir: &Path) -> Result<usize, ToolError> {
    let mut files = 0;
    for topic in names(dir)? {
        for queue in names(&dir.join(&topic))? {
            files += names(&dir.join(&topic).join(&queue))?.len();
        }
    }
    Ok(files)
}

fn json(stat: &Stat, mut out: impl Write) -> io::Result<()> {
    out.write_all(crate::json::line(stat).as_bytes())
}

fn text(stat: &Stat, queues: bool, mut out: impl Write) -> io::Result<()> {
    let stop = if stat.clean { "stopped cleanly" } else { "not stopped cleanly" };
    writeln!(
        out,
        "log      {} to {}, {} segments of {} bytes, {stop}",
        stat.min_offset, stat.end_offset, stat.segments, stat.segment_bytes
    )?;
    for (dir, segments) in &stat.directories {
        writeln!(out, "         {segments} segments in {dir}")?;
    }
    if stat.damaged_bytes > 0 {
        writeln!(out, "damaged  {} bytes of the log hold no record: see uringmq store check", stat.damaged_bytes)?;
    }
    if stat.damaged_kept_files > 0 {
        writeln!(out, "damaged  {} kept files are not counted: see uringmq store check", stat.damaged_kept_files)?;
    }
    if stat.kept.messages > 0 {
        writeln!(out, "kept     {} messages, {} bytes", stat.kept.messages, stat.kept.bytes)?;
    }
    writeln!(out, "index    {} files", stat.index_files)?;
    if stat.extension_files > 0 {
        writeln!(out, "units    {} files", stat.extension_files)?;
    }
    let all = &stat.count;
    writeln!(
        out,
        "stored   {} messages, {} bytes, from {} to {}",
        all.messages,
        all.bytes,
        show(all.oldest_ms),
        show(all.newest_ms)
    )?;
    writeln!(out, "\n{:>12} {:>16} {:>24} {:>24}  topic", "messages", "bytes", "oldest", "newest")?;
    for (name, topic) in &stat.topics {
        let c = &topic.count;
        writeln!(
            out,
            "{:>12} {:>16} {:>24} {:>24}  {name}",
            c.messages,
            c.bytes,
            show(c.oldest_ms),
            show(c.newest_ms)
        )?;
        if !queues {
            continue;
        }
        for (id, queue) in &topic.queues {
            let c = &queue.count;
            writeln!(
                out,
                "{:>12} {:>16} {:>24} {:>24}    queue {id}: {} to {}",
                c.messages,
                c.bytes,
                show(c.oldest_ms),
                show(c.newest_ms),
                queue.min_offset,
                queue.max_offset
            )?;
        }
    }
    Ok(())
}
