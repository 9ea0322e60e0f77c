//! Checks whether a slave's log can be continued from its master's. The HA protocol does not detect a mismatch: a slave
//! with a longer log would receive heartbeats until the master's log grew past it, and then bytes other than those it
//! is missing. Before connecting, the slave therefore queries the master's broker port for the extent of its log
//! (GET_BROKER_RUNTIME_INFO) and for the slave's last record (VIEW_MESSAGE_BY_ID). If the logs disagree,
//! [`crate::replication::log_copy::truncate`] decides what to do.
use crate::control::Control;
use crate::control::registration::Master;
use crate::replication::peers::calls::{self, SyncError};
use std::cell::RefCell;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Value;
use uringmq_proto::fastjson;
use uringmq_proto::types::PhyOffset;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_store::StoreError;
use uringmq_store::state::checkpoint;

/// Why a slave cannot replicate from its master.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Disagreement {
    #[error("slave is ahead of master: its commit log ends at {own}, the master's at {master}")]
    Ahead { own: u64, master: u64 },
    #[error("slave is too far behind: its commit log ends at {own}, but the master's now starts at {master}; {CURE}")]
    Behind { own: u64, master: u64 },
    #[error("commit logs have diverged: the record at {0} differs from the master's")]
    Diverged(PhyOffset),
    /// The slave's log is ahead or has diverged, and [`crate::replication::log_copy::truncate`] has examined it. The
    /// text says that a truncation is scheduled, or why none is.
    #[error("{0}")]
    Settled(String),
    /// The logs could not be compared this time.
    #[error("failed to query the master: {0}")]
    Unknown(#[from] SyncError),
    #[error("{0}")]
    Store(#[from] StoreError),
}

pub(crate) const CURE: &str = "stop this slave, move its store away and start it with an empty one";

/// A connection to the master's broker port, for queries about its commit log.
pub(crate) struct MasterLogClient<'a> {
    shard: &'a Shard,
    master: &'a Master,
    conns: Rc<Conns>,
    conn: RefCell<Rc<Conn>>,
    checks_group: bool,
}

/// The start and end offsets of a commit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub min: u64,
    pub max: u64,
}

impl<'a> MasterLogClient<'a> {
    pub(crate) async fn connect(shard: &'a Shard, master: &'a Master) -> Result<Self, SyncError> {
        Self::open(shard, master, true).await
    }

    /// Connects to a broker that may belong to another group.
    pub(super) async fn connect_unchecked(shard: &'a Shard, master: &'a Master) -> Result<Self, SyncError> {
        Self::open(shard, master, false).await
    }

    async fn open(shard: &'a Shard, master: &'a Master, checks_group: bool) -> Result<Self, SyncError> {
        let conns = Rc::new(Conns::default());
        let conn = RefCell::new(connect(shard, &conns, master, checks_group).await?);
        Ok(MasterLogClient { shard, master, conns, conn, checks_group })
    }

    pub(crate) fn conn(&self) -> Rc<Conn> {
        self.conn.borrow().clone()
    }

    /// Runs `work`, failing its requests once this slave no longer replicates from the master. See
    /// [`calls::while_followed`].
    pub(crate) async fn while_followed<T>(&self, control: &Control, work: impl Future<Output = T>) -> T {
        calls::while_followed(control, self.master, &self.conns, work).await
    }

    /// Queries the bounds of the master's commit log with `GET_BROKER_RUNTIME_INFO`.
    pub(crate) async fn bounds(&self) -> Result<Bounds, SyncError> {
        let answer = calls::call(&self.conn(), request::GET_BROKER_RUNTIME_INFO, &[]).await?;
        let unreadable = |why: String| SyncError::Body { code: request::GET_BROKER_RUNTIME_INFO, why };
        let info: KvTable = fastjson::from_slice(&answer.body).map_err(|e| unreadable(e.to_string()))?;
        let number = |key: &str| {
            let text = info.table.get(key).ok_or_else(|| unreadable(format!("no {key}")))?;
            // The Apache broker reports -1 as the start of an empty log.
            text.parse::<i64>().map(|offset| offset.max(0) as u64).map_err(|_| unreadable(format!("{key} is {text}")))
        };
        Ok(Bounds { min: number("commitLogMinOffset")?, max: number("commitLogMaxOffset")? })
    }

    /// Whether the master has exactly the record `ours` at log offset `at`, according to `VIEW_MESSAGE_BY_ID`.
    ///
    /// # Errors
    /// Fails if the master does not show its log to this broker's user. Callers truncate on `false`, so a refusal must
    /// never pass for it.
    pub(crate) async fn has(&self, at: u64, ours: &[u8]) -> Result<bool, SyncError> {
        if let Some(theirs) = self.record_at(at).await? {
            return Ok(theirs == ours);
        }
        // A UringMQ broker shows all its records only to a super user, and only on a connection that has passed the
        // request below. To others, those of the state log, dropped ones and those of deleted topics are absent.
        self.check_super_user().await?;
        Ok(self.record_at(at).await?.is_some_and(|theirs| theirs == ours))
    }

