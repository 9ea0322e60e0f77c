//! Derives a scenario from a seed: file sizes, flush mode, disk behaviour and each step.
//!
//! A seed gives the same scenario only while the draws keep their order and their bounds, and the regression seeds in
//! `mod.rs` rely on that. So draw a new setting from a new generator, or from `later` after its last draw.
use super::{DIRS_SEEDS, ONCE_FAILED, RING_SEEDS};
use std::path::{Path, PathBuf};
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::names::SCHEDULE_TOPIC;
use uringmq_proto::queue_entry::QueueType;
use uringmq_store::io::sim::SimIo;
use uringmq_store::{Extensions, StoreConfig};

pub(crate) const ROOT: &str = "/s";
/// The topics and their queue counts. An entry of the schedule topic has its message's due time in place of a tag's
/// hash. The topic is included because recovery must compute that time again, from the store time and the delay level.
pub(crate) const TOPICS: [(&str, u32); 5] =
    [("A", 2), ("B", 1), ("%RETRY%group-with-a-long-name", 1), (BATCH_TOPIC, 1), (SCHEDULE_TOPIC, 2)];
/// The topic with batch queues, whose records may hold many messages.
pub(crate) const BATCH_TOPIC: &str = "Batch";
/// The non-system topics of `TOPICS`, which a scenario may delete.
pub(crate) const DELETABLE: [&str; 4] = [TOPICS[0].0, TOPICS[1].0, TOPICS[2].0, TOPICS[3].0];
/// The topic of the records that are flagged as prepared transactions. That flag keeps a record out of every consume
/// queue, so the topic has no queues, and is not in `TOPICS`.
pub(crate) const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
pub(crate) const DELAY_LEVELS_MS: [u64; 2] = [1000, 5000];

/// The sets of light queues to which a record may also be dispatched.
pub(crate) const LIGHTS: [&[&str]; 3] = [&["%LMQ%a"], &["%LMQ%b"], &["%LMQ%b", "%LMQ%a"]];

/// Returns a topic's consume queue type.
pub(crate) fn form_of(topic: &str) -> QueueType {
    if topic == BATCH_TOPIC { QueueType::Batch } else { QueueType::Plain }
}

/// A SplitMix64 pseudo-random number generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Random(seed)
    }
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
    pub(crate) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }
}

/// The settings of one scenario.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub config: StoreConfig,
    /// Whether sends wait for a sync, as with `SYNC_FLUSH`.
    pub sync_flush: bool,
    /// Whether each operation of the disk is pending once before it completes, so that concurrent tasks interleave.
    pub yielding: bool,
    /// If this is n, every nth write stores only part of its bytes, and the store must write the rest.
    pub short_write_every: Option<u64>,
    /// Whether to inject I/O errors and full disks.
    pub faults: bool,
    /// Size of the shared-memory ring that acknowledges sends under `ASYNC_FLUSH`, if the scenario uses one.
    pub ring_bytes: Option<usize>,
    /// Whether a restart may add a log directory or make one read-only.
    pub spreads: bool,
}

impl Plan {
    /// Draws a scenario's settings. Some come from a second generator based on `seed`, so that the `ONCE_FAILED` seeds
    /// keep their exact sequence from `random`.
    pub(crate) fn new(random: &mut Random, seed: u64) -> Self {
        let mut later = Random::new(seed ^ 0x5EED_01A7);
        let (extended, light_queues) =
            if ONCE_FAILED.contains(&seed) { (false, false) } else { (later.one_in(2), later.one_in(2)) };
        let extension_file_bytes = later.pick(&[100, 400]);
        let segment_bytes = random.pick(&[8192, 8192, 16_384, 32_768]);
        let config = StoreConfig {
            root: ROOT.into(),
            log_dirs: LogDirs::single(Path::new(ROOT).join("commitlog")),
            segment_bytes,
            // Queue files are tiny, so that a short scenario fills many. They have 5, 10 or 20 plain entries of 20
            // bytes, or 2, 5 or 10 batch entries of 46 bytes.
            queue_file_bytes: random.pick(&[100, 200, 400]),
            batch_file_bytes: random.pick(&[92, 230, 460]),
            extension_file_bytes,
            extensions: if extended { Extensions::Write } else { Extensions::None },
            topic_forms: TOPICS.iter().map(|(name, _)| ((*name).to_owned(), form_of(name))).collect(),
            light_queues,
            index_enabled: !random.one_in(8),
            index_slots: random.pick(&[3, 17, 64]),
            index_items: random.pick(&[12, 40]),
            delay_levels_ms: DELAY_LEVELS_MS.to_vec(),
            record_bytes_max: segment_bytes as usize,
            batch_bytes_max: random.pick(&[4096, 16_384]),
            warm_ahead_bytes: random.pick(&[0, 8192, 24_576]),
            read_cache_bytes: 1 << 20,
        };
        Plan {
            config,
            sync_flush: random.one_in(2) && seed < RING_SEEDS,
            // Rings are small too, so that they fill up and wrap. 6000 and 20,000 are no multiples of a 4 KiB block.
            ring_bytes: (seed >= RING_SEEDS).then(|| later.pick(&[6000, 8192, 20_000])),
            spreads: seed % RING_SEEDS >= DIRS_SEEDS,
            yielding: random.one_in(2),
            short_write_every: random.one_in(3).then(|| random.pick(&[3, 7])),
            faults: random.one_in(2),
        }
    }

