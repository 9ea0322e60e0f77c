//! The brokers' settings that the seed of the cluster rig draws: the number of shards, tiered storage, the
//! acknowledgement mode and each [`Variation`].
use super::rng::SeededRng;
use crate::model::ops::AckMode;
use crate::model::subject::file_url;
use std::path::Path;

pub(super) const BROKERS: usize = 3;
const TIER_URL: &str = "tieredStoreUrl";

const QUEUE_FILE_SIZE: &str = "mappedFileSizeConsumeQueue";
pub(super) const AGED_QUEUE_FILE_BYTES: u64 = 10240;
const LOG_BYTES_MAX: &str = "commitLogBytesMax";
/// The load fills this in about 15 s, so a broker that misses one long fault is behind the start of its master's log.
const TURNOVER_LOG_BYTES: u64 = 16 << 20;

/// A departure from a young store with the broker's defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variation {
    Aged,
    LightQueues,
    NoStateLog,
    /// A small log that turns over during the run. It would expire the past of an aged store, so it replaces that.
    Turnover,
}

impl Variation {
    pub(super) const ALL: &[Variation] =
        &[Variation::Aged, Variation::LightQueues, Variation::NoStateLog, Variation::Turnover];

    /// How many seeds in eight draw it. A run without a state log checks less, so it is rare.
    fn eighths(self) -> u64 {
        match self {
            Variation::Aged => 6,
            Variation::LightQueues | Variation::Turnover => 4,
            Variation::NoStateLog => 1,
        }
    }

    fn lines(self) -> Vec<String> {
        match self {
            Variation::Aged => vec![format!("{QUEUE_FILE_SIZE}={AGED_QUEUE_FILE_BYTES}")],
            Variation::LightQueues => vec!["enableLmq=true".to_owned(), "enableMultiDispatch=true".to_owned()],
            Variation::NoStateLog => vec!["replicateState=false".to_owned()],
            Variation::Turnover => vec![format!("{LOG_BYTES_MAX}={TURNOVER_LOG_BYTES}")],
        }
    }
}

/// What a run allows the seed to draw.
pub(super) struct Choices<'a> {
    pub(super) shards: &'a [u32],
    pub(super) tier_dir: &'a Path,
    pub(super) needs_sync_flush: bool,
    /// Whether a broker's defaults may be weaker than this binary's, as those of an older release are.
    pub(super) writes_defaults: bool,
    pub(super) variations: &'a [Variation],
    /// The user's lines, which replace drawn lines with the same key.
    pub(super) set: &'a [String],
}

/// The drawn lines of each broker's configuration.
#[derive(Debug, PartialEq)]
pub(super) struct Layout(pub(super) [Vec<String>; BROKERS]);

fn key_of(line: &str) -> &str {
    line.split_once('=').map_or(line, |(key, _)| key).trim()
}

impl Layout {
    /// Each broker gets a number of shards of its own, as the machines of a group can differ.
    pub(super) fn draw(mut rng: SeededRng, choices: &Choices<'_>) -> Layout {
        let drawn = rng.pick(AckMode::ALL);
        let ack_mode = if choices.needs_sync_flush { AckMode::Sync } else { drawn };
        let has_tier = rng.pick(&[false, true]);
        let mut shared = Vec::from_iter(ack_mode.setting().map(str::to_owned));
        if ack_mode == AckMode::Sync && choices.writes_defaults {
            shared.push("flushDiskType=SYNC_FLUSH".to_owned());
        }
        if has_tier {
            shared.push(format!("{TIER_URL}={}", file_url(choices.tier_dir)));
            shared.push("tieredStoreGroupCommitTimeout=1000".to_owned());
        }
        let shards: [u32; BROKERS] = std::array::from_fn(|_| rng.pick(choices.shards));
        for variation in Variation::ALL {
            if rng.below(8) < variation.eighths() && choices.variations.contains(variation) {
                shared.extend(variation.lines());
            }
        }
        let mut layout = Layout(shards.map(|shards| {
            let mut lines = vec![format!("shards={shards}")];
            lines.extend_from_slice(&shared);
            lines.retain(|line| choices.set.iter().all(|set| key_of(set) != key_of(line)));
            lines
        }));
        if layout.log_bytes_max(choices.set).is_some() {
            for lines in &mut layout.0 {
                lines.retain(|line| key_of(line) != QUEUE_FILE_SIZE);
            }
        }
        layout
    }

