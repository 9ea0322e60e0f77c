//! Selects and reads the *kept files* that a snapshot backs up. They hold the messages of one queue that have outlived
//! the commit log: those of a compaction topic, or those that are still owed or within their topic's `reserve.time`.
//!
//! A queue's files cover all its offsets from 0 on, and an empty one stands for the messages that were *released*. A
//! topic with a retention of 0 *opts out*, and none of its messages may reach the bucket, not even in another queue.
use super::copies::{holds_copies, other_topics};
use crate::error::{Result, TierError, blocking};
use crate::format::object::{Built, ObjectId, ObjectWriter};
use crate::format::row::QueueId;
use crate::host::{Host, Retention};
use crate::manifest::set_aside::ends_of;
use crate::manifest::state::FileIdentity;
use hashbrown::{HashMap, HashSet};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::{compaction, dispatch};

const PIECE_BYTES: usize = 1 << 20;
const LISTINGS_MAX: usize = 3;

/// The files on disk of the queues that are backed up, sorted.
pub(super) async fn list_wanted(root: &Path, host: &dyn Host) -> Result<Vec<FileIdentity>> {
    let mut files = list(root).await?;
    let wanted = wanted_queues(host, ends_of(&files)).await?;
    files.retain(|file| file.queue().is_some_and(|queue| wanted.contains(&queue)));
    Ok(files)
}

/// The queues whose files are backed up, given the offsets at which those end. That leaves out the topics that opt out
/// or are deleted, and the files whose messages the broker has all released.
pub(super) async fn wanted_queues(host: &dyn Host, ends: BTreeMap<QueueId, u64>) -> Result<HashSet<QueueId>> {
    let topic_of = |id: &QueueId| Arc::from(names::lite_parts(&id.topic).map_or(&*id.topic, |(parent, _)| parent));
    let retentions = host.retentions(ends.keys().map(topic_of).collect()).await?;
    let mut wanted = HashSet::new();
    let mut releasable = Vec::new();
    for (id, retention) in ends.keys().zip(retentions) {
        // Unlike a lite topic, another light queue has records of any topics. Each counts by its own.
        let has_any_topics = names::is_light_queue(&id.topic) && names::lite_parts(&id.topic).is_none();
        match retention {
            Retention::Hours(0) | Retention::Unknown if !has_any_topics => {}
            Retention::ForRestore if !names::is_light_queue(&id.topic) => _ = wanted.insert(id.clone()),
            _ => releasable.push(id.clone()),
        }
    }
    if !releasable.is_empty() {
        let starts = host.local_starts(releasable).await?;
        wanted.extend(starts.into_iter().filter(|(id, start)| *start < ends[id]).map(|(id, _)| id));
    }
    Ok(wanted)
}

/// Whether a listing is no longer fit for a backup: compaction has replaced a file, or a topic has opted out. A release
/// does not count, because some queue may be in one at any time, and the former files are a valid backup.
pub(super) async fn is_outdated(root: &Path, host: &dyn Host, files: &[FileIdentity]) -> Result<bool> {
    let now = list_wanted(root, host).await?;
    let gone = files.iter().filter(|file| now.binary_search(file).is_err());
    let new = now.iter().filter(|file| files.binary_search(file).is_err());
    let topics = gone.chain(new).map(FileIdentity::topic).filter(|topic| !names::is_light_queue(topic));
    let topics = Vec::from_iter(topics.map(Arc::from));
    Ok(host.retentions(topics).await?.iter().any(|retention| !matches!(retention, Retention::Hours(1..))))
}

/// The finished files of all queues, sorted.
async fn list(root: &Path) -> Result<Vec<FileIdentity>> {
    let root = root.to_owned();
    let list = move || {
        let mut files = Vec::new();
        for topic in entries_of(&root, Path::new(compaction::DIR))? {
            for queue in entries_of(&root, &topic)? {
                files.extend(list_queue(&root, &queue)?);
            }
        }
        files.sort_unstable();
        Ok(files)
    };
    blocking(list).await?
}

/// Lists the directory again if a file has vanished meanwhile, because another may have replaced it.
fn list_queue(root: &Path, dir: &Path) -> Result<Vec<FileIdentity>> {
    let identify = |path: &PathBuf| {
        let metadata = std::fs::metadata(root.join(path)).ok()?;
        let modified_ns = i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec());
        Some(FileIdentity { path: path.to_str()?.to_owned(), bytes: metadata.len(), modified_ns })
    };
    let mut files = Vec::new();
    for _ in 0..LISTINGS_MAX {
        let mut paths = entries_of(root, dir)?;
        paths.retain(|path| path.file_name().and_then(OsStr::to_str).is_some_and(compaction::is_run));
        files = paths.iter().filter_map(identify).collect();
        if files.len() == paths.len() {
            break;
        }
    }
    Ok(files)
}

