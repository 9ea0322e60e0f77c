//! Persists, in `config/offsetResets.json`, the consumer offset resets that slaves may not have copied yet. Otherwise a
//! restarting master would mistake a slave's older, larger offset for progress.
use super::Control;

use super::table_file::{self, TableFile};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_proto::store_files;
use uringmq_store::StoreError;

const FILE: &str = store_files::OFFSET_RESETS.name();
/// How long a reset is kept while a slave is connected. An Apache slave copies offsets every 60 s.
const KEPT: Duration = Duration::from_secs(120);
/// The maximum number of recorded resets. Beyond it, the oldest is dropped.
const RESETS_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Resets {
    /// The time of each reset, keyed by `topic@group`, or by `@group` for all topics.
    times: RefCell<BTreeMap<String, Instant>>,
    /// The last time at which no slave was connected.
    alone_at: Cell<Option<Instant>>,
    file: TableFile,
}

/// A snapshot of the keys of recent resets, which can be sent to other shards.
#[derive(Clone)]
pub(crate) struct Recent(BTreeSet<String>);

impl Recent {
    pub(crate) fn has(&self, topic: &str, group: &str) -> bool {
        !self.0.is_empty() && [topic, ""].iter().any(|topic| self.0.contains(&format!("{topic}@{group}")))
    }
}

impl Resets {
    pub(crate) fn is_empty(&self) -> bool {
        self.times.borrow().is_empty()
    }

    pub(crate) fn recent(&self) -> Recent {
        Recent(self.times.borrow().keys().cloned().collect())
    }

    fn add(&self, name: String, now: Instant) {
        let mut times = self.times.borrow_mut();
        times.insert(name, now);
        if times.len() > RESETS_MAX {
            let oldest = times.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone());
            times.remove(&oldest.expect("the map is not empty"));
        }
    }

    /// Forgets each offset reset once a slave has been connected for `KEPT` since, and so has had time to copy it.
    /// Returns whether any reset was forgotten.
    fn expire(&self, has_slaves: bool, now: Instant) -> bool {
        if !has_slaves {
            self.alone_at.set(Some(now));
        }
        let mut times = self.times.borrow_mut();
        let before = times.len();
        times.retain(|_, at| now - self.alone_at.get().map_or(*at, |alone_at| alone_at.max(*at)) < KEPT);
        times.len() < before
    }
}

/// Records a reset of `group` on `topic`, or on all topics for `None`. The next save of the offsets persists it. Must
/// run on shard 0.
pub(crate) fn record(control: &Control, topic: Option<&str>, group: &str) {
    let is_valid = control.groups.borrow().check_name(group).is_ok();
    if is_valid && !control.shard.is_slave() && !control.shard.config().controller_mode {
        let resets = &control.resets;
        resets.add(format!("{}@{group}", topic.unwrap_or_default()), Instant::now());
        resets.file.mark_changed();
        control.offsets_file.step_version(control.shard.now_ms());
    }
}

fn parse(text: &[u8]) -> Result<Vec<String>, serde_json::Error> {
    serde_json::from_slice(text)
}

pub(super) async fn load(control: &Control) -> Result<(), StoreError> {
    let stored = table_file::load_if_readable(&control.shard.io, &control.shard.config(), FILE, parse).await?;
    stored.into_iter().flatten().for_each(|name| control.resets.add(name, Instant::now()));
    Ok(())
}

pub(super) async fn save(control: &Control) -> Result<(), StoreError> {
    let resets = &control.resets;
    if resets.expire(control.shard.is_slave() || control.shard.marks.slaves.load(Ordering::Relaxed) > 0, Instant::now())
    {
        resets.file.mark_changed();
    }
    let text = async { Ok(serde_json::to_vec(&resets.recent().0).expect("texts")) };
    resets.file.save(&control.remote, FILE, text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_kept_until_a_slave_had_time_to_copy_it() {
        let (resets, start) = (Resets::default(), Instant::now());
        resets.add("T@g".to_owned(), start);
        resets.add("@h".to_owned(), start);
        assert!(!resets.expire(false, start + KEPT * 5) && !resets.expire(true, start + KEPT * 11 / 2));
        let recent = resets.recent();
        assert!(recent.has("T", "g") && recent.has("U", "h") && !recent.has("U", "g"));
        assert!(resets.expire(true, start + KEPT * 6) && resets.is_empty());
    }

    #[test]
    fn format_1_is_read() {
        let recent = Recent(parse(br#"["@h","T@g"]"#).unwrap().into_iter().collect());
        assert!(recent.has("T", "g") && recent.has("U", "h") && !recent.has("U", "g"));
    }

    #[test]
    fn the_oldest_reset_is_dropped_at_the_limit() {
        let (resets, start) = (Resets::default(), Instant::now());
        (0..=RESETS_MAX).for_each(|n| resets.add(format!("T@{}", RESETS_MAX - n), start + KEPT * n as u32));
        assert!(resets.recent().has("T", "0") && !resets.recent().has("T", &RESETS_MAX.to_string()));
    }
}
