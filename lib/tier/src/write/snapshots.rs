//! Uploads a snapshot of the broker's state, together with the kept files that are new since the previous snapshot.
//!
//! A *snapshot* holds the broker's tables, for a restore, and lists the kept files (`kept.rs`). The writer uploads one
//! at a time, and commits it only once the tier has the commit log up to the snapshot's end. Topic deletions reach the
//! manifest in that same commit.
//!
//! A snapshot must not replace a good backup by a worse one. So it goes on listing the former files of a queue whose
//! files on disk are damaged or missing ([`keep_lacking`]), and of a deleted topic that can be brought back
//! ([`set_aside`]).
use super::kept;
use crate::error::{Result, blocking};
use crate::format::object::{Kind, Namer, ObjectId, ObjectWriter};
use crate::format::section;
use crate::host::{Generation, Host, Snapshot};
use crate::lost::is_of_snapshot;
use crate::manifest::change::Change;
use crate::manifest::set_aside::ends_of;
use crate::manifest::state::{CompactedFile, FileIdentity, SnapshotRef, State};
use crate::replica::Replica;
use hashbrown::{HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A snapshot that is in the bucket, and waits until the tier has the log up to `log_end`.
pub(crate) struct Uploaded {
    pub log_end: u64,
    /// The last object id allocated before this snapshot's upload began. Each of the snapshot's objects has a later id,
    /// or is already in the manifest.
    pub named_from: Namer,
    snapshot: Arc<SnapshotRef>,
    deletions: Vec<(Arc<str>, u64)>,
}

#[derive(Default)]
pub(crate) struct Snapshots {
    pub pending: Option<Uploaded>,
    /// The checksum of the last uploaded contents, so that an idle broker uploads nothing.
    last_crc: Option<u32>,
    /// The compacted files uploaded by an unfinished attempt, which the next attempt reuses. `unfinished_from` is the
    /// last object id allocated before them.
    unfinished: HashMap<FileIdentity, CompactedFile>,
    unfinished_from: Option<Namer>,
}

impl Snapshots {
    /// The last object id allocated before the snapshot objects that may still be committed. Objects with later ids
    /// must not be deleted as orphans.
    pub(crate) fn named_from(&self) -> Option<Namer> {
        self.pending.as_ref().map(|pending| pending.named_from).or(self.unfinished_from)
    }

    /// Whether this writer has taken a snapshot, and its latest one is committed.
    pub(crate) fn is_committed(&self) -> bool {
        self.last_crc.is_some() && self.pending.is_none()
    }

    /// Uploads `snapshot` and stores it in `pending`. Leaves `pending` unchanged if nothing has changed since the last
    /// upload, or if a file is removed during this one.
    pub(crate) async fn upload(
        &mut self,
        replica: &Replica,
        host: &dyn Host,
        snapshot: Snapshot,
        taken_ms: i64,
        namer: &mut Namer,
    ) -> Result<()> {
        let bucket = replica.bucket();
        let root = &replica.store_root;
        let state = replica.state();
        let lost = replica.lost.objects();
        let files = kept::list_wanted(root, host).await?;
        let deleted = host.deleted_compacted().await?;
        let last_deletion = snapshot.deletions.iter().map(|(_, at)| *at).max();
        let is_after_snapshot = |part: &Range<u64>| last_deletion.is_none_or(|last| part.end > last);
        if deleted.iter().flat_map(|(_, log)| log).any(is_after_snapshot) {
            // A compaction topic was deleted since the snapshot was taken.
            return Ok(());
        }
        let crc = crc32fast::hash(&section::encode(&(snapshot.log_min, &snapshot.files, &files, &deleted)));
        if self.last_crc == Some(crc) && !lost.iter().any(is_of_snapshot) {
            return Ok(());
        }
        let named_from = *self.unfinished_from.get_or_insert(*namer);
        let uploaded = state.snapshot.iter().flat_map(|of| &of.compacted);
        // A file that the last snapshot or attempt has uploaded is reused, if its path, size and time are the same.
        let known: HashMap<_, _> =
            uploaded.filter(|of| !lost.contains(&of.object)).map(|of| (&of.identity, of)).collect();
        self.unfinished.retain(|identity, _| files.binary_search(identity).is_ok());
        let former = former_files(replica, host, &snapshot).await?;
        let backed_up = Coverage::of(&former);
        let mut compacted = Vec::with_capacity(files.len());
        // One object serves all new empty runs, of which each queue that is being consumed has one.
        let mut empty = None;
        for identity in &files {
            if let Some(file) = known.get(identity).copied().or_else(|| self.unfinished.get(identity)) {
                compacted.push(file.clone());
                continue;
            }
            if let Some(object) = empty
                && kept::is_empty_run(identity)
            {
                compacted.push(CompactedFile { identity: identity.clone(), object });
                continue;
            }
            let id = namer.next(Kind::Compacted, snapshot.log_end);
            let Some((built, is_intact)) = kept::encode(root, host, identity, id).await? else { return Ok(()) };
            // Leave a damaged file out if the last snapshot covers its offsets. `keep_lacking` then keeps those files.
            if !is_intact && backed_up.has_all_of(identity) {
                continue;
            }
            bucket.put(&id.name(), built.payload).await?;
            if kept::is_empty_run(identity) {
                empty = Some(built.object);
            }
            compacted.push(CompactedFile { identity: identity.clone(), object: built.object });
            self.unfinished.insert(identity.clone(), compacted[compacted.len() - 1].clone());
        }
        // The next attempt uploads only the new files.
        if kept::is_outdated(root, host, &files).await? {
            return Ok(());
        }
        keep_lacking(&mut compacted, former);
        for generation in &deleted {
            compacted.extend(set_aside(replica, &snapshot, generation, namer).await?);
        }
        let id = namer.next(Kind::Snapshot, snapshot.log_end);
        let (built, snapshot) =
            blocking(move || (ObjectWriter::default().finish(id, &section::encode(&snapshot)), snapshot)).await?;
        bucket.put(&id.name(), built.payload).await?;
        let Snapshot { log_min, log_end, deletions, .. } = snapshot;
        let snapshot = Arc::new(SnapshotRef { object: built.object, taken_ms, log_min, valid_to: u64::MAX, compacted });
        let pending = Some(Uploaded { log_end, named_from, snapshot, deletions });
        *self = Snapshots { pending, last_crc: Some(crc), ..Snapshots::default() };
        Ok(())
    }
}

impl Uploaded {
    /// Returns the manifest changes that commit this snapshot. Its topic deletions are in the same commit, so that a
    /// restore finds both or neither.
    pub(crate) fn changes(&self, state: &State) -> Vec<Change> {
        let mut new = Vec::from_iter(self.deletions.iter().filter(|(name, phy)| state.lacks_deletion(name, *phy)));
        new.sort_by_key(|(_, phy)| *phy);
        let unfinished = state.undo.unfinished(&self.deletions).map(Change::Undo);
        let deleted = new.into_iter().map(|(name, phy)| Change::Deleted(name.clone(), *phy));
        unfinished.chain(deleted).chain([Change::Snapshot(self.snapshot.clone())]).collect()
    }

    /// Returns the names of the objects to delete once this snapshot is committed: those that only the snapshot in
    /// `state` uses, and the restore packs that this snapshot no longer needs.
    pub(crate) fn replaces(&self, state: &State) -> Vec<String> {
        let kept: HashSet<ObjectId> = self.snapshot.objects().map(|object| object.id).collect();
        let replaced = state.snapshot.iter().flat_map(|snapshot| snapshot.objects());
        let from = self.snapshot.packs_from();
        let expired = state.restore_packs.iter().take_while(|pack| pack.log_end <= from);
        let objects = replaced.chain(expired.map(|pack| pack.object));
        objects.filter(|object| !kept.contains(&object.id)).map(|object| object.id.name()).collect()
    }
}

/// The offsets that some compacted files cover, by their queue's directory and in order.
struct Coverage(HashMap<PathBuf, Vec<Range<u64>>>);

fn dir_of(file: &FileIdentity) -> PathBuf {
    Path::new(&file.path).with_file_name("")
}

fn offsets_of(file: &FileIdentity) -> Range<u64> {
    file.place().unwrap_or_default().1
}

impl Coverage {
    /// `files` must be sorted by path.
    fn of(files: &[CompactedFile]) -> Self {
        let mut queues = HashMap::<_, Vec<_>>::new();
        for file in files {
            queues.entry(dir_of(&file.identity)).or_default().push(offsets_of(&file.identity));
        }
        Coverage(queues)
    }

    /// The ranges of the queue that `file` belongs to.
    fn beside(&self, file: &FileIdentity) -> &[Range<u64>] {
        self.0.get(&dir_of(file)).map_or(&[], Vec::as_slice)
    }

    fn has_all_of(&self, file: &FileIdentity) -> bool {
        let Range { start, end } = offsets_of(file);
        let mut covered_to = start;
        for run in self.beside(file) {
            if run.contains(&covered_to) {
                covered_to = run.end;
            }
        }
        covered_to >= end
    }

    fn has_some_of(&self, file: &FileIdentity) -> bool {
        let Range { start, end } = offsets_of(file);
        self.beside(file).iter().any(|run| run.start < end && start < run.end)
    }
}

/// Neither compaction nor a release leaves an offset uncovered, so a queue whose `files` cover less than its `former`
/// ones has lost a file. It keeps the former ones, in place of those that overlap them, until it is repaired.
fn keep_lacking(files: &mut Vec<CompactedFile>, mut former: Vec<CompactedFile>) {
    let on_disk = Coverage::of(files);
    let lost = former.iter().map(|file| &file.identity).filter(|file| !on_disk.has_all_of(file));
    let lacking: HashSet<PathBuf> = lost.map(dir_of).collect();
    former.retain(|file| lacking.contains(&dir_of(&file.identity)));
    let kept = Coverage::of(&former);
    files.retain(|file| !kept.has_some_of(&file.identity));
    files.extend(former);
    files.sort_by(|one, other| one.identity.cmp(&other.identity));
}

/// The files of the last snapshot that the bucket still has, and whose queues are still backed up.
async fn former_files(replica: &Replica, host: &dyn Host, snapshot: &Snapshot) -> Result<Vec<CompactedFile>> {
    let mut files = replica.state().snapshot.as_ref().map(|former| former.compacted.clone()).unwrap_or_default();
    let lost = replica.lost.objects();
    // The deletions are in the order of the log, so each name keeps its last.
    let deletions: HashMap<&str, u64> = snapshot.deletions.iter().map(|(name, at)| (&**name, *at)).collect();
    files.retain(|file| file.is_live(*deletions.get(file.identity.topic()).unwrap_or(&0)));
    files.retain(|file| !lost.contains(&file.object));
    let wanted = kept::wanted_queues(host, ends_of(files.iter().map(|file| &file.identity))).await?;
    files.retain(|file| file.identity.queue().is_some_and(|queue| wanted.contains(&queue)));
    Ok(files)
}

/// The files that `snapshot` lists for a deleted compaction topic; `manifest/set_aside.rs` describes them. The last is
/// an empty file that keeps the restore packs.
async fn set_aside(
    replica: &Replica,
    snapshot: &Snapshot,
    (topic, log): &Generation,
    namer: &mut Namer,
) -> Result<Vec<CompactedFile>> {
    let state = replica.state();
    let mut files = state.snapshot.as_ref().map(|former| former.set_aside(topic, log)).unwrap_or_default();
    // `log` has the parts of the commit log in which the topic existed, so the last one ends at its deletion.
    let deletion = log.last().map_or(0, |part| part.end);
    // The commit log offset from which an undelete needs the restore packs, which have the topic's newer records.
    let mut packs_from = None;
    let is_newly_deleted = files.is_empty() && state.lacks_deletion(topic, deletion);
    if is_newly_deleted {
        // If the name was deleted twice since the last snapshot, that snapshot has the files of the first topic.
        let is_earlier = |other: u64| other < deletion && state.lacks_deletion(topic, other);
        if !snapshot.deletions.iter().any(|(name, other)| name == topic && is_earlier(*other)) {
            let former = state.snapshot.iter().flat_map(|former| &former.compacted);
            files.extend(former.filter_map(|file| file.moved_aside(topic, log)));
        }
        packs_from = Some(state.snapshot.as_ref().map_or(0, |former| former.log_min));
    }
    // Upload the empty file for a new deletion, and again if the bucket has lost it.
    let lost = files.pop_if(|file| file.packs_from().is_some() && replica.lost.objects().contains(&file.object));
    if let Some(from) = packs_from.or(lost.and_then(|file| file.packs_from())) {
        let id = namer.next(Kind::Compacted, snapshot.log_end);
        let empty = ObjectWriter::default().finish(id, &[]);
        replica.bucket().put(&id.name(), empty.payload).await?;
        files.push(CompactedFile::keeping_packs(topic, log, from, empty.object));
    }
    Ok(files)
}