fn entries_of(root: &Path, dir: &Path) -> Result<Vec<PathBuf>> {
    let entries =
        std::fs::read_dir(root.join(dir)).and_then(|all| all.map(|entry| Ok(dir.join(entry?.file_name()))).collect());
    match entries {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries.map_err(|error| TierError::file("list", &root.join(dir), &error)),
    }
}

fn empty_run() -> Vec<u8> {
    compaction::run_of(0..1, &[]).1
}

/// Whether this is the file that stands for a queue's released messages. Each release renames it, so it is not read.
pub(super) fn is_empty_run(file: &FileIdentity) -> bool {
    file.bytes == empty_run().len() as u64 && file.place().is_some_and(|(_, offsets)| offsets.start == 0)
}

/// Builds the object for a file's contents, with one section per `PIECE_BYTES` and an empty root section.
fn build(contents: &[u8], id: ObjectId) -> Built {
    let mut out = ObjectWriter::default();
    for piece in contents.chunks(PIECE_BYTES) {
        out.push(piece);
    }
    out.finish(id, &[])
}

/// Builds the object for a file, and says whether the file's checksums hold. Returns `None` if it no longer exists.
pub(super) async fn encode(
    root: &Path,
    host: &dyn Host,
    file: &FileIdentity,
    id: ObjectId,
) -> Result<Option<(Built, bool)>> {
    if is_empty_run(file) {
        return Ok(Some((build(&empty_run(), id), true)));
    }
    let path = root.join(&file.path);
    let read = move || match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(TierError::file("read", &path, &error)),
        Ok(bytes) => Ok(Some((compaction::records_of(&bytes).is_some(), bytes))),
    };
    let Some((is_intact, mut bytes)) = blocking(read).await?? else { return Ok(None) };
    if holds_copies(file.topic()) || names::is_light_queue(file.topic()) {
        bytes = without_opt_outs(host, file.clone(), bytes).await?;
    }
    Ok(Some((blocking(move || build(&bytes, id)).await?, is_intact)))
}

/// The records of a file, each with its bytes. There are none if the file is damaged.
fn records(file: &[u8]) -> impl Iterator<Item = (Record<'_>, &[u8])> {
    let mut rest = compaction::records_of(file).unwrap_or_default();
    std::iter::from_fn(move || {
        let Ok(Found::Record(record)) = record::parse(rest, false) else { return None };
        let stored = rest.split_off(..record.bytes)?;
        Some((record, stored))
    })
}

/// The record's offset in a queue of `topic`. That of a light queue is in its properties.
fn offset_in(topic: &str, record: &Record<'_>) -> u64 {
    let own = dispatch::of_record(record, PhyOffset(0), &[]);
    let mut offset = own.queue_offset;
    dispatch::for_each_light_queue(&own, |light| {
        if light.topic == topic {
            offset = light.queue_offset;
        }
    });
    offset
}

/// Removes the messages of topics that opt out, or did at their deletion, from a file. A damaged file loses all its
/// bytes, because its records cannot be checked.
async fn without_opt_outs(host: &dyn Host, identity: FileIdentity, file: Vec<u8>) -> Result<Vec<u8>> {
    let list_topics = move || {
        let topics = records(&file).flat_map(|(record, stored)| other_topics(stored).chain([record.topic]));
        let topics: Vec<Arc<str>> = HashSet::<&str>::from_iter(topics).into_iter().map(Arc::from).collect();
        (topics, file)
    };
    let (topics, file) = blocking(list_topics).await?;
    let default_hours = host.progress().await?.default_hours;
    // For each topic, the commit log offset below which its messages are left out.
    let mut omitted_before: HashMap<Arc<str>, u64> = host.deleted_opt_outs().await?.into_iter().collect();
    for (topic, retention) in topics.clone().into_iter().zip(host.retentions(topics).await?) {
        if retention == Retention::Hours(0) || (retention == Retention::Unknown && default_hours == 0) {
            omitted_before.insert(topic, u64::MAX);
        }
    }
    blocking(move || {
        if compaction::records_of(&file).is_none() {
            return Vec::new();
        }
        let mut wanted = Vec::new();
        for (record, stored) in records(&file) {
            let is_omitted =
                |topic: &str| omitted_before.get(topic).is_some_and(|end| (record.phy_offset as u64) < *end);
            if !other_topics(stored).chain([record.topic]).any(is_omitted) {
                wanted.push((offset_in(identity.topic(), &record) + 1, stored.to_vec()));
            }
        }
        compaction::run_of(identity.place().unwrap_or_default().1, &wanted).1
    })
    .await
}
