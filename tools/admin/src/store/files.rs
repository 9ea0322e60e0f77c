//! Lists and reads a sequence of equal-sized files that form one address space, such as commit log segments or the
//! files of a consume queue. Read-only.
use super::ToolError;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use uringmq_proto::body;
use uringmq_proto::body::topic::{QUEUE_TYPE, QUEUE_TYPE_BATCH, TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::names::LMQ_PREFIX;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::store_files;
use uringmq_store::commit_log::segment::Contents;
use uringmq_store::state::journal;
use uringmq_store::state::lock;

/// The size of each read while scanning a whole file.
const PIECE_BYTES: usize = 1 << 20;

/// One file of the sequence, such as a commit log segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentFile {
    /// The offset of the file's first byte, which is also the file name.
    pub(crate) start: u64,
    pub(crate) bytes: u64,
    /// The index of the file's directory in [`SegmentFiles::dirs`].
    pub(crate) dir: usize,
}

impl SegmentFile {
    pub(crate) fn end(&self) -> u64 {
        self.start + self.bytes
    }
}

/// The files of one or more directories, sorted by start offset.
#[derive(Clone, Debug)]
pub(crate) struct SegmentFiles {
    pub(crate) dirs: Vec<PathBuf>,
    /// The most common file size, or 0 if there are no files.
    pub(crate) file_bytes: u64,
    pub(crate) parts: Vec<SegmentFile>,
    /// Problems with file names and sizes, as (file name, description).
    pub(crate) faults: Vec<(String, String)>,
    /// Duplicate segment files that hold no records. The broker removes them at startup.
    pub(crate) spare: Vec<PathBuf>,
}

pub(crate) fn file_name(start: u64) -> String {
    format!("{start:020}")
}

