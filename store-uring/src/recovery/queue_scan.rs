//! Finds where each consume queue begins and ends by reading only a few of its pages. The end of the newest file is
//! found by galloping search, not by scanning. Read-only; used by recovery only.
use crate::derived::consume_queue::{Summary, file_start};
use crate::io::{Access, File, Io, Open, is_unreadable};
use crate::{StoreError, file_failed as failed};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::{Bounds, Entry, QueueType};
use uringmq_proto::types::QueueOffset;

/// Entries per read: the number of whole plain entries in a 4 KiB page.
const PAGE_ENTRIES: u64 = 204;

/// The state of a consume queue as found in its files.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueFound {
    pub form: QueueType,
    pub topic: String,
    pub queue: u32,
    pub bounds: Bounds,
    /// Commit log offset in the queue's last entry that is known to be synced.
    pub last_phy: Option<u64>,
    /// Commit log offset of the first unexpired entry's record.
    pub min_phy: Option<u64>,
    /// Whether the files start after entry 0, and nothing shows that the earlier entries have expired.
    pub lacks_front: bool,
    /// Whether the files have data after the last entry that is known to be synced. Recovery must truncate that data.
    pub tail: bool,
    /// The reason that entries are missing, if any are. `bad_files` must then be deleted before the rebuild.
    pub damage: Option<&'static str>,
    pub bad_files: Vec<PathBuf>,
    /// The queue offset up to which the entries in `bad_files` point to expired records. These entries cannot be
    /// rebuilt from the log, but the rebuilt queue must still reach this offset, so that offsets are not reused.
    pub expired_to: u64,
    /// The queue as the inventory lists it.
    pub listed: Option<Summary>,
}

impl QueueFound {
    /// Returns the queue's directory relative to the store root, for diagnostics.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}/{}", self.form.dir(), self.topic, self.queue)
    }
}

/// The commit log offsets that decide which consume queue entries are valid. Entries below `log_min` have expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trust {
    /// Entries for records at or after this offset are not trusted, since some may not have reached the disk.
    pub below: u64,
    pub log_min: u64,
}

impl Trust {
    fn accepts(&self, entry: &Option<Entry>) -> bool {
        entry.is_some_and(|e| e.phy.0 < self.below)
    }
    /// Whether the entry points into the retained log. The hole entries that pad a queue's first file have offset 0,
    /// and do not count even if the log starts at 0.
    fn stored(&self, entry: &Option<Entry>) -> bool {
        entry.is_some_and(|e| e.phy.0 >= self.log_min && !(e.is_hole() && e.phy.0 == 0))
    }
}

async fn names<I: Io>(io: &I, dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    match io.list(dir).await {
        Ok(names) => Ok(names),
        Err(e) if e.kind() == ErrorKind::NotFound || e.kind() == ErrorKind::NotADirectory => Ok(Vec::new()),
        Err(e) => Err(failed("list", dir, e)),
    }
}

/// Finds and inspects every consume queue of type `form` in the store at `root`.
pub(crate) async fn scan<I: Io>(
    io: &I,
    root: &Path,
    (form, file_bytes): (QueueType, u64),
    trust: Trust,
    notes: &mut Vec<String>,
) -> Result<Vec<QueueFound>, StoreError> {
    let mut found = Vec::new();
    let root = root.join(form.dir());
    let kind = form.dir();
    for topic in names(io, &root).await? {
        let Some(name) = topic.to_str() else {
            notes.push(format!("{kind}/{}: not a valid topic name, ignored", topic.display()));
            continue;
        };
        let dir = root.join(&topic);
        for queue in names(io, &dir).await? {
            let number = queue.to_str().and_then(|q| q.parse::<u32>().ok().filter(|n| n.to_string() == q));
            let Some(number) = number.filter(|n| *n <= i32::MAX as u32) else {
                notes.push(format!("{kind}/{name}/{}: not a valid queue id, ignored", queue.display()));
                continue;
            };
            let mut files = QueueFiles::list(io, dir.join(&queue), (form, file_bytes), notes).await?;
            let mut queue = files.find_readable(name, number, trust).await?;
            queue.expired_to = files.expired_to(&queue.bad_files, trust).await?;
            found.push(queue);
        }
    }
    Ok(found)
}

