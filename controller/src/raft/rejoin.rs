//! Startup of a controller whose directory is empty. It may be new, or it may have lost its files. Raft does not allow
//! a member to forget a vote or an entry, so the controller queries its peers before it joins:
//!
//! - If a majority, including this controller, has never had a leader, the group is new. Unresponsive peers get
//!   [`GRACE`] to report otherwise.
//! - Otherwise the newest log names the voters. If this controller is one of them, it waits for all the others, copies
//!   the files of the peer with the newest log, and adopts the highest vote of any peer. That covers every entry that
//!   it may have acknowledged and every vote that can still count.
//! - If a majority of the voters is empty, no peer need have the committed entries, so it waits for an operator.
//! - If it is no voter, it has promised nothing. A majority of the voters is enough to show that. It copies the same
//!   files, and takes no part until the leader adds it.
use super::journal::{self, DiskError, Record, io_error};
use super::log_store::{self, blocking};
use super::mark::Mark;
use super::network::{HISTORY, PeerClient};
use super::{LogId, Membership, Vote, machine};
use crate::config::ControllerConfig;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};
use tracing::{info, warn};

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const GRACE: Duration = Duration::from_secs(5);
const WARN_EVERY: Duration = Duration::from_secs(5);

/// The contents of one controller's Raft journal and snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct History {
    records: Vec<Record>,
    snapshot: Option<serde_json::Value>,
}

impl History {
    /// Reads the files in `dir`, even while their controller runs. The log is read first, because entries leave it only
    /// after a snapshot covers them. Blocking.
    pub(crate) fn read(dir: &Path) -> Result<History, DiskError> {
        Ok(History { records: journal::read(dir)?, snapshot: machine::read_snapshot(dir)? })
    }

    /// Whether the journal has neither a vote nor a log entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn last_in_snapshot(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|saved| LogId::deserialize(&saved["meta"]["last_log_id"]).ok())
    }

    pub(super) fn last(&self) -> Option<LogId> {
        log_store::vote_and_last(&self.records).1.max(self.last_in_snapshot())
    }

    pub(super) fn mark(&self) -> Mark {
        Mark::new(log_store::vote_and_last(&self.records).0, self.last())
    }

    /// Whether some entries are neither in the log nor in the snapshot.
    pub(super) fn has_gap(&self) -> bool {
        self.records.iter().any(|record| matches!(record, Record::Purge(to) if Some(*to) > self.last_in_snapshot()))
    }

    fn membership(&self) -> Option<Membership> {
        let of_snapshot = self.snapshot.as_ref().and_then(|saved| {
            let stored = &saved["meta"]["last_membership"];
            Some((LogId::deserialize(&stored["log_id"]).ok()?, Membership::deserialize(&stored["membership"]).ok()?))
        });
        let both = log_store::last_membership(&self.records).into_iter().chain(of_snapshot);
        both.max_by_key(|(id, _)| *id).map(|(_, members)| members)
    }

    /// Whether a leader has written to this log. Entry 0 does not count: it is the initial membership, which each
    /// controller writes itself.
    fn had_leader(&self) -> bool {
        self.last().is_some_and(|last| last.index > 0)
    }

    /// Writes the files to `dir`. The log comes last, because the directory counts as empty until it has a log.
    /// Blocking.
    fn write(&self, dir: &Path) -> Result<(), DiskError> {
        let path = dir.join(machine::NAME);
        match &self.snapshot {
            Some(saved) => {
                let mut bytes = Vec::new();
                journal::frame(&mut bytes, saved);
                journal::replace(&path, &bytes)?;
            }
            None => match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(io_error("remove", &path)(error)),
                _ => {}
            },
        }
        journal::Journal::open(dir)?.0.rewrite(&self.records)
    }
}

