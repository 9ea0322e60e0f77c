//! Tests how much is zeroed ahead of the log's end.
use super::{open_empty, place_one};
use crate::log_files::config;
use uringmq_store::StoreConfig;
use uringmq_store::io::sim::{Faults, SimIo, block_on};

#[test]
fn warming_syncs_its_zeros_and_pauses_during_large_writes() {
    block_on(async {
        let config = StoreConfig {
            segment_bytes: 64 << 20,
            warm_ahead_bytes: 4 << 20,
            batch_bytes_max: 256 << 10,
            ..config("/store")
        };
        let io = SimIo::new(1, Faults::none());
        let mut log = open_empty(&io, &config).await;
        let keeper = log.keeper();
        let warmed = async || {
            let before = io.counts();
            for _ in 0..100 {
                keeper.step().await.unwrap();
            }
            (io.counts().writes - before.writes, io.counts().syncs - before.syncs)
        };
        assert_eq!(warmed().await, (16, 4));
        for (records_a_write, warms) in [(12, false), (1, true)] {
            for seed in 0..80 {
                for _ in 0..records_a_write {
                    place_one(&mut log, 0, seed, 16_000).unwrap();
                }
                log.write(false).await.unwrap();
            }
            assert_eq!(warmed().await.0 > 0, warms);
        }
        for _ in 0..2 {
            for seed in 0..40 {
                place_one(&mut log, 0, seed, 16_000).unwrap();
                log.write(false).await.unwrap();
            }
            assert_eq!(warmed().await.0, 0, "more than half of the zeroed range is left");
            keeper.mark_idle();
            assert_eq!(warmed().await.0, 2, "an idle log is zeroed ahead again");
        }
    });
}

#[test]
fn an_idle_log_is_zeroed_only_a_little_after_large_writes() {
    block_on(async {
        let sizes = StoreConfig { segment_bytes: 64 << 20, warm_ahead_bytes: 16 << 20, ..config("/store") };
        let io = SimIo::new(1, Faults::none());
        let mut log = open_empty(&io, &StoreConfig { batch_bytes_max: 256 << 10, ..sizes }).await;
        // In pieces of 256 KiB: all 16 MiB, then 8 MiB, and then little more than the small writes have used.
        for (bytes, pieces) in [(2000, 60..=64), (200_000, 28..=32), (2000, 1..=3)] {
            for seed in 0..100 {
                for _ in 0..20 {
                    place_one(&mut log, 0, seed, bytes / 20).unwrap();
                }
                log.write(false).await.unwrap();
            }
            let before = io.counts().writes;
            log.keeper().mark_idle();
            for _ in 0..100 {
                log.keeper().step().await.unwrap();
            }
            let written = io.counts().writes - before;
            assert!(pieces.contains(&written), "{written} pieces after writes of {bytes} bytes");
        }
    });
}
