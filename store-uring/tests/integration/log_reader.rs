//! Tests the shards' log reader on the simulated disk: record validation, shared and partial blocks, limits and segment
//! removal.

use crate::log_files::{Random, SEGMENT_BYTES, config, join, key, record, seeds};
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use uringmq_proto::types::PhyOffset;
use uringmq_store::commit_log::Appender;
use uringmq_store::commit_log::log_reader::LogReader;
use uringmq_store::io::sim::{Faults, SimIo, block_on};
use uringmq_store::{StoreConfig, StoreError};

/// Returns a configuration in which a segment spans two and a half cache blocks.
fn large_segments() -> StoreConfig {
    StoreConfig { segment_bytes: 1280 * 1024, read_cache_bytes: 4 << 20, ..config("/store") }
}

/// Creates a log with records of the given sizes, written in full batches.
async fn filled(
    disk: &SimIo,
    config: &StoreConfig,
    sizes: impl IntoIterator<Item = usize>,
) -> (Appender<SimIo>, Vec<(PhyOffset, Vec<u8>)>) {
    let mut log = Appender::open(disk.clone(), config, PhyOffset(0), PhyOffset(0)).await.unwrap();
    let mut placed = Vec::new();
    for (seed, size) in sizes.into_iter().enumerate() {
        let mut bytes = record(0, seed as u64, size);
        if !log.fits(size) {
            log.write(false).await.unwrap();
        }
        let phy = log.place(key(0), true, &mut bytes, &[size as u32]).unwrap().phy;
        placed.push((phy, bytes));
    }
    log.write(false).await.unwrap();
    (log, placed)
}

async fn read(reader: &LogReader<SimIo>, at: PhyOffset, bytes: usize, limit: PhyOffset) -> Result<Vec<u8>, StoreError> {
    let mut out = b"before".to_vec();
    let done = reader.read_record(at, bytes as u32, limit, &mut out).await;
    assert!(out.starts_with(b"before"));
    match done {
        Ok(()) => Ok(out.split_off(6)),
        Err(e) => {
            assert_eq!(out.len(), 6, "nothing is added on an error");
            Err(e)
        }
    }
}

fn segment(config: &StoreConfig, start: u64) -> PathBuf {
    config.log_dirs.first().join(format!("{start:020}"))
}

#[test]
fn records_are_read_correctly_in_any_order_with_any_cache_size() {
    for seed in seeds().take(12) {
        let mut random = Random::new(seed);
        let config = StoreConfig { read_cache_bytes: [1, 600 * 1024, 64 << 20][seed as usize % 3], ..large_segments() };
        block_on(async {
            let disk = SimIo::new(seed, Faults { yielding: true, ..Faults::none() });
            let sizes: Vec<usize> = (0..600).map(|_| 92 + random.below(9_000) as usize).collect();
            let (log, placed) = filled(&disk, &config, sizes).await;
            assert!(log.written().0 > 2 * config.segment_bytes);
            let reader = LogReader::new(disk.clone(), &config);
            for _ in 0..400 {
                let (at, bytes) = &placed[random.below(placed.len() as u64) as usize];
                let size = if random.below(2) == 0 { 0 } else { bytes.len() };
                assert!(read(&reader, *at, size, log.written()).await.unwrap() == *bytes, "seed {seed}, at {at}");
            }
            // Read sequentially, with read-ahead running concurrently.
            for (at, bytes) in &placed {
                let (found, ()) = join(read(&reader, *at, bytes.len(), log.written()), reader.read_ahead()).await;
                assert!(found.unwrap() == *bytes, "seed {seed}, at {at}");
            }
        });
    }
}

#[test]
fn a_tail_reader_follows_the_written_watermark() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (mut log, _) = filled(&disk, &config, [3_000]).await;
        let reader = LogReader::new(disk.clone(), &config);
        for seed in 0..200 {
            let mut bytes = record(0, seed, 3_001);
            let phy = log.place(key(0), true, &mut bytes, &[3_001]).unwrap().phy;
            let outside = read(&reader, phy, bytes.len(), log.written()).await;
            assert!(matches!(outside, Err(StoreError::OutOfRange(at)) if at == phy));
            log.write(false).await.unwrap();
            assert_eq!(read(&reader, phy, bytes.len(), log.written()).await.unwrap(), bytes);
            // A limit inside the record fails the read, whether or not the record's size is given.
            let middle = PhyOffset(phy.0 + 1_000);
            assert!(matches!(read(&reader, phy, bytes.len(), middle).await, Err(StoreError::OutOfRange(_))));
            assert!(read(&reader, phy, 0, middle).await.is_err());
        }
    });
}

