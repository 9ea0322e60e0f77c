//! The timer log: one unit for each message on the timer wheel, in enqueue order. The units of one wheel slot form a
//! chain from newest to oldest. Used by the timer service on shard 0.
//!
//! | at | bytes | field of a [`Unit`] |
//! | 0  | 4     | 52 |
//! | 4  | 8     | `prev`: position of the previous unit in the same slot; -1 = none |
//! | 12 | 4     | `magic`: 1, combined with the flags [`ROLL`] and [`DELETE`] |
//! | 16 | 8     | `write_ms` |
//! | 24 | 4     | `delay_ms`: the slot's time minus `write_ms` |
//! | 28 | 8     | `phy` |
//! | 36 | 4     | `bytes` |
//! | 40 | 4     | `topic_hash` |
//! | 44 | 4     | CRC-32 of the bytes before it; 0 if a broker without this check, such as Apache's, wrote the unit |
//! | 48 | 4     | zero |
//!
//! A position is the file's start offset, which is also its name, plus the offset within the file. A unit never spans
//! two files: when there is no space for both a unit and a blank, the file ends with a blank (i32 bytes left, i64 0,
//! i32 0xCBD43194). Zeros follow the last unit.
use crate::StoreError;
use crate::io::turn::AsyncLock;
use crate::io::{Access, File, Io, Open, is_unreadable, write_all};
use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::types::PhyOffset;

pub(crate) const UNIT_BYTES: usize = 52;
const CRC_AT: usize = 44;
const BLANK_BYTES: usize = 16;
const BLANK_MAGIC: u32 = 0xCBD4_3194;
/// Flag in `Unit::magic` that is set on every unit.
pub const PLAIN: i32 = 1;
/// Flag in `Unit::magic`: the delivery time is beyond the roll window, so the message is enqueued again when this slot
/// is due.
pub const ROLL: i32 = 2;
/// Flag in `Unit::magic`: this unit cancels another message in the same slot.
pub const DELETE: i32 = 4;
const MAGIC_MAX: i32 = 15;
/// Maximum size of one read.
const WINDOW_BYTES: u64 = 64 * 1024;
/// Maximum size of one write.
const PIECE_BYTES: usize = 512 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    pub prev: Option<u64>,
    pub magic: i32,
    /// The enqueue time, rounded down to the wheel's precision.
    pub write_ms: i64,
    pub delay_ms: i32,
    pub phy: PhyOffset,
    pub bytes: u32,
    /// Java's `String.hashCode` of the message's real topic.
    pub topic_hash: i32,
}

impl Unit {
    /// Returns the time, in ms, of the wheel slot that this unit belongs to.
    pub fn slot_ms(&self) -> i64 {
        self.write_ms.saturating_add(self.delay_ms.into())
    }
    pub fn rolls(&self) -> bool {
        self.magic & ROLL != 0
    }
    pub fn deletes(&self) -> bool {
        self.magic & DELETE != 0
    }

    pub(crate) fn encode(&self) -> [u8; UNIT_BYTES] {
        let mut out = [0; UNIT_BYTES];
        out[..4].copy_from_slice(&(UNIT_BYTES as u32).to_be_bytes());
        out[4..12].copy_from_slice(&self.prev.map_or(-1, |at| at as i64).to_be_bytes());
        out[12..16].copy_from_slice(&self.magic.to_be_bytes());
        out[16..24].copy_from_slice(&self.write_ms.to_be_bytes());
        out[24..28].copy_from_slice(&self.delay_ms.to_be_bytes());
        out[28..36].copy_from_slice(&self.phy.0.to_be_bytes());
        out[36..40].copy_from_slice(&self.bytes.to_be_bytes());
        out[40..44].copy_from_slice(&self.topic_hash.to_be_bytes());
        out
    }

