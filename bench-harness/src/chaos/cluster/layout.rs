//! The brokers' settings that the seed draws: the number of shards, tiered storage and the acknowledgement mode.
use super::rng::SeededRng;
use crate::model::ops::AckMode;
use crate::model::subject::file_url;
use std::path::Path;

pub(super) const BROKERS: usize = 3;
pub(super) const TIER_URL: &str = "tieredStoreUrl";

/// What a run allows the seed to draw.
pub(super) struct Choices<'a> {
    pub(super) shards: &'a [u32],
    /// The directory for a tier, or `None` if a binary of the run has no tiered storage.
    pub(super) tier_dir: Option<&'a Path>,
    pub(super) needs_sync_flush: bool,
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
        let mut shared = vec![ack_mode.setting().to_owned()];
        if let Some(dir) = choices.tier_dir.filter(|_| has_tier) {
            shared.push(format!("{TIER_URL}={}", file_url(dir)));
            shared.push("tieredStoreGroupCommitTimeout=1000".to_owned());
        }
        Layout(std::array::from_fn(|_| {
            let mut lines = vec![format!("shards={}", rng.pick(choices.shards))];
            lines.extend_from_slice(&shared);
            lines.retain(|line| choices.set.iter().all(|set| key_of(set) != key_of(line)));
            lines
        }))
    }

    /// Whether the draw or the user's lines give the group a tier.
    pub(super) fn has_tier(&self, set: &[String]) -> bool {
        let last = self.0[0].iter().chain(set).rfind(|line| key_of(line) == TIER_URL);
        last.is_some_and(|line| line.contains("://"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn lines_of_all_seeds(choices: &Choices<'_>) -> Vec<String> {
        let lines = (0..20).flat_map(|seed| Layout::draw(SeededRng(seed), choices).0.concat());
        BTreeSet::from_iter(lines).into_iter().collect()
    }

    #[test]
    fn seeds_draw_every_choice_and_repeat_their_draw() {
        let choices = Choices { shards: &[1, 16], tier_dir: Some(Path::new("/t")), needs_sync_flush: false, set: &[] };
        let expected = "asyncFlushAck=MEMORY asyncFlushAck=WRITE flushDiskType=SYNC_FLUSH shards=1 shards=16 \
                        tieredStoreGroupCommitTimeout=1000 tieredStoreUrl=file:///t";
        assert_eq!(lines_of_all_seeds(&choices).join(" "), expected);
        let draw = |seed| Layout::draw(SeededRng(seed), &choices);
        assert_eq!(draw(7), draw(7));
        assert_eq!(BTreeSet::from_iter((0..20).map(|seed| draw(seed).has_tier(&[]))).len(), 2);
    }

    #[test]
    fn what_a_run_fixes_is_not_drawn() {
        let choices = Choices { shards: &[8], tier_dir: None, needs_sync_flush: true, set: &["shards = 3".to_owned()] };
        assert_eq!(lines_of_all_seeds(&choices), ["flushDiskType=SYNC_FLUSH"]);
    }
}