#[test]
fn sequential_reads_cost_one_read_a_block() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, (0..2_000).map(|_| 2_000)).await;
        let reader = LogReader::new(disk.clone(), &config);
        let before = disk.counts().reads;
        for (at, bytes) in &placed {
            read(&reader, *at, bytes.len(), log.written()).await.unwrap();
        }
        let segments = log.written().0.div_ceil(config.segment_bytes);
        // Allow three block reads per segment, plus the initial partial read.
        let reads = disk.counts().reads - before;
        assert!((segments..=3 * segments + 1).contains(&reads), "{reads} reads for {segments} segments");
    });
}

#[test]
fn read_ahead_is_wanted_by_sequential_readers_only() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, (0..1_500).map(|_| 2_000)).await;
        let reader = LogReader::new(disk.clone(), &config);
        let far: Vec<_> = placed.iter().rev().step_by(400).collect();
        for (at, bytes) in far {
            read(&reader, *at, bytes.len(), log.written()).await.unwrap();
        }
        assert_eq!(reader.wants_ahead(), None);
        let reader = LogReader::new(disk.clone(), &config);
        let second_block = placed.iter().take_while(|(at, _)| at.0 < 530 * 1024).count();
        for (at, bytes) in &placed[..second_block] {
            read(&reader, *at, bytes.len(), log.written()).await.unwrap();
        }
        assert_eq!(reader.wants_ahead(), Some(PhyOffset(1024 * 1024)));
        reader.read_ahead().await;
        // Read-ahead continues from the segment's last, shorter block into the next segment.
        assert_eq!(reader.wants_ahead(), Some(PhyOffset(config.segment_bytes)));
        reader.read_ahead().await;
        assert_eq!(reader.wants_ahead(), None, "a quarter of the cache is two blocks");
        let before = disk.counts().reads;
        let third = placed.iter().find(|(at, _)| at.0 >= 1024 * 1024).unwrap();
        read(&reader, third.0, third.1.len(), log.written()).await.unwrap();
        assert_eq!(disk.counts().reads, before, "it was there");
        assert_eq!(reader.wants_ahead(), Some(PhyOffset(config.segment_bytes + 512 * 1024)));
    });
}

#[test]
fn only_intact_cached_records_are_lent() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, (0..4).map(|_| 2_000)).await;
        assert!(disk.flip_bit(&segment(&config, 0), placed[2].0.0 + 1_000, 0));
        let reader = LogReader::new(disk.clone(), &config);
        let run = |n: usize, count, limit| {
            let lent = reader.cached_records(placed[n].0, std::iter::repeat_n(2_000, count), limit);
            lent.map(|(lent, count)| (lent.bytes().to_vec(), count))
        };
        let lent = |n, limit| run(n, 1, limit).map(|(bytes, _)| bytes);
        assert_eq!(lent(1, log.written()), None);
        read(&reader, placed[0].0, 2_000, log.written()).await.unwrap();
        assert_eq!(lent(1, log.written()), Some(placed[1].1.clone()));
        assert_eq!((lent(2, log.written()), lent(1, placed[1].0)), (None, None), "damaged; beyond the limit");
        assert_eq!(run(0, 4, log.written()), Some(([&placed[0].1[..], &placed[1].1].concat(), 2)), "up to the damage");
        let uses = reader.release_if_idle(0);
        assert!(lent(3, log.written()).is_some(), "it was in use");
        reader.release_if_idle(reader.release_if_idle(uses));
        assert_eq!(lent(3, log.written()), None);
    });
}

#[test]
fn pulls_of_the_same_block_share_one_read() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults { yielding: true, ..Faults::none() });
        let (log, placed) = filled(&disk, &config, (0..20).map(|_| 2_000)).await;
        let reader = LogReader::new(disk.clone(), &config);
        let before = disk.counts().reads;
        let (a, b) =
            join(read(&reader, placed[3].0, 2_000, log.written()), read(&reader, placed[5].0, 2_000, log.written()))
                .await;
        assert_eq!((a.unwrap(), b.unwrap()), (placed[3].1.clone(), placed[5].1.clone()));
        assert_eq!(disk.counts().reads - before, 1);
    });
}