    /// Changes a random setting, as an operator might before a restart.
    pub(crate) fn change(&mut self, random: &mut Random) {
        let config = &mut self.config;
        if self.spreads {
            let mut all = config.log_dirs.all().to_vec();
            if all.len() < 3 && !random.one_in(3) {
                all.push(PathBuf::from(format!("/disk{}/log", all.len())));
            }
            // Only the last directory can become read-only below. The rotation gives each its turn, and also changes
            // which one is first.
            all.rotate_left(1);
            let read_only = all.split_off(all.len() - usize::from(all.len() > 1 && random.one_in(3)));
            config.log_dirs = LogDirs::new(all, read_only);
        }
        match random.below(9) {
            0 | 1 => config.record_bytes_max = config.segment_bytes as usize / random.pick(&[1, 2]),
            2 => (config.batch_bytes_max, config.read_cache_bytes) = random.pick(&[(4096, 0), (16_384, 1 << 20)]),
            3 => config.warm_ahead_bytes = random.pick(&[0, 8192, 24_576]),
            // This also applies to a plan with a ring. A start attaches the ring only while `sync_flush` is off, so
            // such a scenario alternates between running with and without it.
            4 => self.sync_flush = !self.sync_flush,
            5 => config.queue_file_bytes = random.pick(&[100, 200, 400]),
            6 => config.batch_file_bytes = random.pick(&[92, 230, 460]),
            7 => (config.index_slots, config.index_items) = (random.pick(&[3, 17, 64]), random.pick(&[12, 40])),
            // As in the broker, existing extension units are still read after the feature is turned off.
            _ if config.extensions == Extensions::Write => config.extensions = Extensions::Read,
            _ => config.extensions = Extensions::Write,
        }
    }
}

/// The file of the segment that holds `at`, in whichever directory it is.
pub(crate) fn segment_path(io: &SimIo, config: &StoreConfig, at: u64) -> PathBuf {
    let (dirs, name) = (&config.log_dirs, format!("{:020}", at - at % config.segment_bytes));
    let found = dirs.all().iter().map(|dir| dir.join(&name)).find(|path| io.contents(path).is_some());
    found.unwrap_or_else(|| dirs.first().join(name))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Append and acknowledge records, concurrently with log maintenance and queue flushes.
    Send,
    /// One shard dispatches more of the log to its queues.
    Dispatch,
    /// One shard writes its queues' buffered entries to their files; shard 0 also flushes the key index.
    Flush,
    Checkpoint,
    SaveTable,
    /// Run retention: delete the oldest segment if the checkpoint allows it, and trim the queues and the index.
    Retain,
    /// One step of log maintenance: prepare the next segment or write zeros ahead of the tail.
    Maintain,
    /// Schedule an I/O error or a full disk, or free the disk again.
    Fault,
    /// Flip a bit in a table, its backup or its checksum file.
    CorruptTable,
    /// Corrupt part of the synced log.
    CorruptLog,
    /// Delete a topic. The next send to it recreates it.
    Delete,
    Stop,
    Kill,
    CutPower,
}

impl Step {
    pub(crate) fn next(random: &mut Random) -> Self {
        match random.below(70) {
            0..=27 => Step::Send,
            28..=37 => Step::Dispatch,
            38..=41 => Step::Flush,
            42..=46 => Step::Checkpoint,
            47..=49 => Step::SaveTable,
            50..=52 => Step::Retain,
            53..=55 => Step::Maintain,
            56..=59 => Step::Fault,
            60 => Step::Stop,
            61 | 62 => Step::Kill,
            63 => Step::CutPower,
            64 | 65 => Step::CorruptTable,
            66 | 67 => Step::Delete,
            _ => Step::CorruptLog,
        }
    }
}