    /// Decodes the unit at the start of `bytes`, or returns `None` if there is no valid unit.
    pub fn decode(bytes: &[u8]) -> Option<Unit> {
        let bytes: &[u8; UNIT_BYTES] = bytes.first_chunk()?;
        let i32_at = |at: usize| i32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
        let i64_at = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let unit = Unit {
            prev: u64::try_from(i64_at(4)).ok(),
            magic: i32_at(12),
            write_ms: i64_at(16),
            delay_ms: i32_at(24),
            phy: PhyOffset(u64::try_from(i64_at(28)).ok()?),
            bytes: u32::try_from(i32_at(36)).ok()?,
            topic_hash: i32_at(40),
        };
        let is_intact = i32_at(CRC_AT) == 0 || i32_at(CRC_AT) as u32 == crc32fast::hash(&bytes[..CRC_AT]);
        (is_intact && unit.bytes > 0 && i32_at(0) == UNIT_BYTES as i32 && (0..=MAGIC_MAX).contains(&unit.magic))
            .then_some(unit)
    }
}

/// A cached range of one timer log file, so that following a wheel slot's linked units does not need a read per unit.
pub struct Window<F: File> {
    from: u64,
    bytes: Option<F::Buf>,
}

impl<F: File> Default for Window<F> {
    fn default() -> Self {
        Window { from: 0, bytes: None }
    }
}

impl<F: File> Window<F> {
    fn get(&self, at: u64) -> Option<&[u8]> {
        let bytes = self.bytes.as_ref()?.as_ref();
        let at = usize::try_from(at.checked_sub(self.from)?).ok()?;
        bytes.get(at..at + UNIT_BYTES)
    }
}

pub struct TimerLog<I: Io> {
    io: I,
    dir: PathBuf,
    file_bytes: u64,
    /// Start position of the oldest file, or [`TimerLog::end`] if there are no files.
    first: Cell<u64>,
    /// The position just after the last unit. The next unit goes here unless the file is full.
    end: Cell<u64>,
    /// Appended but unwritten data, as `(position, bytes)` pairs that each lie within one file.
    unwritten: RefCell<Vec<(u64, Vec<u8>)>>,
    /// Start positions of the files written since their last sync.
    unsynced: RefCell<Vec<u64>>,
    has_sync_failed: Cell<bool>,
    /// The units before this position are in the files.
    written: Cell<u64>,
    is_damaged: Cell<bool>,
    lock: AsyncLock,
}

fn failed(op: &'static str, path: &Path, source: std::io::Error) -> StoreError {
    StoreError::File { op, path: path.to_owned(), source }
}

impl<I: Io> TimerLog<I> {
    /// Opens the timer log in `dir`, whose files have size `file_bytes`. The log's end is unknown until
    /// [`TimerLog::recover`] has run.
    pub(crate) async fn open(io: I, dir: PathBuf, file_bytes: u64) -> Result<Self, StoreError> {
        let file_bytes = file_bytes.max((UNIT_BYTES + BLANK_BYTES) as u64);
        let names = match io.list(&dir).await {
            Ok(names) => names,
            Err(e) if e.kind() == ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(failed("list", &dir, e)),
        };
        let starts: Vec<u64> = names.iter().filter_map(|name| start_of(name)).collect();
        if !starts.is_empty() {
            // A killed process may have created the newest file without syncing the directory.
            io.sync_dir(&dir).await.map_err(|e| failed("sync", &dir, e))?;
        }
        if let Some(odd) = starts.iter().find(|start| !start.is_multiple_of(file_bytes)) {
            let what = format!("file name is not a multiple of mappedFileSizeTimerLog = {file_bytes}");
            return Err(StoreError::Refused { path: dir.join(format!("{odd:020}")), what });
        }
        let first = starts.iter().min().copied().unwrap_or(0);
        Ok(TimerLog {
            io,
            dir,
            file_bytes,
            first: Cell::new(first),
            end: Cell::new(first),
            unwritten: RefCell::default(),
            unsynced: RefCell::default(),
            has_sync_failed: Cell::new(false),
            written: Cell::new(first),
            is_damaged: Cell::new(false),
            lock: AsyncLock::default(),
        })
    }