/// Returns the sorted names in a directory, or an empty list if the directory does not exist.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>, ToolError> {
    let listed = match fs::read_dir(dir) {
        Ok(listed) => listed,
        Err(e) if e.kind() == ErrorKind::NotFound || e.kind() == ErrorKind::NotADirectory => return Ok(Vec::new()),
        Err(e) => return Err(ToolError::io("list", dir)(e)),
    };
    let mut names = Vec::new();
    for entry in listed {
        let entry = entry.map_err(ToolError::io("list", dir))?;
        if entry.file_name() == lock::GUARD {
            continue; // A dangling guard symlink left by a killed broker.
        }
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

impl SegmentFiles {
    pub(crate) fn list(dir: &Path) -> Result<SegmentFiles, ToolError> {
        SegmentFiles::list_all(&[dir.to_owned()])
    }

    pub(crate) fn list_all(dirs: &[PathBuf]) -> Result<SegmentFiles, ToolError> {
        let mut parts = SegmentFiles {
            dirs: dirs.to_vec(),
            file_bytes: 0,
            parts: Vec::new(),
            faults: Vec::new(),
            spare: Vec::new(),
        };
        for (dir, at) in dirs.iter().enumerate() {
            for name in names(at)? {
                let path = at.join(&name);
                let meta = fs::metadata(&path).map_err(ToolError::io("stat", &path))?;
                if meta.is_dir() {
                    continue;
                }
                match (name.len() == 20).then(|| name.parse::<u64>().ok()).flatten().filter(|n| *n <= i64::MAX as u64) {
                    Some(start) => parts.parts.push(SegmentFile { start, bytes: meta.len(), dir }),
                    None => parts.faults.push((parts.name_in(dir, &name), "not a name of 20 digits".to_owned())),
                }
            }
        }
        parts.parts.sort_by_key(|part| part.start);
        parts.drop_copies()?;
        let mut lengths: BTreeMap<u64, usize> = BTreeMap::new();
        parts.parts.iter().for_each(|part| *lengths.entry(part.bytes).or_default() += 1);
        parts.file_bytes = lengths.iter().max_by_key(|(_, count)| **count).map_or(0, |(bytes, _)| *bytes);
        parts.check_sequence();
        Ok(parts)
    }

    /// Returns a file's name for reports, which is its full path if there are several directories.
    fn name_in(&self, dir: usize, name: &str) -> String {
        if self.dirs.len() > 1 { self.dirs[dir].join(name).display().to_string() } else { name.to_owned() }
    }

    pub(crate) fn name(&self, part: SegmentFile) -> String {
        self.name_in(part.dir, &file_name(part.start))
    }

    /// If a segment exists in several directories, keeps only the copy that the broker would keep at startup.
    fn drop_copies(&mut self) -> Result<(), ToolError> {
        for copies in std::mem::take(&mut self.parts).chunk_by(|one, other| one.start == other.start) {
            let mut ranked = Vec::new();
            for part in copies {
                ranked.push((if copies.len() > 1 { self.contents(*part)? } else { Contents::Records }, *part));
            }
            ranked.sort_by_key(|(contents, part)| (*contents, part.bytes));
            let (_, kept) = ranked.pop().expect("a chunk is not empty");
            for (contents, part) in ranked {
                match contents {
                    Contents::Records => {
                        self.faults.push((self.name(part), format!("also exists as {}", self.name(kept))))
                    }
                    _ => self.spare.push(self.name(part).into()),
                }
            }
            self.parts.push(kept);
        }
        Ok(())
    }

    fn contents(&self, part: SegmentFile) -> Result<Contents, ToolError> {
        let ((path, mut file), mut piece) = (self.open(part)?, vec![0; PIECE_BYTES]);
        let mut found = Contents::Zeros;
        for at in (0..part.bytes).step_by(PIECE_BYTES) {
            let bytes = read_at(&mut file, at, &mut piece).map_err(ToolError::io("read", &path))?;
            found = found.max(Contents::of_piece(at, &piece[..bytes]));
            if found == Contents::Records {
                break;
            }
        }
        Ok(found)
    }

    /// Records wrong sizes, gaps and overlaps in `faults`. A file that overlaps the previous file is dropped from the
    /// list.
    fn check_sequence(&mut self) {
        let mut kept: Vec<SegmentFile> = Vec::new();
        for part in std::mem::take(&mut self.parts) {
            let name = self.name(part);
            if part.bytes != self.file_bytes {
                self.faults.push((name.clone(), format!("has {} bytes, the others {}", part.bytes, self.file_bytes)));
            }
            if let Some(last) = kept.last() {
                if part.start < last.end() {
                    self.faults.push((name, format!("overlaps the previous file, which ends at {}", last.end())));
                    continue;
                }
                if part.start > last.start + self.file_bytes.max(last.bytes) {
                    self.faults.push((
                        name,
                        format!("the file before it is missing: {} ends at {}", file_name(last.start), last.end()),
                    ));
                }
            }
            kept.push(part);
        }
        self.parts = kept;
    }

    pub(crate) fn first(&self) -> u64 {
        self.parts.first().map_or(0, |part| part.start)
    }

    pub(crate) fn end(&self) -> u64 {
        self.parts.last().map_or(0, SegmentFile::end)
    }

    /// Returns the file that contains offset `at`, if any.
    pub(crate) fn part_of(&self, at: u64) -> Option<SegmentFile> {
        let after = self.parts.partition_point(|part| part.start <= at);
        self.parts[..after].last().copied().filter(|part| at < part.end())
    }

    /// Returns the first file that starts after offset `at`.
    pub(crate) fn part_after(&self, at: u64) -> Option<SegmentFile> {
        self.parts.get(self.parts.partition_point(|part| part.start <= at)).copied()
    }

    pub(crate) fn open(&self, part: SegmentFile) -> Result<(PathBuf, File), ToolError> {
        let path = self.dirs[part.dir].join(file_name(part.start));
        let file = File::open(&path).map_err(ToolError::io("open", &path))?;
        Ok((path, file))
    }
}

/// Reads `topics.json` with its journal. Returns `None` if the file is missing or invalid.
pub(super) fn topics(root: &Path) -> Result<Option<TopicConfigSerializeWrapper>, ToolError> {
    let path = store_files::TOPICS.path(root);
    let text = match fs::read(&path) {
        Err(e) if e.kind() != ErrorKind::NotFound => return Err(ToolError::io("read", &path)(e)),
        text => text.ok(),
    };
    let mut file = text.and_then(|text| body::parse::<TopicConfigSerializeWrapper>(&text).ok());
    let path = journal::path::<TopicConfigSerializeWrapper>(root);
    if let (Some(file), Ok(text)) = (&mut file, fs::read(&path)) {
        journal::apply(&text, file).map_err(|why| ToolError::Unusable(format!("{}: {why}", path.display())))?;
    }
    Ok(file)
}

/// Returns the consume queue kind of each of the [`topics`].
pub(crate) fn topic_forms(root: &Path) -> Result<Option<HashMap<String, QueueType>>, ToolError> {
    let form = |topic: &TopicConfig| {
        if topic.attributes.get(QUEUE_TYPE).is_some_and(|kind| kind == QUEUE_TYPE_BATCH) {
            QueueType::Batch
        } else {
            QueueType::Plain
        }
    };
    Ok(topics(root)?
        .map(|file| file.topic_config_table.iter().map(|(name, topic)| (name.clone(), form(topic))).collect()))
}

/// Whether the store has light queues (LMQ), which index records of other topics.
pub(crate) fn has_light_queues(root: &Path) -> Result<bool, ToolError> {
    Ok(names(&root.join(QueueType::Plain.dir()))?.iter().any(|name| name.starts_with(LMQ_PREFIX)))
}

/// Reads from byte `at` until `out` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_at(file: &mut File, at: u64, out: &mut [u8]) -> std::io::Result<usize> {
    file.seek(SeekFrom::Start(at))?;
    let mut done = 0;
    while done < out.len() {
        match file.read(&mut out[done..]) {
            Ok(0) => break,
            Ok(bytes) => done += bytes,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(done)
}

/// Returns the first range at or after `at` that is not in a hole of a sparse file, or `None` if no data follows.
/// Returns all from `at` on if the filesystem does not support `SEEK_DATA`.
pub(crate) fn data_from(file: &File, at: u64) -> std::io::Result<Option<Range<u64>>> {
    let seek = |from: u64, whence| {
        // SAFETY: plain system call on a descriptor that is open while `file` lives.
        let found = unsafe { libc::lseek(file.as_raw_fd(), from as libc::off_t, whence) };
        u64::try_from(found).map_err(|_| std::io::Error::last_os_error())
    };
    match seek(at, libc::SEEK_DATA) {
        Ok(start) => Ok(Some(start..seek(start, libc::SEEK_HOLE)?)),
        Err(error) => match error.raw_os_error() {
            Some(libc::ENXIO) => Ok(None),
            Some(libc::EINVAL | libc::EOPNOTSUPP) => Ok(Some(at..u64::MAX)),
            _ => Err(error),
        },
    }
}