/// The usable files of one queue: contiguous, of the configured length.
pub(crate) struct QueueFiles<'a, I: Io> {
    io: &'a I,
    form: QueueType,
    dir: PathBuf,
    file_bytes: u64,
    starts: Vec<u64>,
    damage: Option<&'static str>,
    bad_files: Vec<PathBuf>,
    open: Option<(u64, I::File)>,
    /// The last page read and the slot of its first entry.
    page: Option<(u64, <I::File as File>::Buf)>,
}

impl<'a, I: Io> QueueFiles<'a, I> {
    pub(crate) async fn list(
        io: &'a I,
        dir: PathBuf,
        (form, file_bytes): (QueueType, u64),
        notes: &mut Vec<String>,
    ) -> Result<Self, StoreError> {
        let mut files = QueueFiles {
            io,
            form,
            file_bytes,
            starts: Vec::new(),
            damage: None,
            bad_files: Vec::new(),
            open: None,
            page: None,
            dir: PathBuf::new(),
        };
        for name in names(io, &dir).await? {
            let path = dir.join(&name);
            let Some(start) = file_start(&name) else {
                notes.push(format!("{}: not a valid queue file name, ignored", path.display()));
                continue;
            };
            let meta = io.metadata(&path).await.map_err(|e| failed("stat", &path, e))?;
            if meta.is_dir {
                continue;
            }
            let fault = if meta.bytes != file_bytes || start % file_bytes != 0 {
                Some("a file has the wrong length")
            } else if files.starts.last().is_some_and(|last| last + file_bytes != start) {
                Some("a file is missing")
            } else {
                None
            };
            if meta.bytes > 0 {
                files.damage = files.damage.or(fault);
            }
            if files.damage.is_some() || fault.is_some() {
                files.bad_files.push(path);
            } else {
                files.starts.push(start);
            }
        }
        files.dir = dir;
        Ok(files)
    }
    fn entry_bytes(&self) -> u64 {
        self.form.entry_bytes() as u64
    }
    fn file_entries(&self) -> u64 {
        self.file_bytes / self.entry_bytes()
    }
    fn first(&self) -> u64 {
        self.starts.first().map_or(0, |start| start / self.entry_bytes())
    }
    /// Returns the entry in slot `at`, or `None` if the slot is empty. Reads and caches the page that contains it.
    async fn entry(&mut self, at: u64) -> Result<Option<Entry>, StoreError> {
        let form = self.form;
        let size = self.form.entry_bytes();
        if let Some((from, page)) = &self.page
            && (*from..from + (page.as_ref().len() / size) as u64).contains(&at)
        {
            return Ok(form.decode(at, &page.as_ref()[(at - from) as usize * size..][..size]));
        }
        let file_first = at - at % self.file_entries();
        let start = file_first * size as u64;
        if self.open.as_ref().is_none_or(|(open, _)| *open != start) {
            let path = self.dir.join(crate::derived::consume_queue::file_name(start));
            let how = Open { access: Access::Read, direct: false };
            self.open = Some((start, self.io.open(&path, how).await.map_err(|e| failed("open", &path, e))?));
        }
        let from = at - (at - file_first) % PAGE_ENTRIES;
        let bytes = PAGE_ENTRIES.min(file_first + self.file_entries() - from) as usize * size;
        let (_, file) = self.open.as_ref().expect("opened above");
        let page = file.read_at(from * size as u64 - start, bytes).await;
        let page = page.map_err(|e| failed("read", &self.dir, e))?;
        let entry = page.as_ref().get((at - from) as usize * size..).and_then(|b| b.get(..size));
        let entry = entry.and_then(|bytes| form.decode(at, bytes));
        self.page = Some((from, page));
        Ok(entry)
    }
    /// Galloping search for the first slot in `low..high` whose entry is not `accepted`. All accepted entries must
    /// precede the others.
    async fn partition(
        &mut self,
        mut low: u64,
        mut high: u64,
        accepted: impl Fn(&Option<Entry>) -> bool,
    ) -> Result<u64, StoreError> {
        // The second probe is the last entry of the same page, which needs no further read.
        let mut step = PAGE_ENTRIES - 1;
        let mut probe = low;
        while low < high {
            if accepted(&self.entry(probe).await?) {
                low = probe + 1;
                probe = probe.saturating_add(step).min(high - 1);
                step = step.saturating_mul(4);
            } else {
                high = probe;
                probe = low + (high - low) / 2;
                step = (high - low) / 2;
            }
            if low < high {
                probe = probe.clamp(low, high - 1);
            }
        }
        Ok(low)
    }
    /// Finds where the queue would end if the commit log ended at `phy`. Returns that slot, within `from..to`, and the
    /// commit log offset in the entry before it.
    pub(crate) async fn end_below(&mut self, from: u64, to: u64, phy: u64) -> Result<(u64, Option<u64>), StoreError> {
        let trust = Trust { below: phy, log_min: 0 };
        let end = self.partition(from, to, |e| trust.accepts(e)).await?;
        let last = if end > self.first() { self.entry(end - 1).await? } else { None };
        Ok((end, last.map(|e| e.phy.0)))
    }
    /// Like `find`, but treats a file with a media error, and all later files, as damaged.
    async fn find_readable(&mut self, topic: &str, queue: u32, trust: Trust) -> Result<QueueFound, StoreError> {
        loop {
            let fault = match self.find(topic, queue, trust).await {
                Err(StoreError::File { source, .. }) if is_unreadable(&source) => source,
                found => return found,
            };
            let Some(unread) = self.open.take().map(|(start, _)| start) else {
                return Err(failed("read", &self.dir, fault));
            };
            let bad = self.starts.iter().position(|start| *start == unread).unwrap_or(0);
            let bad = self.starts.split_off(bad);
            self.bad_files
                .extend(bad.into_iter().map(|start| self.dir.join(crate::derived::consume_queue::file_name(start))));
            self.bad_files.sort();
            self.damage = self.damage.or(Some("a file cannot be read"));
            self.page = None;
        }
    }
    async fn find(&mut self, topic: &str, queue: u32, trust: Trust) -> Result<QueueFound, StoreError> {
        let mut found = QueueFound {
            form: self.form,
            topic: topic.to_owned(),
            queue,
            lacks_front: self.first() > 0,
            damage: self.damage,
            bad_files: self.bad_files.clone(),
            ..QueueFound::default()
        };
        let entries = self.file_entries();
        let first = self.first();
        let mut max = first;
        for (i, start) in self.starts.clone().into_iter().enumerate().rev() {
            let file_first = start / self.entry_bytes();
            let head = self.entry(file_first).await?;
            if trust.accepts(&head) || i == 0 {
                max = self.partition(file_first, file_first + entries, |e| trust.accepts(e)).await?;
                break;
            }
            found.tail |= self.page_in_use(file_first);
        }
        let limit = first + entries * self.starts.len() as u64;
        if max < limit && !found.tail {
            self.entry(max).await?;
            found.tail = self.page_in_use(max);
        }
        if max == first {
            // The queue has no usable entry, so take its offset from the lowest file name. Include the damaged files,
            // since an empty file may precede the intact ones. A batch queue starts at 0 instead, because its file
            // names count entries, not messages.
            let bad = self.bad_files.iter().filter_map(|path| file_start(Path::new(path.file_name()?)));
            let front = bad.map(|start| start / self.entry_bytes()).min().map_or(first, |bad| bad.min(first));
            let front = if self.form == QueueType::Plain { front } else { 0 };
            found.bounds = Bounds::plain(QueueOffset(front), QueueOffset(front));
            // Files without entries indicate damage only after a clean shutdown. Otherwise the queue may have been
            // created just before the crash.
            if trust.below == u64::MAX && !self.starts.is_empty() && found.damage.is_none() && !found.tail {
                found.damage = Some("no entry in its files");
            }
            return Ok(found);
        }
        found.last_phy = self.entry(max - 1).await?.filter(|e| trust.stored(&Some(*e)) || e.phy.0 > 0).map(|e| e.phy.0);
        let min = if trust.stored(&self.entry(first).await?) {
            first
        } else {
            self.partition(first, max, |e| !trust.stored(e)).await?
        };
        if min < max {
            found.min_phy = self.entry(min).await?.map(|e| e.phy.0);
        }
        if found.lacks_front && self.has_expired_entries_before(min, trust).await? {
            found.lacks_front = false;
        }
        found.bounds = self.bounds(min, max).await?;
        Ok(found)
    }
    /// Whether the files show that everything before `slot` has expired. Entries are sorted by log offset, so one
    /// expired entry shows that. A second is consulted if there is one, because a damaged entry can look expired.
    async fn has_expired_entries_before(&mut self, slot: u64, trust: Trust) -> Result<bool, StoreError> {
        for earlier in slot.saturating_sub(2).max(self.first())..slot {
            let entry = self.entry(earlier).await?;
            if entry.is_none() || trust.stored(&entry) {
                return Ok(false);
            }
        }
        Ok(slot > self.first())
    }
    /// Converts the slot range `first..end` to queue bounds. For a batch queue, this reads the offsets from the
    /// entries.
    pub(crate) async fn bounds(&mut self, first: u64, end: u64) -> Result<Bounds, StoreError> {
        if self.form == QueueType::Plain {
            return Ok(Bounds::plain(QueueOffset(first), QueueOffset(end)));
        }
        let max = if end > self.first() { self.entry(end - 1).await?.map_or(0, |e| e.end()) } else { 0 };
        let min = if first < end { self.entry(first).await?.map_or(max, |e| e.base) } else { max };
        Ok(Bounds { min: QueueOffset(min.min(max)), max: QueueOffset(max), first, end })
    }
    /// Returns the queue offset up to which the entries in the damaged `bad_files` point to expired records
    /// ([`QueueFound::expired_to`]). Relies on file names and entry positions even if a file's size is wrong.
    async fn expired_to(&self, bad_files: &[PathBuf], trust: Trust) -> Result<u64, StoreError> {
        let mut to = 0;
        for path in bad_files {
            let Some(start) = path.file_name().and_then(|name| file_start(Path::new(name))) else { continue };
            let how = Open { access: Access::Read, direct: false };
            let file = self.io.open(path, how).await.map_err(|e| failed("open", path, e))?;
            let form = self.form;
            let size = self.form.entry_bytes();
            let entries = file.len().await.map_err(|e| failed("stat", path, e))? / size as u64;
            let (mut low, mut high) = (0, entries);
            let mut end = 0;
            while low < high {
                let probe = low + (high - low) / 2;
                let bytes = file.read_at(probe * size as u64, size).await;
                let bytes = match bytes {
                    Err(e) if is_unreadable(&e) => {
                        high = probe;
                        continue;
                    }
                    bytes => bytes.map_err(|e| failed("read", path, e))?,
                };
                let slot = start / size as u64 + probe;
                let entry = if bytes.as_ref().len() == size { form.decode(slot, bytes.as_ref()) } else { None };
                match entry {
                    Some(e) if trust.accepts(&Some(e)) && e.phy.0 < trust.log_min => (low, end) = (probe + 1, e.end()),
                    _ => high = probe,
                }
            }
            if low > 0 && start.is_multiple_of(size as u64) {
                to = to.max(end);
            }
        }
        Ok(to)
    }
    /// Whether the last page read has any non-zero byte in slot `at` or later.
    fn page_in_use(&self, at: u64) -> bool {
        let Some((from, page)) = &self.page else { return false };
        let behind = at.saturating_sub(*from) as usize * self.form.entry_bytes();
        page.as_ref().get(behind..).is_some_and(|rest| rest.iter().fold(0, |all, byte| all | byte) != 0)
    }
}