#[test]
fn a_dropped_read_does_not_hold_up_the_others() {
    let config = large_segments();
    let disk = SimIo::new(1, Faults { yielding: true, ..Faults::none() });
    let (log, placed) = block_on(filled(&disk, &config, (0..20).map(|_| 2_000)));
    let reader = Rc::new(LogReader::new(disk, &config));
    let mut cx = Context::from_waker(Waker::noop());
    {
        let mut dropped = Box::pin(read(&reader, placed[0].0, 2_000, log.written()));
        assert!(dropped.as_mut().poll(&mut cx).is_pending());
        let mut waiting = pin!(read(&reader, placed[1].0, 2_000, log.written()));
        assert!(waiting.as_mut().poll(&mut cx).is_pending());
        drop(dropped);
        assert_eq!(block_on(waiting).unwrap(), placed[1].1);
    }
    assert_eq!(block_on(read(&reader, placed[0].0, 2_000, log.written())).unwrap(), placed[0].1);
}

#[test]
fn damage_is_reported_with_its_offset() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, [500, 600, 700, 800]).await;
        let (second, third) = (placed[1].0, placed[2].0);
        assert!(disk.flip_bit(&segment(&config, 0), second.0 + 300, 3), "a body byte");
        assert!(disk.flip_bit(&segment(&config, 0), third.0 + 35, 0), "its own offset");
        let reader = LogReader::new(disk.clone(), &config);
        let limit = log.written();
        let crc = read(&reader, second, 600, limit).await.unwrap_err();
        assert!(matches!(crc, StoreError::Corrupt { at, what } if at == second && what.contains("CRC")), "{crc}");
        let moved = read(&reader, third, 700, limit).await.unwrap_err();
        assert!(matches!(moved, StoreError::Corrupt { at, what } if at == third && what.contains("offset")), "{moved}");
        // A wrong size, an offset inside a record and an impossible size all count as corruption.
        for (at, bytes) in
            [(placed[0].0, 499), (placed[0].0, 501), (placed[0].0 + 1, 0), (placed[0].0, 8), (placed[0].0 + 1, 400)]
        {
            let e = read(&reader, at, bytes, limit).await.unwrap_err();
            assert!(matches!(e, StoreError::Corrupt { at: place, .. } if place == at), "{at} {bytes}: {e}");
        }
        // The undamaged records are still readable.
        assert_eq!(read(&reader, placed[0].0, 0, limit).await.unwrap(), placed[0].1);
        assert_eq!(read(&reader, placed[3].0, 800, limit).await.unwrap(), placed[3].1);
    });
}

#[test]
fn a_read_error_is_returned_and_not_cached() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, [500]).await;
        let limit = log.written();
        let (at, bytes) = &placed[0];
        // A read that fails once is tried again.
        let reads = disk.counts().reads;
        disk.set_faults(Faults { read_error_at: Some(reads), ..Faults::none() });
        assert_eq!(read(&LogReader::new(disk.clone(), &config), *at, 500, limit).await.unwrap(), *bytes);
        assert!(disk.counts().reads > reads + 1);
        let segment = config.log_dirs.first().join(format!("{:020}", at.0 - at.0 % config.segment_bytes));
        let block = at.0 % config.segment_bytes / 4096 * 4096;
        let reader = LogReader::new(disk.clone(), &config);
        assert!(disk.make_unreadable(&segment, block, block + 1));
        let damaged = read(&reader, *at, 500, limit).await;
        assert!(matches!(damaged, Err(StoreError::Corrupt { .. })), "no later try will find it: {damaged:?}");
        // If the whole segment is unreadable, the error is a disk failure rather than a corrupt record.
        assert!(disk.make_unreadable(&segment, 0, config.segment_bytes));
        assert!(matches!(read(&reader, *at, 500, limit).await, Err(StoreError::Io { op: "read", .. })));
        let whole = disk.contents(&segment).unwrap();
        disk.plant(&segment, &whole); // Replace the segment with a readable copy.
        assert_eq!(read(&LogReader::new(disk.clone(), &config), *at, 500, limit).await.unwrap(), *bytes);
    });
}

#[test]
fn an_unreadable_block_does_not_affect_neighbouring_records() {
    block_on(async {
        let config = large_segments();
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, [500; 40]).await;
        assert!(disk.make_unreadable(&config.log_dirs.first().join(format!("{:020}", 0)), 8192, 8193));
        let reader = LogReader::new(disk.clone(), &config);
        for (at, bytes) in &placed {
            let touches = at.0 < 12_288 && at.0 + 500 > 8192;
            let found = read(&reader, *at, 500, log.written()).await;
            assert_eq!(matches!(found, Err(StoreError::Corrupt { .. })), touches, "record at {at}");
            assert!(touches || found.unwrap() == *bytes, "record at {at}");
        }
    });
}

