//! The checkpoint, which records how far the derived files are synced, and the marker that distinguishes a clean
//! shutdown from a crash.
//!
//! | at | bytes | field of [`Checkpoint`] |
//! | 0  | 8     | `physic_ms`      |
//! | 8  | 8     | `logics_ms`      |
//! | 16 | 8     | `index_ms`       |
//! | 24 | 8     | `master_flushed` |
//! | 32 | 8     | `confirm_phy`    |
//! | 40 | 8     | `logics_phy`     |
//! | 48 | 8     | `lowered_from`; UringMQ only, the Apache broker neither reads nor changes it |
//! | 56 | 452   | zero             |
//! | 508 | 4    | CRC-32 of the fields; UringMQ only |
//! | 512 | 3584 | zero             |
//!
//! All non-zero bytes lie in one sector, so writing the checkpoint is atomic.
use crate::io::{Access, File, Io, Open, is_unreadable, write_all};
use crate::{StoreError, file_failed as failed};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

const FILE_BYTES: usize = 4096;
const FIELDS: usize = 7;
const CRC_AT: Range<usize> = 508..512;
/// No log offset and no time in ms reaches this value.
const FIELD_LIMIT: i64 = 1 << 56;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Store time of the last record of the log that was synced.
    pub physic_ms: i64,
    /// Store time up to which all queues (and the index) are synced.
    pub logics_ms: i64,
    /// Store time of the newest synced key index item. It must be saved before an index file header with that end time,
    /// because the Apache broker deletes index files newer than this.
    pub index_ms: i64,
    pub master_flushed: u64,
    pub confirm_phy: u64,
    /// Commit log offset of the last record up to which all consume queue entries are synced, or 0 if there is none.
    pub logics_phy: PhyOffset,
    /// The value of `logics_phy` before an unfinished recovery moved it back, or 0. The log is still known to be synced
    /// up to this record. That recovery also sets `logics_ms` to 0, so this field is stale and ignored once `logics_ms`
    /// is non-zero.
    pub lowered_from: PhyOffset,
}

impl Checkpoint {
    fn encode(&self, out: &mut [u8]) {
        let fields: [i64; FIELDS] = [
            self.physic_ms,
            self.logics_ms,
            self.index_ms,
            self.master_flushed as i64,
            self.confirm_phy as i64,
            self.logics_phy.0 as i64,
            if self.logics_ms == 0 { self.lowered_from.0 as i64 } else { 0 },
        ];
        for (place, field) in out.as_chunks_mut::<8>().0.iter_mut().zip(fields) {
            *place = field.to_be_bytes();
        }
        let crc = crc32fast::hash(&out[..FIELDS * 8]);
        out[CRC_AT].copy_from_slice(&crc.to_be_bytes());
    }
    /// Decodes the checkpoint file, padding short input with zeros. Negative values, which no broker writes, become 0.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut fields = [0i64; FIELDS];
        for (field, place) in fields.iter_mut().zip(bytes.chunks(8)) {
            let mut padded = [0; 8];
            padded[..place.len()].copy_from_slice(place);
            *field = i64::from_be_bytes(padded).max(0);
        }
        let [physic_ms, logics_ms, index_ms, master_flushed, confirm_phy, logics_phy, lowered_from] = fields;
        Checkpoint {
            physic_ms,
            logics_ms,
            index_ms,
            master_flushed: master_flushed as u64,
            confirm_phy: confirm_phy as u64,
            logics_phy: PhyOffset(logics_phy as u64),
            lowered_from: PhyOffset(if logics_ms == 0 { lowered_from as u64 } else { 0 }),
        }
    }
}