    /// Fails if a UringMQ master refuses a request that needs a super user.
    async fn check_super_user(&self) -> Result<(), SyncError> {
        match calls::call(&self.conn(), request::GET_GROUP_IDENTITY, &[]).await {
            Err(error) if !error.is_unsupported() => Err(error),
            _ => Ok(()),
        }
    }

    /// If no record starts at `at`, an Apache master may respond with arbitrary bytes. They can exceed the frame limit,
    /// which closes the connection. So if the connection closes twice while the master still serves other requests, the
    /// record counts as absent.
    async fn record_at(&self, at: u64) -> Result<Option<Vec<u8>>, SyncError> {
        let ext = [("offset", Value::I64(at as i64))];
        for _ in 0..2 {
            match calls::call(&self.conn(), request::VIEW_MESSAGE_BY_ID, &ext).await {
                Ok(theirs) => return Ok(Some(theirs.body)),
                Err(error) if says_no_record(&error) => return Ok(None),
                Err(SyncError::Call(CallError::Closed(_))) => {}
                Err(e) => return Err(e),
            }
            let again = connect(self.shard, &self.conns, self.master, self.checks_group).await?;
            self.conn.replace(again);
            self.bounds().await?;
        }
        Ok(None)
    }
}

/// `SYSTEM_ERROR` also stands for a refusal by ACL 1.0 and for a failed read, so only the remark can tell. Apache's broker
/// takes any four bytes for the size of a record, and throws an exception if they are negative.
fn says_no_record(error: &SyncError) -> bool {
    let SyncError::Refused { answered: response::SYSTEM_ERROR, remark, .. } = error else { return false };
    remark.starts_with("can not find message") || remark.starts_with("java.lang.")
}

async fn connect(shard: &Shard, conns: &Rc<Conns>, to: &Master, checks_group: bool) -> Result<Rc<Conn>, SyncError> {
    if checks_group {
        calls::connect(shard, conns, &to.broker).await
    } else {
        calls::connect_unchecked(shard, conns, &to.broker, Rc::new(NoService)).await
    }
}

impl Drop for MasterLogClient<'_> {
    fn drop(&mut self) {
        self.conns.close_all("asked");
    }
}

/// Checks that the master can continue this slave's log, which ends at offset `own`. An empty log always passes.
pub(crate) async fn check(shard: &Rc<Shard>, master: &Master, own: u64) -> Result<(), Disagreement> {
    if own == 0 {
        return Ok(());
    }
    let client = MasterLogClient::connect(shard, master).await?;
    let there = client.bounds().await?;
    compare_ends(own, there)?;
    let last = last_record(shard).await?;
    let Some(ours) = shard.stored_record(last, 0).await? else { return Ok(()) }; // no local record to compare
    if last.0 < there.min {
        return Ok(()); // the record has expired on the master
    }
    if client.has(last.0, &ours).await? { Ok(()) } else { Err(Disagreement::Diverged(last)) }
}

fn compare_ends(own: u64, there: Bounds) -> Result<(), Disagreement> {
    match own {
        own if own > there.max => Err(Disagreement::Ahead { own, master: there.max }),
        own if own < there.min => Err(Disagreement::Behind { own, master: there.min }),
        _ => Ok(()),
    }
}

/// Returns the log offset of the last known record: the last that this shard dispatched or the checkpoint's, whichever
/// is later.
pub(crate) async fn last_record(shard: &Rc<Shard>) -> Result<PhyOffset, StoreError> {
    let root = shard.config().store_root.clone();
    let checkpointed = checkpoint::read(&shard.io, &root).await?.logics_phy;
    shard.take_quiet_hints();
    Ok(checkpointed.max(shard.dispatch.last().0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_or_a_failed_read_is_no_missing_record() {
        let refused = |answered, remark: &str| SyncError::Refused { code: 0, answered, remark: remark.to_owned() };
        for remark in ["can not find message by the offset, 7", "java.lang.IllegalArgumentException: newLimit < 0"] {
            let absent = refused(response::SYSTEM_ERROR, remark);
            assert!(says_no_record(&absent) && absent.is_answer(), "{remark}");
        }
        assert!(!says_no_record(&refused(response::SYSTEM_ERROR, "Input/output error (os error 5)")));
        for (answered, remark, is_denial) in [
            (response::SYSTEM_ERROR, "org.apache.rocketmq.acl.common.AclException: No acl config", true),
            (response::NO_PERMISSION, "this needs a super user.", true),
            (response::SYSTEM_BUSY, "[REJECTREQUEST]", false),
        ] {
            let refusal = refused(answered, remark);
            assert!(!says_no_record(&refusal) && !refusal.is_answer(), "{remark}");
            assert_eq!(refusal.is_denial(), is_denial, "{remark}");
        }
    }

    #[test]
    fn a_log_end_outside_the_masters_bounds_is_rejected() {
        let there = Bounds { min: 50, max: 100 };
        assert!(matches!(
            compare_ends(101, Bounds { min: 0, ..there }),
            Err(Disagreement::Ahead { own: 101, master: 100 })
        ));
        assert!(matches!(compare_ends(49, there), Err(Disagreement::Behind { own: 49, master: 50 })));
        assert!(compare_ends(100, there).is_ok() && compare_ends(50, there).is_ok());
    }
}
