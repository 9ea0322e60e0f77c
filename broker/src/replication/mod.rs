//! Both sides of Apache's default HA protocol and, in controller mode, its auto-switch HA protocol: a master sends its
//! log to the slaves that connect, and a slave replicates from its master. Runs on one shard, which is not the writer's
//! if another is available. On a master, replication is one more reader of the log and one more condition for
//! acknowledging a send. On a slave, it is the writer's only input.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.
pub(crate) mod peers;

pub mod election;

pub(crate) mod repair;

pub(crate) mod state;

pub(crate) mod log_copy;

pub(crate) mod acting;

use crate::replication::election::state::ControllerModeState;
use crate::replication::log_copy::slave::Following;
use crate::replication::log_copy::truncate;
use crate::replication::peers::connected_slave::ConnectedSlave;
use crate::replication::peers::slaves::Slaves;
use smallvec::SmallVec;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::replication::copies::{self, SlaveProgress};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::mesh::Msg;
use uringmq_proto::body::stats::{HaClientRuntimeInfo, HaConnectionInfo, HaRuntimeInfo};
use uringmq_proto::in_sync::ALONE;

/// The replication state, kept on the replication shard.
pub(crate) struct Replication {
    pub(crate) shard: Rc<Shard>,
    /// On a master: the connected slaves.
    pub slaves: Slaves,
    /// On a slave: the status of its connection to the master.
    pub following: Following,
    pub truncation: truncate::Truncation,
    /// The epochs and the SyncStateSet. `None` outside controller mode.
    pub switch: Option<ControllerModeState>,
    /// Restarts the broker when a slave's log must be truncated or moved aside.
    pub stop: StopHandle,
}

impl Replication {
    pub(crate) fn new(shard: Rc<Shard>, stop: StopHandle, switch: Option<ControllerModeState>) -> Self {
        Replication {
            shard,
            slaves: Default::default(),
            following: Default::default(),
            truncation: Default::default(),
            switch,
            stop,
        }
    }

    /// Wakes each slave's sending task after the log has grown.
    pub(crate) fn wake_senders(&self) {
        self.slaves.all().iter().for_each(|slave| slave.bell.set());
    }

    /// Recomputes the replicated watermark after a slave's report or a SyncStateSet change, and notifies the writer if
    /// it moved.
    fn update_replicated(&self) {
        let shard = &self.shard;
        let config = shard.config.borrow();
        self.count_in_sync();
        if !config.awaits_slaves(shard.marks.in_sync()) {
            return;
        }
        if config.all_in_sync()
            && let Some(switch) = &self.switch
        {
            let before = shard.marks.replicated.load(Ordering::Acquire);
            let confirmed = |id| self.slaves.report_of(shard, id);
            let mark = switch.sync_set().confirm_offset(confirmed, before, shard.marks.readable().0);
            assert!(before == ALONE || before <= mark, "the confirmed offset would move back from {before} to {mark}");
            if mark != ALONE {
                assert_written(shard, mark);
            }
            if shard.marks.replicated.swap(mark, Ordering::AcqRel) != mark {
                shard.mesh.push(shard.writer_shard, Msg::Replicated);
            }
            return;
        }
        let progress = |slave: &Rc<ConnectedSlave>| SlaveProgress {
            replica: slave.id(),
            brought: slave.brought(),
            confirmed: slave.confirmed(shard),
        };
        let all_progress: SmallVec<SlaveProgress, 8> = self.slaves.all().iter().map(progress).collect();
        let mark = copies::replicated_offset(&all_progress, config.copies(shard.marks.in_sync()));
        assert_written(shard, mark);
        if shard.marks.replicated.fetch_max(mark, Ordering::AcqRel) < mark {
            shard.mesh.push(shard.writer_shard, Msg::Replicated);
        }
    }

    /// Updates the number of in-sync replicas, outside controller mode. Also runs on a timer, because a stalled slave
    /// reports nothing while it falls behind.
    pub(crate) fn count_in_sync(&self) {
        if self.switch.is_some() {
            return;
        }
        let least = least_in_sync(&self.shard);
        let is_in_sync = |slave: &&Rc<ConnectedSlave>| slave.has_reported() && slave.acked() >= least;
        let slaves = self.slaves.all().iter().filter(is_in_sync).count() as u64;
        self.shard.marks.in_sync.store(1 + slaves, Ordering::Relaxed);
    }

