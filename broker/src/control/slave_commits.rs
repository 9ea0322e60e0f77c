//! Tracks consumer offsets that were committed on a slave and that its master may lack. The slave persists them in
//! `config/slaveCommits.json`, and returns the same JSON to a starting master.
use super::Control;
use super::table_file::{self, TableFile};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::store_files;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

const FILE: &str = store_files::SLAVE_COMMITS.name();

/// A group's consumer offset on one queue, as stored on a slave.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub topic: Arc<str>,
    pub group: Arc<str>,
    pub queue: u32,
    pub offset: i64,
    pub basis: Basis,
}

/// The origin of a slave's consumer offset, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Basis {
    /// The offset was committed on the slave. The value is the master's offset that it replaced, or -1 for none.
    Copied(i64),
    /// The offset comes from an Apache slave, from which the group has pulled this queue.
    Pulled,
    /// The offset comes from an Apache slave, with no sign of a pull. It may belong to a deleted group or topic.
    Listed,
}

impl Commit {
    /// Returns the key of the commit's queue, if `shard` owns that queue.
    pub(crate) fn key_on(&self, shard: &Shard) -> Option<QueueKey> {
        let key = QueueKey { topic: shard.topics.borrow().get(&self.topic)?.id, queue: self.queue };
        (shard.owner(key) == shard.id).then_some(key)
    }

    /// Whether this commit should replace the master's offset `at_master` (-1 for none). `was_reset` means that
    /// `at_master` may come from a reset that the slave has not copied. In doubt the master's offset stays, which at
    /// worst repeats messages.
    pub(crate) fn replaces(&self, at_master: i64, was_reset: bool) -> bool {
        match self.basis {
            // A lower offset means a reset on the slave. It wins unless the group has since advanced on the master.
            Basis::Copied(copied) if self.offset < at_master => at_master <= copied,
            _ if self.offset <= at_master => false,
            Basis::Copied(copied) => copied == at_master || !was_reset,
            Basis::Pulled => !was_reset,
            Basis::Listed => !was_reset && at_master >= 0,
        }
    }
}

/// Whether this broker tracks offsets committed on it as a slave. Controller mode does not need that, because a slave
/// is promoted with all its offsets.
pub(crate) fn are_recorded(shard: &Shard) -> bool {
    shard.is_slave() && !shard.config.borrow().controller_mode
}

/// Collects the offsets committed on this slave from all shards.
pub(crate) async fn gather(shard: &Rc<Shard>) -> Vec<Commit> {
    let of_shard = |owner: Rc<Shard>| async move {
        let mut commits = Vec::new();
        for index in 0.. {
            yield_periodically(index, OFFSET_ROWS).await;
            let Some((key, group, offset, copied)) = owner.offsets.own_commit(index) else { break };
            let Some(topic) = owner.topics.borrow().by_id(key.topic).map(|topic| topic.name.clone()) else { continue };
            commits.push(Commit { topic, group, queue: key.queue, offset, basis: Basis::Copied(copied) });
        }
        commits
    };
    let parts = shard.run_on_all(of_shard).await;
    run_off_shard(parts.iter().map(Vec::len).sum(), move || parts.into_iter().flatten().collect()).await
}

pub(crate) fn encode(commits: &[Commit]) -> Vec<u8> {
    serde_json::to_vec(commits).expect("numbers and texts")
}

pub(crate) fn parse(text: &[u8]) -> Result<Vec<Commit>, serde_json::Error> {
    serde_json::from_slice(text)
}

#[derive(Default)]
pub(super) struct CommitsFile {
    table: TableFile,
    has_rows: Cell<bool>,
}

/// Loads the slave's own commits; call after the consumer offsets are loaded. A broker that is no longer a slave
/// empties the file.
pub(super) async fn load(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    control.commits_file.has_rows.set(!stored.is_empty());
    if !are_recorded(shard) {
        return save(control).await;
    }
    let stored = Arc::new(stored);
    let record = move |owner: Rc<Shard>| {
        let known = stored.iter().filter_map(|commit| match commit.basis {
            Basis::Copied(copied) => Some((commit.key_on(&owner)?, &*commit.group, copied)),
            _ => None,
        });
        owner.offsets.record_own_commits(known);
        async {}
    };
    shard.run_on_all(record).await;
    Ok(())
}

/// Saves the slave's own commits. Call before saving the consumer offsets, so that a local commit is never mistaken for
/// a copy from the master.
pub(super) async fn save(control: &Control) -> Result<(), StoreError> {
    let file = &control.commits_file;
    let commits = gather(&control.shard).await;
    if file.has_rows.replace(!commits.is_empty()) || !commits.is_empty() {
        file.table.mark_changed();
    }
    let text = async { Ok(run_off_shard(commits.len(), move || encode(&commits)).await) };
    file.table.save(&control.remote, FILE, text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `Commit::replaces` without and with a reset on the master.
    fn replaces(offset: i64, basis: Basis, at_master: i64) -> [bool; 2] {
        let commit = Commit { topic: "T".into(), group: "g".into(), queue: 0, offset, basis };
        [false, true].map(|was_reset| commit.replaces(at_master, was_reset))
    }

    #[test]
    fn format_1_is_read_and_written() {
        let text = br#"[{"topic":"T","group":"g","queue":3,"offset":90,"basis":{"copied":-1}}]"#;
        let commits = parse(text).unwrap();
        assert_eq!((commits[0].queue, commits[0].offset, commits[0].basis), (3, 90, Basis::Copied(-1)));
        assert_eq!(encode(&commits), text);
    }

    #[test]
    fn a_commit_replaces_the_masters_offset_unless_that_is_newer() {
        assert_eq!(replaces(90, Basis::Copied(10), 10), [true, true]);
        assert_eq!(replaces(90, Basis::Copied(10), 20), [true, false]);
        assert_eq!(replaces(90, Basis::Copied(10), 5), [true, false]);
        assert_eq!(replaces(90, Basis::Copied(10), -1), [true, false]);
        assert_eq!(replaces(90, Basis::Copied(-1), -1), [true, true]);
        assert_eq!(replaces(15, Basis::Copied(10), 20), [false, false]);
        assert_eq!(replaces(20, Basis::Copied(10), 20), [false, false]);
        assert_eq!(replaces(0, Basis::Copied(10), 10), [true, true], "reset at the slave");
        assert_eq!(replaces(0, Basis::Copied(10), 20), [false, false], "the group has moved on at the master");
    }

    #[test]
    fn an_offset_of_an_apache_slave_only_moves_a_group_forward() {
        for basis in [Basis::Pulled, Basis::Listed] {
            assert_eq!((replaces(90, basis, 20), replaces(10, basis, 20)), ([true, false], [false, false]));
        }
        assert_eq!([Basis::Pulled, Basis::Listed].map(|basis| replaces(90, basis, -1)[0]), [true, false]);
    }
}