#[test]
fn removed_segments_are_out_of_range() {
    block_on(async {
        let config = config("/store");
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, (0..30).map(|_| 8_000)).await;
        let limit = log.written();
        let held = LogReader::new(disk.clone(), &config);
        read(&held, placed[0].0, 8_000, limit).await.unwrap();
        let fresh = LogReader::new(disk.clone(), &config);
        let min = log.keeper().remove_oldest(log.written()).await.unwrap();
        assert_eq!(min, PhyOffset(SEGMENT_BYTES));
        // This reader has not been trimmed, so it discovers the deletion by the missing file.
        let gone = read(&fresh, placed[0].0, 8_000, limit).await.unwrap_err();
        assert!(matches!(gone, StoreError::OutOfRange(at) if at == placed[0].0), "{gone}");
        held.trim(min);
        let gone = read(&held, placed[0].0, 8_000, limit).await.unwrap_err();
        assert!(matches!(gone, StoreError::OutOfRange(_)), "{gone}");
        assert!(matches!(held.read_range(PhyOffset(0), 10, limit).await, Err(StoreError::OutOfRange(_))));
        for reader in [&held, &fresh] {
            assert!(matches!(reader.read_stretch(PhyOffset(0), PhyOffset(10)).await, Err(StoreError::OutOfRange(_))));
        }
        let (at, bytes) = placed.iter().find(|(at, _)| *at >= min).unwrap();
        assert_eq!(read(&held, *at, 8_000, limit).await.unwrap(), *bytes);
    });
}

#[test]
fn a_range_read_stops_at_the_segment_end_and_at_the_limit() {
    block_on(async {
        let config = config("/store");
        let disk = SimIo::new(1, Faults::none());
        let (log, placed) = filled(&disk, &config, (0..12).map(|_| 8_000)).await;
        let limit = log.written();
        let reader = LogReader::new(disk.clone(), &config);
        let whole = reader.read_range(PhyOffset(0), usize::MAX, limit).await.unwrap();
        assert_eq!(whole.len() as u64, SEGMENT_BYTES);
        assert_eq!(whole[8_000..16_000], placed[1].1);
        let some = reader.read_range(PhyOffset(8_000), 100, limit).await.unwrap();
        assert_eq!(some, placed[1].1[..100]);
        let rest = reader.read_range(PhyOffset(SEGMENT_BYTES), usize::MAX, limit).await.unwrap();
        assert_eq!(rest.len() as u64, limit.0 - SEGMENT_BYTES);
        assert!(matches!(reader.read_range(limit, 1, limit).await, Err(StoreError::OutOfRange(_))));
    });
}

#[test]
fn read_stretch_returns_the_log_from_any_offset_with_one_read() {
    block_on(async {
        let config = config("/store");
        let disk = SimIo::new(1, Faults::none());
        let (log, _) = filled(&disk, &config, (0..12).map(|_| 8_000)).await;
        let (limit, reader) = (log.written(), LogReader::new(disk.clone(), &config));
        let mut whole = reader.read_range(PhyOffset(0), usize::MAX, limit).await.unwrap();
        whole.extend(reader.read_range(PhyOffset(SEGMENT_BYTES), usize::MAX, limit).await.unwrap());
        for (from, first_end) in [(0, 12_288), (4_095, 12_288), (4_096, 16_384), (SEGMENT_BYTES - 1, SEGMENT_BYTES)] {
            let mut at = PhyOffset(from);
            assert_eq!(reader.stretch_end(at, 12_288, limit), PhyOffset(first_end));
            while at < limit {
                let (to, before) = (reader.stretch_end(at, 12_288, limit), disk.counts().reads);
                let stretch = reader.read_stretch(at, to).await.unwrap();
                assert!(stretch.bytes() == &whole[at.0 as usize..to.0 as usize], "{at} to {to}");
                assert_eq!(disk.counts().reads, before + 1);
                at = to;
            }
            assert_eq!(at, limit);
        }
        assert!(matches!(reader.read_stretch(limit, limit).await, Err(StoreError::OutOfRange(_))));
        disk.plant(&segment(&config, 0), &whole[..8_192]);
        let short = LogReader::new(disk.clone(), &config).read_stretch(PhyOffset(100), PhyOffset(12_288)).await;
        assert!(matches!(short, Err(StoreError::Corrupt { at: PhyOffset(100), .. })));
    });
}
