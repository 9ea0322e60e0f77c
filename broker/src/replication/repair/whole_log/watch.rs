//! The task that compares this log with what it should contain, reports the difference and fetches it. Runs on shard 0.
//!
//! What it should contain is its *extent*. Each round surveys the files, asks the peers if that is due, updates the
//! extent, and fetches what is missing: *holes*, which are segments that lack records, and segments before the first.
//! The broker restarts if its queues were built without the fetched records, or if the writer's own file is lost.
use super::peers::{self, Poll};
use super::source_choice::{Outcome, SourceChoice};
use super::space::Disks;
use super::survey::Survey;
use super::{FINDING, Files, LOSS_FINDING, WholeLog, files};
use crate::control::deletions_file;
use crate::replication::peers::calls;
use crate::replication::repair::Repair;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::repair::extent::{MasterLog, Observed};
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::periodic::Task;
use uringmq_runtime::{spawn_local, until_tick};
use uringmq_store::StoreError;

const PERIOD: Duration = Duration::from_secs(1);
/// The period while this replica is incomplete, or a slave has not compared its log with the master's.
const SHORT_PERIOD: Duration = Duration::from_millis(250);
/// How often a complete replica asks its peers.
const POLL_PERIOD: Duration = Duration::from_secs(10);

/// Call it before retention may delete a segment.
pub(crate) async fn start(repair: &'static Repair) {
    let shard = &repair.shard;
    repair.whole_log().load(shard).await;
    spawn_local(run(repair)).detach();
}

async fn run(repair: &Repair) {
    let shard = &repair.shard;
    let mut watch = Watch {
        repair,
        state: repair.whole_log(),
        files: files(shard),
        survey: Survey::default(),
        source_choice: SourceChoice::default(),
        polled: None,
        knows_master: false,
        needs_restart: false,
    };
    while !shard.stopping.is_closed() {
        let outcome = watch.round().await;
        shard.report(Task::CompleteLog, &outcome);
        if watch.needs_restart {
            warn!("restarting to complete the commit log and its queues");
            repair.replication.run(|replication| async move { replication.stop.request_restart() }).await;
            return;
        }
        watch.state.set_fetching(false);
        let is_urgent = shard.findings.level(FINDING) == Some(Level::Incomplete) || watch.awaits_master();
        shard.sleep(if is_urgent { SHORT_PERIOD } else { until_tick(PERIOD) }).await;
    }
}

struct Watch<'a> {
    repair: &'a Repair,
    state: &'a WholeLog,
    files: Files,
    survey: Survey,
    source_choice: SourceChoice,
    /// When the peers were last asked.
    polled: Option<Instant>,
    /// This slave has learned where its master's log should begin.
    knows_master: bool,
    needs_restart: bool,
}

