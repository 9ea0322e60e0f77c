//! Splits a snapshot into `SNAPSHOT` requests, and joins them again. A snapshot can exceed a frame, and openraft takes
//! it only whole.
use super::machine::{Applied, Snapshot, StoredMembership};
use super::{LogId, Vote};
use openraft::SnapshotMeta;
use serde::{Deserialize, Serialize};

/// JSON takes up to four bytes for each.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// The body of a `SNAPSHOT` request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub vote: Vote,
    meta: ChunkMeta,
    offset: usize,
    data: Vec<u8>,
    done: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ChunkMeta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    /// Keeps the chunks of different snapshots apart.
    snapshot_id: String,
}

/// Why a chunk is refused. The leader then starts again with the first.
#[derive(Debug, Serialize)]
pub(super) enum Refusal {
    SnapshotMismatch { expect: Position, got: Position },
    Unreadable(String),
}

#[derive(Debug, Serialize)]
pub(super) struct Position {
    id: String,
    offset: usize,
}

/// Returns the chunks that a leader with `vote` sends, in order.
pub(super) fn split(vote: Vote, snapshot: Snapshot, chunk_bytes: usize) -> Vec<Chunk> {
    let bytes = serde_json::to_vec(&snapshot.snapshot).expect("serializable as JSON");
    let SnapshotMeta { last_log_id, last_membership } = snapshot.meta;
    // The snapshots of one entry can differ in their notes, so the id depends on the bytes.
    let snapshot_id = format!("{}-{:08x}", last_log_id.map_or(0, |id| id.index), crc32fast::hash(&bytes));
    let meta = ChunkMeta { last_log_id, last_membership, snapshot_id };
    let chunk = |(number, data): (usize, &[u8])| {
        let offset = number * chunk_bytes;
        Chunk { vote, meta: meta.clone(), offset, data: data.to_vec(), done: offset + data.len() == bytes.len() }
    };
    bytes.chunks(chunk_bytes).enumerate().map(chunk).collect()
}

/// The received part of a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    id: String,
    bytes: Vec<u8>,
}

impl Partial {
    /// Adds a chunk, which may repeat an earlier one. Returns the snapshot once it is whole.
    pub(super) fn add(&mut self, chunk: Chunk) -> Result<Option<Snapshot>, Refusal> {
        let ChunkMeta { last_log_id, last_membership, snapshot_id: id } = chunk.meta;
        if chunk.offset > 0 && (id != self.id || chunk.offset > self.bytes.len()) {
            let expect = Position { id: id.clone(), offset: 0 };
            return Err(Refusal::SnapshotMismatch { expect, got: Position { id, offset: chunk.offset } });
        }
        self.id = id;
        self.bytes.truncate(chunk.offset);
        self.bytes.extend(chunk.data);
        if !chunk.done {
            return Ok(None);
        }
        let whole = std::mem::take(self).bytes;
        let applied: Applied = serde_json::from_slice(&whole).map_err(|why| Refusal::Unreadable(why.to_string()))?;
        Ok(Some(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: applied }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state that `chunks` sends. Its JSON has three chunks.
    fn applied(retired: u64) -> Applied {
        let mut applied = Applied::default();
        applied.retired.insert(retired);
        applied
    }

    fn chunks(retired: u64) -> Vec<Chunk> {
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: applied(retired) };
        let chunk_bytes = serde_json::to_vec(&snapshot.snapshot).unwrap().len().div_ceil(3);
        split(Vote::new_committed(1, 0), snapshot, chunk_bytes)
    }

    /// Adds the chunks with these numbers, each of the snapshot of `applied(retired)`. Returns the last result.
    fn add_all(sent: &[(u64, usize)]) -> Result<Option<Applied>, Refusal> {
        let mut partial = Partial::default();
        let mut result = Ok(None);
        for (retired, number) in sent {
            result = partial.add(chunks(*retired).remove(*number));
        }
        Ok(result?.map(|whole| whole.snapshot))
    }

    #[test]
    fn a_snapshot_arrives_whole_after_repeats_and_an_abandoned_transfer() {
        assert_eq!(add_all(&[(7, 0), (7, 1)]).unwrap(), None);
        for sent in [
            &[(7, 0), (7, 1), (7, 2)][..],
            &[(7, 0), (7, 0), (7, 1), (7, 1), (7, 2)],
            &[(8, 0), (8, 1), (7, 0), (7, 1), (7, 2)],
        ] {
            assert_eq!(add_all(sent).unwrap(), Some(applied(7)), "{sent:?}");
        }
    }

    #[test]
    fn a_chunk_after_a_gap_or_of_another_snapshot_is_refused() {
        for sent in [&[(7, 1)][..], &[(7, 0), (7, 2)], &[(8, 0), (7, 1)]] {
            assert!(matches!(add_all(sent), Err(Refusal::SnapshotMismatch { .. })), "{sent:?}");
        }
    }
}