/// Reads `<root>/checkpoint`. A missing, empty or short file reads as if padded with zeros, and one that no broker can
/// have written as all zeros. A read error is returned rather than ignored, because a running store writes back the
/// values that it read.
pub async fn read<I: Io>(io: &I, root: &Path) -> Result<Checkpoint, StoreError> {
    let path = store_files::CHECKPOINT.path(root);
    let file = match io.open(&path, Open { access: Access::Read, direct: false }).await {
        Ok(file) => file,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Checkpoint::default()),
        Err(e) => return Err(failed("open", &path, e)),
    };
    let bytes = file.read_at(0, CRC_AT.end).await.map_err(|e| failed("read", &path, e))?;
    let bytes = bytes.as_ref();
    if let Some(checked) = checked_by_crc(bytes) {
        return Ok(checked);
    }
    if is_garbage(bytes) {
        tracing::error!(path = %path.display(), "the checkpoint is damaged; recovery will scan more of the log");
        return Ok(Checkpoint::default());
    }
    Ok(Checkpoint::decode(bytes))
}

/// Whether no broker can have written these bytes. Recovery would skip unsynced records if it believed them.
fn is_garbage(bytes: &[u8]) -> bool {
    let mut fields = bytes.as_chunks().0.iter().take(FIELDS).map(|field| i64::from_be_bytes(*field));
    fields.any(|field| field >= FIELD_LIMIT) || bytes.iter().take(CRC_AT.start).skip(FIELDS * 8).any(|byte| *byte != 0)
}

/// Returns the fields if they fit their CRC, or differ from it by one bit, which is corrected. Other mismatches prove
/// nothing, because Apache's broker changes the fields but not the CRC. Zeroed fields only make recovery scan more.
fn checked_by_crc(bytes: &[u8]) -> Option<Checkpoint> {
    let crc = bytes.get(CRC_AT)?;
    let fields = bytes.first_chunk::<{ FIELDS * 8 }>()?;
    let fits = |fields: &[u8]| crc32fast::hash(fields).to_be_bytes() == crc;
    if fits(fields) {
        return Some(Checkpoint::decode(fields));
    }
    let flipped = |bit: usize| {
        let mut fields = *fields;
        fields[bit / 8] ^= 1 << (bit % 8);
        fields
    };
    let corrected = (0..fields.len() * 8).map(flipped).find(|fields| fits(fields))?;
    tracing::warn!("corrected a flipped bit in the checkpoint");
    Some(Checkpoint::decode(&corrected))
}

/// Like `read`, but returns an all-zero checkpoint on a media error. Recovery then scans more of the log.
pub async fn read_or_nothing<I: Io>(io: &I, root: &Path) -> Result<Checkpoint, StoreError> {
    match read(io, root).await {
        Err(StoreError::File { path, source, .. }) if is_unreadable(&source) => {
            tracing::error!(path = %path.display(), error = %source, "failed to read the checkpoint; recovery will scan more of the log");
            Ok(Checkpoint::default())
        }
        read => read,
    }
}

/// Overwrites the 4096-byte checkpoint file and syncs it. The update is atomic, because all fields lie in one sector.
pub async fn write<I: Io>(io: &I, root: &Path, checkpoint: &Checkpoint) -> Result<(), StoreError> {
    let path = store_files::CHECKPOINT.path(root);
    let mut text = [0; FILE_BYTES];
    checkpoint.encode(&mut text);
    write_in_place(io, root, &path, &text).await
}

/// Durably creates the `abort` file, which must exist before the first append. On a full disk it may stay empty, since
/// only its existence matters.
pub async fn mark_running<I: Io>(io: &I, root: &Path) -> Result<(), StoreError> {
    // Apache's broker knows only the main copy; the second covers its loss.
    for copy in &store_files::ABORT.copies(root)[1..] {
        match io.open(copy, Open { access: Access::Create, direct: false }).await.map_err(|e| failed("open", copy, e)) {
            Err(e) if !e.is_no_space() => return Err(e),
            _ => {}
        }
    }
    let path = store_files::ABORT.path(root);
    match write_in_place(io, root, &path, std::process::id().to_string().as_bytes()).await {
        Err(e) if e.is_no_space() && exists(io, &path).await? => {
            io.sync_dir(root).await.map_err(|e| failed("sync", root, e))
        }
        marked => marked,
    }
}