impl Watch<'_> {
    async fn round(&mut self) -> Result<(), StoreError> {
        let shard = &self.repair.shard;
        let is_full = shard.marks.disk_full.load(Ordering::Relaxed) != 0;
        self.state.record_disk(is_full);
        self.survey.round(self.repair, &self.files).await?;
        let poll = if self.is_poll_due() { self.poll().await } else { Poll::default() };
        self.update_extent(&poll);
        if self.has_peers() {
            Disks::measure(shard).await.report(shard);
        }
        let saved = self.state.save(shard).await;
        let Some(lack) = self.lack() else {
            self.report_whole();
            return saved;
        };
        if !self.has_peers() {
            self.report_lack(&lack, Outcome::NobodyHasIt);
            return Ok(());
        }
        // A fault stays until the attempt below has an outcome.
        if shard.findings.level(FINDING) != Some(Level::Fault) {
            self.report_lack(&lack, Outcome::Later);
        }
        saved?;
        if poll.own_end == 0 {
            return Ok(()); // nobody was asked in this round, or the log is still empty
        }
        // Keeps retention from deleting a segment. `run` clears it, also after an error.
        self.state.set_fetching(true);
        let outcome = match self.survey.broken_active {
            Some(start) => self.reopen(&poll, start).await?,
            None => self.fill_holes(&poll).await?.max(self.fetch_older(&poll).await?),
        };
        let awaits_end = self.state.extent().lost_record.is_some();
        if let Some(lack) = self.lack() {
            self.report_lack(&lack, if self.needs_restart || awaits_end { Outcome::Later } else { outcome });
        }
        self.state.save(shard).await
    }

    fn has_peers(&self) -> bool {
        !self.state.extent().peers.is_empty()
    }

    fn awaits_master(&self) -> bool {
        self.repair.shard.is_slave() && !self.knows_master
    }

    fn is_poll_due(&self) -> bool {
        let slaves = self.repair.shard.marks.slaves.load(Ordering::Relaxed) as usize;
        let is_connected = slaves > 0 || calls::followed_master(self.repair.control.local()).is_some();
        let has_news = self.awaits_master() || slaves > self.state.extent().peers.len();
        let is_stale = self.polled.is_none_or(|polled| polled.elapsed() >= POLL_PERIOD);
        (is_connected && (has_news || is_stale)) || (self.has_peers() && self.lack().is_some())
    }

    async fn poll(&mut self) -> Poll {
        self.polled = Some(Instant::now());
        peers::poll(self.repair).await
    }

    fn update_extent(&mut self, poll: &Poll) {
        let shard = &self.repair.shard;
        let followed = calls::followed_master(self.repair.control.local()).map(|master| master.broker);
        let master = poll.peers.iter().find(|peer| Some(&peer.replica.address) == followed.as_ref());
        self.knows_master |= master.is_some();
        let seen = Observed {
            min: shard.marks.min().0,
            first: self.state.first(shard),
            end: shard.files_end().0,
            has_own_retention: shard.config().has_own_retention(),
            master: master
                .map(|peer| MasterLog { start: self.files.start_of(peer.status.start), end: peer.status.end }),
        };
        if shard.is_slave() {
            self.state.follow_as_slave(&seen);
        } else if let Some(at) = self.state.follow_as_master(&seen) {
            let text = format!(
                "this master began to serve without the record at {at}, which its checkpoint named; check this disk, and \
                 whether a slave reports that it is ahead. A restart clears this finding"
            );
            shard.findings.set(LOSS_FINDING, Level::Warning, text);
        }
    }

    /// The incomplete segments that have not expired.
    fn holes(&self) -> BTreeSet<u64> {
        let extent = self.state.extent();
        let from = extent.start.max(self.state.first(&self.repair.shard));
        let all = self.survey.holes.iter().chain(&extent.suspect).chain(&self.survey.broken_active);
        all.copied().filter(|start| *start >= from).collect()
    }

    fn lack(&self) -> Option<String> {
        self.state.extent().describe_lack(self.repair.shard.marks.min().0, &self.holes())
    }

    fn report_whole(&self) {
        let shard = &self.repair.shard;
        let min = self.repair.shard.marks.min();
        let text = format!("the commit log has every segment from {min} on");
        if self.awaits_master() && min.0 > 0 && !shard.config().has_own_retention() {
            let remedy = "this slave needs a NameServer and its master to compare them";
            shard.findings.set(
                FINDING,
                Level::Warning,
                format!("{text}, but the master may have older ones; {remedy}"),
            );
        } else {
            let peers = self.state.extent().peers.len();
            shard.findings.set(FINDING, Level::Fine, format!("{text}; known peers: {peers}"));
        }
    }

    fn report_lack(&self, lack: &str, outcome: Outcome) {
        let (level, remedy) = match outcome {
            Outcome::Fetched | Outcome::Later => (Level::Incomplete, "fetching them from a replica that has them"),
            Outcome::NoRoom => {
                // Consumers of an incomplete master wait for it, and without a controller nobody replaces it.
                let has_successor = self.repair.shard.is_slave() || self.repair.shard.config().controller_mode;
                let level = if has_successor { Level::Incomplete } else { Level::Fault };
                (level, "free disk space, so that they can be fetched")
            }
            Outcome::OnlyApacheHasIt => {
                (Level::Fault, "an Apache broker sends them only to an empty slave; start this one with an empty store")
            }
            Outcome::NobodyHasIt => {
                (Level::Fault, "no running replica has them; start one that does, or restore the files and restart")
            }
        };
        self.repair.shard.findings.set(FINDING, level, format!("{lack}; {remedy}"));
    }

    /// The writer has the lost file open, so only a restart helps. That file may be the only copy until a peer has
    /// caught up.
    async fn reopen(&mut self, poll: &Poll, start: u64) -> Result<Outcome, StoreError> {
        self.state.record_suspect(start);
        self.state.save(&self.repair.shard).await?;
        // An Apache broker serves no segments, but as a master it sends the end of the log again by replication.
        let can_supply = |peer: &&peers::Peer| peer.serves_segments || self.repair.shard.is_slave();
        self.needs_restart = poll.peers.iter().filter(can_supply).any(|peer| peer.status.end >= poll.own_end);
        Ok(if poll.awaited > 0 || poll.peers.iter().any(|peer| can_supply(&peer)) {
            Outcome::Later
        } else {
            Outcome::NobodyHasIt
        })
    }

    /// Tries to fetch each hole. One that nobody has is made blank if it is empty, so that readers can pass it.
    async fn fill_holes(&mut self, poll: &Poll) -> Result<Outcome, StoreError> {
        let shard = &self.repair.shard;
        let mut worst = Outcome::Fetched;
        for start in self.holes() {
            self.files.restore_length(start, shard.config().retention_policy().space_limits()).await?;
            if self.files.is_blank(start).await? {
                self.state.record_unindexed(start);
                self.state.save(shard).await?;
            }
            if Disks::measure(shard).await.are_full() {
                worst = worst.max(Outcome::NoRoom);
                continue;
            }
            let outcome = self.source_choice.fetch(shard, &self.files, poll, start).await?;
            if outcome == Outcome::Fetched {
                self.survey.forget(start);
                self.needs_restart |= self.state.record_fetched(start);
            } else if outcome == Outcome::NobodyHasIt && self.survey.holes.contains(&start) {
                self.files.make_blank_if_empty(start).await?;
            }
            worst = worst.max(outcome);
        }
        Ok(worst)
    }

    /// Fetches the segments before the first, newest first, so that the files never have a gap.
    async fn fetch_older(&mut self, poll: &Poll) -> Result<Outcome, StoreError> {
        let shard = &self.repair.shard;
        let segment_bytes = self.files.segment_bytes();
        let wanted = self.state.extent().start;
        let min = shard.marks.min().0;
        if wanted >= min {
            return Ok(Outcome::Fetched);
        }
        // The start of the oldest wanted segment that a peer has, or `min` if none has one.
        let offered =
            poll.peers.iter().map(|peer| self.files.start_of(peer.status.min)).fold(min, u64::min).max(wanted);
        if offered == min && poll.has_all && !shard.is_slave() {
            self.state.give_up_before(min);
            let text = format!(
                "no replica has the segments from {wanted} to {min}, and none knows that they expired; if they are \
                 needed, restore the files. A restart clears this finding"
            );
            shard.findings.set(LOSS_FINDING, Level::Warning, text);
            return Ok(Outcome::Fetched);
        }
        // All must fit, or a full disk would delete and fetch them in turn.
        if Disks::measure(shard).await.room() < min - offered {
            return Ok(Outcome::NoRoom);
        }
        if self.state.is_deleting(shard) {
            return Ok(Outcome::Later); // retention is deleting the first segment
        }
        if offered < min {
            save_deletions_in(self.repair, offered..min).await?;
        }
        let mut outcome = Ok(Outcome::Fetched);
        for index in (wanted / segment_bytes..min / segment_bytes).rev() {
            outcome = self.source_choice.fetch(shard, &self.files, poll, index * segment_bytes).await;
            if !matches!(outcome, Ok(Outcome::Fetched)) {
                break;
            }
        }
        // Even after a failure: if the newest of them has arrived, only recovery can make it part of the log.
        if self.files.has_data_at(min - segment_bytes).await? {
            self.needs_restart = true;
            // The generations table may have gained deletions meanwhile.
            save_deletions_in(self.repair, offered..min).await?;
        }
        outcome
    }
}

/// Tells recovery of the topics that were deleted in this part of the log, so that their messages do not return.
async fn save_deletions_in(repair: &Repair, log: Range<u64>) -> Result<(), StoreError> {
    let generations = repair.shard.generations.borrow().clone();
    let deleted = Vec::from_iter(generations.deleted_topics().filter(|(_, at)| *at > log.start && *at <= log.end));
    if deleted.is_empty() {
        return Ok(());
    }
    deletions_file::record(repair.control.local(), deleted.iter().map(|(topic, _)| &**topic), |topic| {
        generations.queue_begins(topic)
    })
    .await
}
