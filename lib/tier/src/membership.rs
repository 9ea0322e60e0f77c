//! What a store remembers about its part in the tier, in the file `tierMember`.
//!
//! A master becomes the tier's writer by a *claim*. It may claim at once if its store made the last claim, or was a
//! slave of the one that did. But a *clone* (or twin), which is a copy of such a store, has the same group id, the same
//! log and this same file. So the record also says where the store's directory was, its [`Site`]:
//!
//! | The site is now | The store |
//! | --- | --- |
//! | the same | is certainly no clone ([`Membership::proven_claim`]) |
//! | a copy of the directory | is refused ([`Membership::objection`]) |
//! | on another device or host, or rebooted | may claim once the last writer has stopped |
//!
//! `eligibility.rs` and `write/claim.rs` act on this.
mod overtaken;

use crate::error::{Result, TierError};
use crate::format::section;
use crate::manifest::state::State;
use arc_swap::ArcSwapOption;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_proto::store_files;

/// In the store's root, so that it stays with the log when `config/` is replaced.
const FILE: &str = store_files::TIER_MEMBER.name();

/// Identifies a directory. A copy of its files has another inode and creation time. A copy of its volume has the same,
/// but is on another device or host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Site {
    boot_id: Option<String>,
    device: u64,
    inode: u64,
    created: Option<Duration>,
}

impl Site {
    fn of(root: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(root).ok()?;
        Some(Site {
            boot_id: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok(),
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()),
        })
    }

    /// Prefers the creation time, because the roots of all volumes have the same inode number.
    fn is_copy_of(&self, original: &Site) -> bool {
        match (self.created, original.created) {
            (Some(own), Some(theirs)) => own != theirs,
            _ => self.inode != original.inode,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Part {
    /// The store has been a slave of the master that made the claim.
    Member(Site),
    /// The store has not run yet, and may be copied to its host.
    Restored,
    /// The store has met a running owner, or is read-only.
    Outsider,
    /// The store has made the claim, so it has seen each of that claim's commits.
    Writer(Site),
    /// A twin of the store has changed the tier.
    Overtaken,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The tier's URL with the cluster and broker names. A record for another tier is ignored.
    place: String,
    /// The manifest's values when the record was saved. Each restore or takeover begins a new term.
    pub term: u64,
    pub claim_number: u64,
    part: Part,
}

pub(crate) struct Membership {
    path: PathBuf,
    place: String,
    site: Option<Site>,
    pub record: ArcSwapOption<Record>,
    /// Why this store may neither read nor change the tier.
    pub refusal: ArcSwapOption<TierError>,
    /// Whether the store keeps one state of the manifest, and writes nothing.
    pub is_frozen: AtomicBool,
}

impl Membership {
    /// Blocks. A damaged record counts as missing, which only makes the next claim wait.
    pub(crate) fn load(root: &Path, place: &str) -> Self {
        let path = root.join(FILE);
        let parse = |stored: Vec<u8>| section::parse::<Record>(&section::open(&stored).ok()?).ok();
        let record = store_reads::read(&path).ok().and_then(parse).filter(|record| record.place == place);
        Membership {
            path,
            place: place.to_owned(),
            site: Site::of(root),
            record: ArcSwapOption::from_pointee(record),
            refusal: ArcSwapOption::empty(),
            is_frozen: false.into(),
        }
    }

    /// If the site is unknown, this and `as_writer` return [`Part::Restored`], which neither proves nor refuses.
    pub(crate) fn as_member(&self) -> Part {
        self.site.clone().map_or(Part::Restored, Part::Member)
    }

    pub(crate) fn as_writer(&self) -> Part {
        self.site.clone().map_or(Part::Restored, Part::Writer)
    }

    /// Deletes the stored record, which works on a full disk. The next claim then waits. Blocks.
    pub(crate) fn forget(&self) {
        let _ = std::fs::remove_file(&self.path); // it may be gone already
    }

    /// Blocks. The record is in force even if it cannot be written.
    pub(crate) fn save(&self, state: &State, part: Part) -> Result<()> {
        let record =
            Record { place: self.place.clone(), term: state.owner.term, claim_number: state.claim_number, part };
        let stored = section::seal_value(&record);
        self.record.store(Some(Arc::new(record)));
        let written = AtomicFile::new(&self.path, self.path.with_extension("tmp")).write(&stored);
        written.map(drop).map_err(|error| TierError::file("write", &self.path, &error.into()))
    }

    /// The last claim that this store was part of, if it has stayed on one device of a running host since. It is then
    /// certainly no clone.
    pub(crate) fn proven_claim(&self) -> Option<u64> {
        let site = self.site.clone().filter(|site| site.boot_id.is_some())?;
        let record = self.record.load_full()?;
        matches!(&record.part, Part::Member(then) | Part::Writer(then) if *then == site).then_some(record.claim_number)
    }

    /// Why the record rules this store out, if it does.
    pub(crate) fn objection(&self, state: &State) -> Option<&'static str> {
        let record = self.record.load_full()?;
        match &record.part {
            _ if record.term < state.owner.term => Some(REPLACED),
            Part::Member(site) | Part::Writer(site) if self.site.as_ref()?.is_copy_of(site) => {
                Some("this store is a copy")
            }
            Part::Outsider => Some(OWNER_RAN),
            Part::Overtaken => Some(overtaken::OVERTAKEN),
            _ => None,
        }
    }

    /// Fails if this store is refused.
    pub(crate) fn check(&self) -> Result<()> {
        self.refusal.load().as_deref().cloned().map_or(Ok(()), Err)
    }

    /// Whether the manifest describes another group's queues.
    pub(crate) fn is_foreign(&self) -> bool {
        matches!(self.refusal.load().as_deref(), Some(TierError::Foreign(_)))
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.is_frozen.load(Ordering::Relaxed)
    }
}

pub(crate) fn not_owner(state: &State, why: &'static str) -> TierError {
    TierError::NotOwner { owner: holder(state), why }
}

/// Names who has the claim.
pub(crate) fn holder(state: &State) -> Arc<str> {
    if state.claim.address.is_empty() { "`uringmq store restore`".into() } else { state.claim.address.clone() }
}

pub(crate) const REPLACED: &str = "a restore or a takeover has replaced this store";
pub(crate) const OWNER_RAN: &str = "another master was running when this store tried to claim it";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_on_another_host_or_device_is_neither_proven_nor_refused() {
        let root = tempfile::tempdir().unwrap();
        let here = Site::of(root.path()).unwrap();
        let state = State { claim_number: 7, ..State::default() };
        let after = |site: Site| {
            Membership::load(root.path(), "place").save(&state, Part::Member(site)).unwrap();
            let loaded = Membership::load(root.path(), "place");
            (loaded.proven_claim(), loaded.objection(&state).is_some())
        };
        assert_eq!(after(here.clone()), (Some(7), false));
        assert_eq!(after(Site { boot_id: Some("other".into()), ..here.clone() }), (None, false));
        assert_eq!(after(Site { device: here.device + 1, ..here.clone() }), (None, false));
        assert_eq!(after(Site { inode: here.inode + 1, created: None, ..here }), (None, true));
    }
}