/// Whether the store was not stopped cleanly (or is running).
pub async fn is_marked_running<I: Io>(io: &I, root: &Path) -> Result<bool, StoreError> {
    for copy in store_files::ABORT.copies(root) {
        if exists(io, &copy).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn exists<I: Io>(io: &I, path: &Path) -> Result<bool, StoreError> {
    match io.metadata(path).await {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(false),
        Err(e) => Err(failed("stat", path, e)),
    }
}

/// Deletes the `abort` file, as the last step of a clean shutdown.
pub async fn mark_clean<I: Io>(io: &I, root: &Path) -> Result<(), StoreError> {
    for path in store_files::ABORT.copies(root).into_iter().rev() {
        match io.remove(&path).await {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(failed("remove", &path, e)),
            _ => {}
        }
    }
    io.sync_dir(root).await.map_err(|e| failed("sync", root, e))
}

/// Overwrites the start of a file with `text` and syncs it. If the file was new or empty, also syncs its parent
/// directory `dir`.
pub(crate) async fn write_in_place<I: Io>(io: &I, dir: &Path, path: &Path, text: &[u8]) -> Result<(), StoreError> {
    let file =
        io.open(path, Open { access: Access::Create, direct: false }).await.map_err(|e| failed("open", path, e))?;
    let before = file.len().await.map_err(|e| failed("stat", path, e))?;
    let mut buf = file.buffer(text.len());
    buf.as_mut().copy_from_slice(text);
    write_all(&file, 0, buf).await.0.map_err(|e| failed("write", path, e))?;
    file.datasync().await.map_err(|e| failed("sync", path, e))?;
    if before == 0 {
        io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
    }
    Ok(())
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};

    fn disk(seed: u64, faults: Faults) -> SimIo {
        let io = SimIo::new(seed, faults);
        io.plant_dir(Path::new("/s"));
        io
    }
    const ROOT: &str = "/s";
    const SOME: Checkpoint = Checkpoint {
        physic_ms: 1,
        logics_ms: 0x0102_0304_0506,
        index_ms: 3,
        master_flushed: 4,
        confirm_phy: 5,
        logics_phy: PhyOffset(0x0A0B_0C0D),
        lowered_from: PhyOffset(0),
    };

    #[test]
    fn the_bytes_match_apaches_format() {
        let io = disk(1, Faults::none());
        block_on(write(&io, Path::new(ROOT), &SOME)).unwrap();
        let bytes = io.contents(Path::new("/s/checkpoint")).unwrap();
        assert_eq!(bytes.len(), 4096);
        let golden = [
            0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 1, 2, 3, 4, 5, 6, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0,
            0, 0, 0, 5, 0, 0, 0, 0, 0x0A, 0x0B, 0x0C, 0x0D,
        ];
        assert_eq!(bytes[..48], golden);
        assert!(bytes[48..CRC_AT.start].iter().chain(&bytes[CRC_AT.end..]).all(|b| *b == 0));
        assert_eq!(block_on(read(&io, Path::new(ROOT))).unwrap(), SOME);
        assert_eq!(block_on(read(&io.after_crash(), Path::new(ROOT))).unwrap(), SOME);
    }

    #[test]
    fn a_flipped_bit_is_corrected() {
        let io = disk(1, Faults::none());
        for at in 0..CRC_AT.end as u64 {
            block_on(write(&io, Path::new(ROOT), &SOME)).unwrap();
            assert!(io.flip_bit(Path::new("/s/checkpoint"), at, (at % 7) as u8));
            assert_eq!(block_on(read(&io, Path::new(ROOT))).unwrap(), SOME, "byte {at}");
        }
    }

    #[test]
    fn garbage_reads_as_no_checkpoint() {
        let (io, path) = (disk(1, Faults::none()), Path::new("/s/checkpoint"));
        for damaged in [0..4096, 8..16, 40..48, 44..60] {
            block_on(write(&io, Path::new(ROOT), &SOME)).unwrap();
            let mut bytes = io.contents(path).unwrap();
            bytes[damaged.clone()].fill(0x7F);
            io.plant(path, &bytes);
            assert_eq!(block_on(read(&io, Path::new(ROOT))).unwrap(), Checkpoint::default(), "{damaged:?}");
        }
    }

    #[test]
    fn only_recovery_treats_an_unreadable_checkpoint_as_empty() {
        let io = disk(1, Faults::none());
        block_on(write(&io, Path::new(ROOT), &SOME)).unwrap();
        assert!(io.make_unreadable(Path::new("/s/checkpoint"), 0, 512));
        let failed = block_on(read(&io, Path::new(ROOT)));
        assert!(matches!(failed, Err(StoreError::File { op: "read", .. })), "{failed:?}");
        assert_eq!(block_on(read_or_nothing(&io, Path::new(ROOT))).unwrap(), Checkpoint::default());
    }

    #[test]
    fn lowered_from_is_kept_until_the_queues_are_synced_again() {
        let io = disk(1, Faults::none());
        let lowered = Checkpoint { logics_ms: 0, lowered_from: PhyOffset(0x1234), ..SOME };
        block_on(write(&io, Path::new(ROOT), &lowered)).unwrap();
        assert_eq!(block_on(read(&io, Path::new(ROOT))).unwrap(), lowered);
        // Simulate an update by the Apache broker, which leaves `lowered_from` untouched.
        let mut bytes = io.contents(Path::new("/s/checkpoint")).unwrap();
        bytes[15] = 9;
        io.plant(Path::new("/s/checkpoint"), &bytes);
        let read = block_on(read(&io, Path::new(ROOT))).unwrap();
        assert_eq!(read, Checkpoint { logics_ms: 9, lowered_from: PhyOffset(0), ..SOME });
    }

    #[test]
    fn a_missing_an_empty_and_a_short_file_are_read() {
        let io = disk(1, Faults::none());
        let get = |io: &SimIo| block_on(read(io, Path::new(ROOT))).unwrap();
        assert_eq!(get(&io), Checkpoint::default());
        io.plant(Path::new("/s/checkpoint"), b"");
        assert_eq!(get(&io), Checkpoint::default());
        io.plant(Path::new("/s/checkpoint"), &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(get(&io), Checkpoint { physic_ms: 9, logics_ms: 256, ..Checkpoint::default() });
        io.plant(Path::new("/s/checkpoint"), &[0xFF; 48]);
        assert_eq!(get(&io), Checkpoint::default());
    }

    #[test]
    fn a_crash_leaves_the_old_or_the_new_one() {
        let next = Checkpoint { physic_ms: 77, logics_phy: PhyOffset(99), ..SOME };
        for crash_at in 0..2 {
            for seed in 0..20 {
                let io = disk(seed, Faults::none());
                block_on(write(&io, Path::new(ROOT), &SOME)).unwrap();
                io.set_faults(Faults::crash_at(io.operations() + crash_at));
                assert!(block_on(write(&io, Path::new(ROOT), &next)).is_err());
                let found = block_on(read(&io.after_crash(), Path::new(ROOT))).unwrap();
                assert!(found == SOME || found == next, "seed {seed}, crash at {crash_at}");
            }
        }
    }

    #[test]
    fn the_abort_file_is_created_and_removed_durably() {
        for seed in 0..20 {
            let io = disk(seed, Faults::none());
            let root = Path::new(ROOT);
            assert!(!block_on(is_marked_running(&io, root)).unwrap());
            block_on(mark_clean(&io, root)).unwrap();
            block_on(mark_running(&io, root)).unwrap();
            block_on(mark_running(&io, root)).unwrap();
            let crashed = io.after_crash();
            block_on(crashed.remove(&root.join("abort"))).unwrap();
            assert!(block_on(is_marked_running(&crashed, root)).unwrap());
            block_on(mark_clean(&io, root)).unwrap();
            assert!(!block_on(is_marked_running(&io.after_crash(), root)).unwrap());
        }
    }
}