    /// On a master: the offset up to which every replica in sync has the log, so that no election can take it back.
    /// In controller mode this also records the offset; see [`Self::record_last_upload_offset`].
    pub(crate) fn copied_by_all(&self) -> u64 {
        let shard = &self.shard;
        if let Some(switch) = &self.switch {
            return switch.record_copied(shard, &self.slaves);
        }
        let slaves = self.slaves.all();
        let least = least_in_sync(shard);
        let in_sync = slaves.iter().filter(|slave| slave.has_reported()).map(|slave| slave.confirmed(shard));
        in_sync.filter(|confirmed| *confirmed >= least).min().unwrap_or(u64::MAX)
    }

    /// Records the offset that all members have, so that [`Self::copied_by_all`] still returns it for the last upload
    /// to the tier. Call it before a stopping master resigns: the offset cannot be computed once its epoch has ended.
    /// Does nothing outside controller mode.
    pub(crate) fn record_last_upload_offset(&self) {
        if let Some(switch) = &self.switch {
            switch.record_copied(&self.shard, &self.slaves);
        }
    }

    fn add_slave(&self, slave: Rc<ConnectedSlave>) {
        self.slaves.add(slave);
        self.slaves.publish_count(&self.shard);
    }

    fn remove_slave(&self, slave: &Rc<ConnectedSlave>) {
        let shard = &self.shard;
        if let Some(switch) = &self.switch {
            switch.record_copied(shard, &self.slaves);
        }
        self.slaves.remove(slave);
        if let (Some(switch), Some(id)) = (&self.switch, slave.id())
            && !self.slaves.is_connected(id)
        {
            switch.note_gone(id);
            switch.renew_lease(shard);
            // Shrink the SyncStateSet at once, unless the slave was a learner. A learner disconnects on purpose once it
            // has caught up, and reconnects to join the set.
            if !slave.is_learner() && shard.config.borrow().shrink_on_disconnect {
                switch.departed.set();
            }
        }
        self.count_in_sync();
        self.slaves.publish_count(shard);
    }
}

impl Replication {
    /// Returns the value of [`uringmq_proto::ha::SLAVE_IDS_FIELD`].
    pub(crate) fn slave_ids(&self) -> String {
        let pair = |slave: &Rc<ConnectedSlave>| Some(format!("{}={}", slave.link.peer, slave.id()?));
        Vec::from_iter(self.slaves.all().iter().filter_map(pair)).join(",")
    }

    /// Builds the response body for `GET_BROKER_HA_STATUS`.
    pub(crate) fn status(&self) -> HaRuntimeInfo {
        let shard = &self.shard;
        let end = shard.marks.written.load(Ordering::Acquire) as i64;
        if shard.is_slave() {
            let client = HaClientRuntimeInfo {
                last_read_timestamp: self.following.last_read_ms(),
                last_write_timestamp: self.following.last_write_ms(),
                master_addr: self.following.master(),
                master_flush_offset: 0,
                max_offset: end,
                transferred_byte_in_second: self.following.received.per_second() as i64,
            };
            return HaRuntimeInfo { ha_client_runtime_info: Some(client), master: false, ..HaRuntimeInfo::default() };
        }
        let gap_max = shard.config.borrow().ha_gap_bytes_max as i64;
        let slaves = self.slaves.all();
        let connections = slaves.iter().map(|slave| {
            let acked = slave.acked() as i64;
            HaConnectionInfo {
                addr: slave.link.peer.to_string(),
                // An empty slave reports 0, but the log may start much later: a restored one starts beyond 1 TiB.
                diff: end - acked.max(shard.marks.min().0 as i64),
                in_sync: end - acked <= gap_max,
                slave_ack_offset: acked,
                transfer_from_where: slave.next().map_or(-1, |next| next as i64),
                transferred_byte_in_second: slave.sent.per_second() as i64,
            }
        });
        let ha_connection_info: Vec<HaConnectionInfo> = connections.collect();
        HaRuntimeInfo {
            ha_client_runtime_info: Some(HaClientRuntimeInfo::default()),
            in_sync_slave_nums: ha_connection_info.iter().filter(|slave| slave.in_sync).count() as i32,
            ha_connection_info,
            master: true,
            master_commit_log_max_offset: end,
        }
    }
}

/// Without a controller: the offset that a slave must have reached to count as in sync.
fn least_in_sync(shard: &Shard) -> u64 {
    shard.marks.written.load(Ordering::Acquire).saturating_sub(shard.config.borrow().ha_gap_bytes_max)
}

/// A confirmed offset beyond the log's end would acknowledge later sends that no slave has.
fn assert_written(shard: &Shard, confirmed: u64) {
    let written = shard.marks.written.load(Ordering::Acquire);
    assert!(confirmed <= written, "the confirmed offset {confirmed} would pass the written offset {written}");
}