    pub fn first(&self) -> u64 {
        self.first.get()
    }
    pub fn end(&self) -> u64 {
        self.end.get()
    }
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }
    /// Whether a written unit was found damaged or missing. The timers must then be enqueued again.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.get()
    }

    /// Decodes the unit at `at`. Fails if there is none, although it was written and has not expired.
    fn unit_in(&self, window: &Window<I::File>, at: u64, written: u64) -> Result<Option<Unit>, StoreError> {
        let unit = window.get(at).and_then(Unit::decode);
        if unit.is_none() && (self.first.get()..written).contains(&at) {
            self.is_damaged.set(true);
            return Err(StoreError::Refused { path: self.path(self.start(at)), what: format!("unit {at} is damaged") });
        }
        Ok(unit)
    }

    fn path(&self, start: u64) -> PathBuf {
        self.dir.join(format!("{start:020}"))
    }
    fn start(&self, at: u64) -> u64 {
        at - at % self.file_bytes
    }
    /// Returns the position just after the last unit that fits in the file at `start`.
    fn units_end(&self, start: u64) -> u64 {
        start + (self.file_bytes - BLANK_BYTES as u64) / UNIT_BYTES as u64 * UNIT_BYTES as u64
    }

    /// Buffers a unit for the next [`TimerLog::write`], and returns its position.
    pub fn append(&self, unit: &Unit) -> u64 {
        let mut at = self.end.get();
        let mut unwritten = self.unwritten.borrow_mut();
        let start = self.start(at);
        if at == self.units_end(start) {
            let mut blank = [0; BLANK_BYTES];
            let left = (start + self.file_bytes - at) as u32;
            blank[..4].copy_from_slice(&left.to_be_bytes());
            blank[12..].copy_from_slice(&BLANK_MAGIC.to_be_bytes());
            push(&mut unwritten, at, &blank);
            at = start + self.file_bytes;
            unwritten.push((at, Vec::new()));
        }
        let mut bytes = unit.encode();
        let crc = crc32fast::hash(&bytes[..CRC_AT]);
        bytes[CRC_AT..][..4].copy_from_slice(&crc.to_be_bytes());
        push(&mut unwritten, at, &bytes);
        self.end.set(at + UNIT_BYTES as u64);
        at
    }

    /// Writes the buffered units, without syncing. After a failure, the next call retries them.
    pub async fn write(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        loop {
            let next = {
                let mut unwritten = self.unwritten.borrow_mut();
                if unwritten.is_empty() { None } else { Some(unwritten.remove(0)) }
            };
            let Some((at, bytes)) = next else { return Ok(()) };
            if let Err(e) = self.write_stretch(at, &bytes).await {
                self.unwritten.borrow_mut().insert(0, (at, bytes));
                return Err(e);
            }
            self.written.set(at + bytes.len() as u64);
        }
    }

    async fn write_stretch(&self, at: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let start = self.start(at);
        let path = self.path(start);
        let file = self.open_file(&path, Access::Create).await?;
        if file.len().await.map_err(|e| failed("stat", &path, e))? < self.file_bytes {
            file.set_len(self.file_bytes).await.map_err(|e| failed("lengthen", &path, e))?;
            for dir in self.dir.ancestors().take(2) {
                self.io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
            }
        }
        for (i, piece) in bytes.chunks(PIECE_BYTES).enumerate() {
            let mut buf = file.buffer(piece.len());
            buf.as_mut().copy_from_slice(piece);
            let to = at - start + (i * PIECE_BYTES) as u64;
            write_all(&file, to, buf).await.0.map_err(|e| failed("write", &path, e))?;
        }
        self.mark_unsynced(start);
        Ok(())
    }

    fn mark_unsynced(&self, start: u64) {
        let mut unsynced = self.unsynced.borrow_mut();
        if !unsynced.contains(&start) {
            unsynced.push(start);
        }
    }

    async fn open_file(&self, path: &Path, access: Access) -> Result<I::File, StoreError> {
        if access == Access::Create {
            self.io.create_dir(&self.dir).await.map_err(|e| failed("create", &self.dir, e))?;
        }
        self.io.open(path, Open { access, direct: false }).await.map_err(|e| failed("open", path, e))
    }

    /// Syncs all units written before the call. After a failed sync, every later call fails too: the kernel may have
    /// discarded the unsynced pages, and would report success for them the next time.
    pub async fn sync(&self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        loop {
            let Some(start) = self.unsynced.borrow().first().copied() else { return Ok(()) };
            let path = self.path(start);
            if self.has_sync_failed.get() {
                return Err(failed("sync", &path, std::io::Error::other("an earlier sync failed; restart the broker")));
            }
            let opened = self.open_file(&path, Access::Write).await;
            if matches!(&opened, Err(StoreError::File { source, .. }) if source.kind() == ErrorKind::NotFound) {
                self.is_damaged.set(true);
            }
            opened?
                .sync()
                .await
                .inspect_err(|_| self.has_sync_failed.set(true))
                .map_err(|e| failed("sync", &path, e))?;
            self.unsynced.borrow_mut().retain(|other| *other != start);
        }
    }

    /// Reads the unit at position `at`. Returns `None` if it has expired or is not written yet.
    pub async fn unit(&self, at: u64, window: &mut Window<I::File>) -> Result<Option<Unit>, StoreError> {
        if at < self.first.get() || at >= self.end.get() {
            return Ok(None);
        }
        self.read_unit(at, window).await
    }

    /// Like [`unit`](Self::unit), but may be called before [`recover`](Self::recover).
    pub(super) async fn read_unit(&self, at: u64, window: &mut Window<I::File>) -> Result<Option<Unit>, StoreError> {
        let written = self.written.get();
        if window.get(at).and_then(Unit::decode).is_none() {
            // The caller follows `prev` links backwards through the timer log, so cache the range that ends at this
            // unit.
            let start = self.start(at);
            let to = at + UNIT_BYTES as u64;
            let from = to.saturating_sub(WINDOW_BYTES).max(start);
            self.fill(window, from, to).await?;
        }
        self.unit_in(window, at, written)
    }

    /// Reads up to `WINDOW_BYTES` of units, starting at timer log position `from`. Returns them with their positions,
    /// and the position to continue from.
    pub async fn units_from(&self, from: u64) -> Result<(Vec<(u64, Unit)>, u64), StoreError> {
        let from = from.max(self.first.get());
        let start = self.start(from);
        let stop = self.units_end(start).min(self.end.get());
        if from >= stop {
            return Ok((Vec::new(), start + self.file_bytes));
        }
        let to = stop.min(from + WINDOW_BYTES / UNIT_BYTES as u64 * UNIT_BYTES as u64);
        let mut window = Window::default();
        let written = self.written.get();
        let mut units = Vec::new();
        self.fill(&mut window, from, to).await?;
        for at in (from..to).step_by(UNIT_BYTES) {
            units.extend(self.unit_in(&window, at, written)?.map(|unit| (at, unit)));
        }
        Ok((units, to))
    }

    /// Reads `from..to`, which lies within one file, into `window`. The window is left empty if the file is missing.
    async fn fill(&self, window: &mut Window<I::File>, from: u64, to: u64) -> Result<(), StoreError> {
        let start = self.start(from);
        let path = self.path(start);
        *window = Window::default();
        let file = match self.io.open(&path, Open { access: Access::Read, direct: false }).await {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(failed("open", &path, e)),
        };
        let read = file.read_at(from - start, (to - from) as usize).await;
        self.is_damaged.set(self.is_damaged.get() || read.as_ref().is_err_and(is_unreadable));
        let bytes = read.map_err(|e| failed("read", &path, e))?;
        *window = Window { from, bytes: Some(bytes) };
        Ok(())
    }

    /// Finds the log's end by scanning from the start of the file containing `from`. The log ends at the first invalid
    /// unit or the first that `keep` rejects, and everything from there on is cleared. Must run before the first
    /// append.
    pub(crate) async fn recover(&self, from: u64, keep: impl FnMut(u64, &Unit) -> bool) -> Result<(), StoreError> {
        self.recover_from(self.start(from).max(self.first.get()), keep).await
    }

    /// Like [`recover`](Self::recover), but starts exactly at `at`, which must be a unit boundary.
    pub(crate) async fn recover_from(
        &self,
        mut at: u64,
        mut keep: impl FnMut(u64, &Unit) -> bool,
    ) -> Result<(), StoreError> {
        let mut start = self.start(at);
        let mut end = at;
        'files: loop {
            let stop = self.units_end(start);
            while at < stop {
                let mut window = Window::<I::File>::default();
                let to = stop.min(at + WINDOW_BYTES / UNIT_BYTES as u64 * UNIT_BYTES as u64);
                self.fill(&mut window, at, to).await?;
                while at < to {
                    match window.get(at).and_then(Unit::decode) {
                        Some(unit) if keep(at, &unit) => at += UNIT_BYTES as u64,
                        _ => break 'files,
                    }
                    end = at;
                    // A killed process may have left this file unsynced, so include it in the next sync.
                    self.mark_unsynced(start);
                }
            }
            start += self.file_bytes;
            at = start;
        }
        self.end.set(end);
        self.written.set(end);
        self.cut().await
    }

    /// Returns the position and contents of the unit preceding `at`, or `None` if `at` is not a unit boundary or no
    /// valid unit precedes it. May be called before [`recover`](Self::recover).
    pub(crate) async fn found_before(&self, at: u64) -> Result<Option<(u64, Unit)>, StoreError> {
        let aligned = (at - self.start(at)).is_multiple_of(UNIT_BYTES as u64);
        if !aligned || at > self.units_end(self.start(at)) {
            return Ok(None);
        }
        let Some(before) = self.before(at) else { return Ok(None) };
        let mut window = Window::default();
        self.fill(&mut window, before, before + UNIT_BYTES as u64).await?;
        Ok(window.get(before).and_then(Unit::decode).map(|unit| (before, unit)))
    }

    /// Zeroes the rest of the file containing the log's end, and deletes all later files.
    async fn cut(&self) -> Result<(), StoreError> {
        let end = self.end.get();
        let start = self.start(end);
        let names = match self.io.list(&self.dir).await {
            Ok(names) => names,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(failed("list", &self.dir, e)),
        };
        for name in names {
            let path = self.dir.join(&name);
            match start_of(&name) {
                Some(other) if other > start => {
                    self.io.remove(&path).await.map_err(|e| failed("remove", &path, e))?;
                }
                Some(other) if other == start => {
                    let file = self.open_file(&path, Access::Write).await?;
                    let len = file.len().await.map_err(|e| failed("stat", &path, e))?;
                    if len > end - start {
                        file.punch_hole(end - start, len).await.map_err(|e| failed("clear", &path, e))?;
                        file.sync().await.map_err(|e| failed("sync", &path, e))?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the position of the unit preceding `at`, which may be in the previous file.
    pub fn before(&self, at: u64) -> Option<u64> {
        let start = self.start(at);
        let before = if at == start { self.units_end(start.checked_sub(self.file_bytes)?) } else { at };
        before.checked_sub(UNIT_BYTES as u64).filter(|at| *at >= self.first.get())
    }

    /// Deletes the oldest files whose units all point below commit log offset `min`. The newest file is always kept.
    pub async fn retire(&self, min: PhyOffset) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        loop {
            let first = self.first.get();
            if first + self.file_bytes > self.start(self.end.get()) {
                return Ok(());
            }
            // A last unit that is not written yet would read as missing, and the file would count as expired.
            if self.unwritten.borrow().first().is_some_and(|(at, _)| *at < first + self.file_bytes) {
                return Ok(());
            }
            let last = self.units_end(first) - UNIT_BYTES as u64;
            let unit = self.unit(last, &mut Window::default()).await?;
            if unit.is_some_and(|unit| unit.phy >= min) {
                return Ok(());
            }
            let path = self.path(first);
            // Raise the start first, so that no read takes the missing file for damage.
            self.first.set(first + self.file_bytes);
            if let Some(e) = self.io.remove(&path).await.err().filter(|e| e.kind() != ErrorKind::NotFound) {
                self.first.set(first);
                return Err(failed("remove", &path, e));
            }
            self.unsynced.borrow_mut().retain(|start| *start != first);
        }
    }
}

fn start_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    (name.len() == 20 && name.bytes().all(|b| b.is_ascii_digit())).then(|| name.parse().ok())?
}

fn push(unwritten: &mut Vec<(u64, Vec<u8>)>, at: u64, bytes: &[u8]) {
    match unwritten.last_mut() {
        Some((from, stretch)) if *from + stretch.len() as u64 == at => stretch.extend_from_slice(bytes),
        _ => unwritten.push((at, bytes.to_vec())),
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};

    /// Four units written by Apache RocketMQ 5.5.0: the first of a chain, one with a predecessor, a roll and a
    /// deletion.
    const GOLDEN: [&str; 4] = [
        "00000034ffffffffffffffff00000001000001a22c943868000003e800000000000000f70000015b000000540000000000000000",
        "00000034000000000000003400000001000001a22c943868000007d000000000000003b100000175000000540000000000000000",
        "00000034ffffffffffffffff00000003000001a22c9438680a4cb8000000000000000edb00000165000000540000000000000000",
        "00000034000000000000013800000005000001a22c9438680036ee8000000000000012dd00000195000000540000000000000000",
    ];

    fn bytes_of(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    fn unit(phy: u64, prev: Option<u64>) -> Unit {
        Unit { prev, magic: PLAIN, write_ms: 1000, delay_ms: 5000, phy: PhyOffset(phy), bytes: 100, topic_hash: 84 }
    }

    fn log(io: &SimIo, file_bytes: u64) -> TimerLog<SimIo> {
        block_on(TimerLog::open(io.clone(), "/s/timerlog".into(), file_bytes)).unwrap()
    }

    fn disk(seed: u64) -> SimIo {
        let io = SimIo::new(seed, Faults::none());
        io.plant_dir(Path::new("/s"));
        io
    }

    #[test]
    fn units_are_apaches() {
        let units: Vec<Unit> = GOLDEN.iter().map(|hex| Unit::decode(&bytes_of(hex)).unwrap()).collect();
        for (unit, hex) in units.iter().zip(GOLDEN) {
            assert_eq!(unit.encode().as_slice(), bytes_of(hex));
        }
        let first = Unit {
            prev: None,
            magic: PLAIN,
            write_ms: 1_796_044_241_000,
            delay_ms: 1000,
            phy: PhyOffset(0xF7),
            bytes: 0x15B,
            topic_hash: 84,
        };
        assert_eq!((units[0], units[0].slot_ms()), (first, 1_796_044_242_000));
        assert_eq!(units[1].prev, Some(52));
        assert!(units[2].rolls() && !units[2].deletes() && units[3].deletes() && !units[3].rolls());
        assert_eq!(units[2].delay_ms, 172_800_000, "two days, the window");
        for odd in [&[][..], &[0; 52], &[0xFF; 52], &bytes_of(GOLDEN[0])[..51]] {
            assert_eq!(Unit::decode(odd), None);
        }
    }

    #[test]
    fn a_synced_file_survives_a_power_failure_even_after_an_earlier_kill() {
        let io = disk(1);
        let made = log(&io, 520);
        made.append(&unit(1, None));
        block_on(made.write()).unwrap();
        block_on(made.sync()).unwrap();
        let synced = |io: &SimIo| {
            for choice in 0..8 {
                let left = io.after_crash_of(choice).contents(Path::new("/s/timerlog/00000000000000000000"));
                assert!(left.is_some(), "power cut {choice}");
            }
        };
        synced(&io);
        // The process is killed before it syncs the directory, so the next process finds a full-size file that is not
        // durable.
        let io = disk(1);
        io.plant_dir(Path::new("/s/timerlog"));
        let unnamed = io.after_kill();
        let file = block_on(
            unnamed.open(Path::new("/s/timerlog/00000000000000000000"), Open { access: Access::Create, direct: false }),
        );
        block_on(file.unwrap().set_len(520)).unwrap();
        let again = log(&unnamed.after_kill(), 520);
        again.append(&unit(1, None));
        block_on(again.write()).unwrap();
        block_on(again.sync()).unwrap();
        synced(&again.io);
    }

    #[test]
    fn a_file_ends_with_a_blank_and_the_next_one_begins() {
        let io = disk(1);
        let small = log(&io, 3 * 52 + 16 + 7);
        let positions: Vec<u64> = (0..7).map(|n| small.append(&unit(n, None))).collect();
        assert_eq!(positions, [0, 52, 104, 179, 231, 283, 358]);
        block_on(small.write()).unwrap();
        block_on(small.sync()).unwrap();
        let first = io.contents(Path::new("/s/timerlog/00000000000000000000")).unwrap();
        assert_eq!(first.len(), 179);
        assert_eq!(first[156..172], [0, 0, 0, 23, 0, 0, 0, 0, 0, 0, 0, 0, 0xCB, 0xD4, 0x31, 0x94]);
        let again = log(&io.after_crash(), 179);
        let mut seen = Vec::new();
        let keep = |at, unit: &Unit| {
            seen.push((at, unit.phy.0));
            true
        };
        block_on(again.recover(0, keep)).unwrap();
        assert_eq!(seen, positions.iter().copied().zip(0..).collect::<Vec<_>>());
        assert_eq!(again.end(), 410);
        assert_eq!((again.before(179), again.before(231), again.before(0)), (Some(104), Some(179), None));
        for (n, at) in positions.iter().enumerate() {
            let found = block_on(again.unit(*at, &mut Window::default())).unwrap().unwrap();
            assert_eq!(found.phy.0, n as u64);
        }
        // As in the Apache broker, the last 52-byte unit of a 100 MiB file has index 2,016,491 and position
        // 104,857,532.
        let full = log(&disk(1), 104_857_600);
        assert_eq!(full.units_end(0) - 52, 104_857_532);
    }

    #[test]
    fn recovery_ends_at_the_first_rejected_unit_and_clears_the_rest() {
        let io = disk(2);
        let small = log(&io, 179);
        for n in 0..5 {
            small.append(&unit(n * 100, None));
        }
        block_on(small.write()).unwrap();
        let cut = log(&io, 179);
        block_on(cut.recover(0, |_, unit| unit.phy.0 < 150)).unwrap();
        assert_eq!(cut.end(), 104);
        assert!(io.contents(Path::new("/s/timerlog/00000000000000000179")).is_none());
        let first = io.contents(Path::new("/s/timerlog/00000000000000000000")).unwrap();
        assert!(first[104..].iter().all(|b| *b == 0), "a stale unit after the end would be read as a new one");
        assert_eq!(cut.append(&unit(7, None)), 104);
        block_on(cut.write()).unwrap();
        let last = log(&io, 179);
        block_on(last.recover(500, |_, _| true)).unwrap();
        assert_eq!(last.end(), 500 - 500 % 179, "a scan from past the end finds no unit, and truncates there");
    }

    #[test]
    fn a_file_whose_last_unit_is_unwritten_is_not_deleted() {
        let small = log(&disk(3), 179);
        small.append(&unit(0, None));
        block_on(small.write()).unwrap();
        for n in 1..4 {
            small.append(&unit(n * 100, None));
        }
        block_on(small.retire(PhyOffset(0))).unwrap();
        assert_eq!(block_on(small.unit(0, &mut Window::default())).unwrap(), Some(unit(0, None)));
    }

    #[test]
    fn expired_files_are_deleted_except_the_newest() {
        let io = disk(3);
        let small = log(&io, 179);
        for n in 0..9 {
            small.append(&unit(n * 100, None));
        }
        block_on(small.write()).unwrap();
        block_on(small.retire(PhyOffset(200))).unwrap();
        assert_eq!(small.first(), 0, "the last unit of the first file leads to 200");
        block_on(small.retire(PhyOffset(201))).unwrap();
        assert_eq!(small.first(), 179);
        block_on(small.sync()).expect("a deleted file needs no sync");
        block_on(small.retire(PhyOffset(10_000))).unwrap();
        assert_eq!(small.first(), 358);
        assert_eq!(block_on(small.unit(0, &mut Window::default())).unwrap(), None);
        assert_eq!(log(&io, 179).first(), 358);
    }
}