/// Waits until this controller may safely join its Raft group, copying a peer's files if needed. `own` holds its
/// current files.
pub(crate) async fn wait(config: &ControllerConfig, own: History) -> Result<(), DiskError> {
    let peers = config.all_peers();
    let number = config.number();
    let dir = config.own_dir();
    let mut addresses: BTreeMap<u64, String> = peers.iter().map(|(peer, address)| (peer, address.to_owned())).collect();
    // This controller's history, and then those of the peers that have responded in the present round.
    let mut known = vec![own];
    let mut warned = Instant::now();
    let mut majority_since = None;
    let consent = dir.join("acceptLoss");
    loop {
        known.truncate(1);
        let mut heard = BTreeSet::from([number]);
        let mut missing = BTreeMap::new();
        let mut empty = BTreeSet::from([number]);
        for (&peer, address) in addresses.iter().filter(|(peer, _)| **peer != number) {
            let mut client = PeerClient::new(peer, address.clone(), config.group.clone(), config.transport.clone());
            let answer = tokio::time::timeout(QUERY_TIMEOUT, client.call::<_, History>(HISTORY, &())).await;
            match answer.unwrap_or_else(|_| Err(std::io::Error::other("no response"))) {
                Ok(history) => {
                    heard.insert(peer);
                    if history.is_empty() {
                        empty.insert(peer);
                    }
                    known.push(history);
                }
                Err(why) => drop(missing.insert(peer, format!("n{peer} at {address} ({why})"))),
            }
        }
        let names = |missing: BTreeMap<u64, String>| Vec::from_iter(missing.into_values()).join(", ");
        let is_voter = |members: &Membership| members.voter_ids().any(|voter| voter == number);
        let newest_members = known.iter().max_by_key(|history| history.last()).and_then(History::membership);
        // `None` means that the group may be new: it has had no leader, and no peer has started it without this one.
        let stored = newest_members.filter(|members| known.iter().any(History::had_leader) || !is_voter(members));
        let is_majority = stored.is_none() && heard.len() > addresses.len() / 2;
        majority_since = is_majority.then(|| majority_since.unwrap_or_else(Instant::now));
        let mut needs_consent = false;
        match stored {
            None if missing.is_empty() => return Ok(()),
            None if majority_since.is_some_and(|since| since.elapsed() >= GRACE) => {
                warn!("a majority of the controllers has no log, so a new group starts without {}", names(missing));
                return Ok(());
            }
            None => {}
            Some(members) => {
                let is_lost = |voters: &BTreeSet<u64>| voters.intersection(&empty).count() > voters.len() / 2;
                // A node asks for consent before it starts its controller.
                needs_consent =
                    members.get_joint_config().iter().any(is_lost) && !config.is_of_node && !consent.exists();
                let is_enough = |voters: &BTreeSet<u64>| {
                    if is_voter(&members) {
                        voters.is_subset(&heard)
                    } else {
                        voters.intersection(&heard).count() > voters.len() / 2
                    }
                };
                if !needs_consent && members.get_joint_config().iter().all(is_enough) {
                    let _ = fs::remove_file(&consent); // It usually does not exist.
                    let copy = newest(known, number);
                    info!(dir = %dir.display(), last = ?copy.last(), "empty directory; copying the newest log from a peer");
                    return blocking(move || copy.write(&dir)).await;
                }
                missing.retain(|peer, _| members.get_node(peer).is_some());
                addresses.extend(peers.locate(&members).iter().map(|(peer, address)| (peer, address.to_owned())));
            }
        }
        if warned.elapsed() >= WARN_EVERY {
            warned = Instant::now();
            if needs_consent {
                warn!(
                    "most controllers are empty, so the others may elect a replica that lacks acknowledged messages. \
                     Check that the volumes are mounted. If the disks are lost, create the file {}",
                    consent.display()
                );
            } else {
                warn!("{} is empty, so this controller waits for its peers: {}", dir.display(), names(missing));
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Combines the newest log with the highest vote into the files for controller `number`.
fn newest(all: Vec<History>, number: u64) -> History {
    let votes = all.iter().filter_map(|history| log_store::vote_and_last(&history.records).0);
    let vote = votes.max_by_key(|vote| (vote.leader_id, vote.committed));
    let mut copy = all.into_iter().max_by_key(History::last).expect("includes this controller's history");
    copy.records.extend(vote.map(|vote| {
        if vote.leader_id.node_id == number {
            // Start a new term: this controller must not resume a leadership whose sent entries it has forgotten.
            Record::Vote(Vote::new(vote.leader_id.term + 1, number))
        } else {
            Record::Vote(vote)
        }
    }));
    copy
}
