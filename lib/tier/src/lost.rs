//! What is known to be missing from the bucket, or damaged there.
use crate::format::object::{Kind, ObjectRef};
use arc_swap::ArcSwap;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(crate) const FINDING: &str = "tierObjects";
/// The length of the list. It keeps the newest objects, which the disk can replace; a later check finds the others.
const OBJECTS_MAX: usize = 1024;

/// Reads, patrols and verifications fill this list. The writer acts on it (`write/losses.rs`), and copies it into the
/// manifest for the next master.
#[derive(Default)]
pub(crate) struct Lost {
    objects: ArcSwap<Vec<ObjectRef>>,
    /// Whether a commit or a stored state that a restore needs is among the losses.
    pub includes_manifest: AtomicBool,
}

impl Lost {
    pub(crate) fn objects(&self) -> Arc<Vec<ObjectRef>> {
        self.objects.load_full()
    }

    pub(crate) fn add(&self, object: ObjectRef) {
        self.objects.rcu(|all| {
            let mut all = [&all[..], &[object]].concat();
            all.sort_by_key(|of| Reverse((is_of_snapshot(of), of.id.log_offset, of.id.claim, of.id.serial)));
            all.dedup();
            all.truncate(OBJECTS_MAX);
            all
        });
    }

    pub(crate) fn remove(&self, object: ObjectRef) {
        if self.objects().contains(&object) {
            self.objects.rcu(|all| Vec::from_iter(all.iter().copied().filter(|other| *other != object)));
        }
    }
}

pub(crate) fn is_of_snapshot(object: &ObjectRef) -> bool {
    matches!(object.id.kind, Kind::Snapshot | Kind::Compacted)
}

/// The text of the finding, or `None` if nothing is lost.
pub(crate) fn describe(lost: &[ObjectRef]) -> Option<String> {
    let example = lost.first()?;
    Some(format!(
        "objects of the tier are missing or damaged: {}, such as {}; the master uploads again what its disk still has; \
         put the others back from a copy of the bucket, and run `uringmq admin tier verify`",
        lost.len(),
        example.id.name()
    ))
}