    /// The size at which the log turns over, if the draw or the user's lines give it one.
    pub(super) fn log_bytes_max(&self, set: &[String]) -> Option<u64> {
        self.value_of(LOG_BYTES_MAX, set)?.parse().ok().filter(|bytes| *bytes > 0)
    }

    /// Whether the draw or the user's lines give the group a tier.
    pub(super) fn has_tier(&self, set: &[String]) -> bool {
        self.value_of(TIER_URL, set).is_some_and(|url| url.contains("://"))
    }

    pub(super) fn has_light_queues(&self, set: &[String]) -> bool {
        ["enableLmq", "enableMultiDispatch"].iter().all(|key| self.value_of(key, set) == Some("true"))
    }

    pub(super) fn has_state_log(&self, set: &[String]) -> bool {
        self.value_of("replicateState", set) != Some("false")
    }

    /// A store with the user's size of queue files stays young.
    pub(super) fn is_aged(&self) -> bool {
        self.value_of(QUEUE_FILE_SIZE, &[]).is_some()
    }

    fn value_of<'a>(&'a self, key: &str, set: &'a [String]) -> Option<&'a str> {
        let last = self.0[0].iter().chain(set).rfind(|line| key_of(line) == key)?;
        Some(last.split_once('=')?.1.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The choices of a run that fixes nothing and draws no variation.
    fn plain_choices() -> Choices<'static> {
        Choices {
            shards: &[1, 16],
            tier_dir: Path::new("/t"),
            needs_sync_flush: false,
            writes_defaults: false,
            variations: &[],
            set: &[],
        }
    }

    fn lines_of_all_seeds(choices: &Choices<'_>) -> Vec<String> {
        let lines = (0..20).flat_map(|seed| Layout::draw(SeededRng(seed), choices).0.concat());
        BTreeSet::from_iter(lines).into_iter().collect()
    }

    #[test]
    fn seeds_draw_every_choice_and_repeat_their_draw() {
        let choices = plain_choices();
        let expected = "asyncFlushAck=MEMORY flushDiskType=ASYNC_FLUSH shards=1 shards=16 \
                        tieredStoreGroupCommitTimeout=1000 tieredStoreUrl=file:///t";
        assert_eq!(lines_of_all_seeds(&choices).join(" "), expected);
        let draw = |seed| Layout::draw(SeededRng(seed), &choices);
        assert_eq!(draw(7), draw(7));
        assert_eq!(BTreeSet::from_iter((0..20).map(|seed| draw(seed).has_tier(&[]))).len(), 2);
    }

    #[test]
    fn variations_come_in_every_combination_beside_the_other_draws() {
        let plain = plain_choices();
        let mut drawn = BTreeSet::new();
        for seed in 0..500 {
            let layout = Layout::draw(SeededRng(seed), &Choices { variations: Variation::ALL, ..plain });
            assert!(layout.0[2].starts_with(&Layout::draw(SeededRng(seed), &plain).0[2]));
            let turns_over = layout.log_bytes_max(&[]).is_some();
            assert!(!(turns_over && layout.is_aged()));
            drawn.insert([layout.is_aged(), turns_over, layout.has_light_queues(&[]), layout.has_state_log(&[])]);
        }
        assert_eq!(drawn.len(), 12);
    }

    #[test]
    fn what_a_run_fixes_is_not_drawn() {
        let choices = Choices {
            shards: &[8],
            needs_sync_flush: true,
            writes_defaults: true,
            set: &["shards = 3".to_owned(), "tieredStoreUrl=".to_owned()],
            ..plain_choices()
        };
        assert_eq!(lines_of_all_seeds(&choices), ["flushDiskType=SYNC_FLUSH", "tieredStoreGroupCommitTimeout=1000"]);
    }
}
