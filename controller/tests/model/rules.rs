//! Rules that can be broken one at a time, to verify that the model detects the resulting loss.
use uringmq_proto::epochs::Epochs;
use uringmq_proto::in_sync;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A change without an answer is open until a newer set is seen. Broken: the next look is its outcome.
    CertainOutcome,
    /// A change carries the epochs of the set that it was made from. Broken: the newest that the agent knows.
    EpochsOfTheSet,
    /// A broker that has just started does not lead on in its epoch. Broken: it does.
    NewEpoch,
    /// The same. Broken: it does, and begins the same epoch anew where its log ends.
    NotAnew,
    /// An older view is passed over.
    NewestView,
    /// A member counts, connected or not. Broken: only those that are connected.
    AbsentCount,
    /// Only members of the SyncStateSet are elected. Broken: `enableElectUncleanMaster`.
    CleanElection,
    /// A slave cuts off what is not its master's.
    Truncation,
    /// A replica is proposed once it has all that was acknowledged before it counted.
    HasAll,
    /// A member is not elected on its own after an unclean stop.
    Unverified,
    /// Unverified members compete only if they are a majority of the set. Broken: whenever no other is alive.
    Majority,
    /// The newest and longest log wins. Broken: the smallest id.
    LongestLog,
    /// A log is verified when it has caught up with a master's. Broken: when the slave connects.
    CaughtUp,
    /// That copy is synced by then. Broken: it is only written.
    SyncedCopy,
    /// A learner is not proposed for the set.
    Learner,
    /// An assumption: the only member of the set does not lose records that it has synced.
    SecondCopy,
    /// A master needs a lease.
    Lease,
    /// A lease counts from the sending of the request. Broken: from the response.
    LeaseFromSending,
    /// Only a response that names this master in its epoch renews the lease. Broken: any response.
    NamedMaster,
    /// Without the controller, all other members must report. Broken: any one.
    AllReport,
    /// Joining replicas must report too.
    JoiningReport,
    /// A report counts for one period. Broken: while the connection seems open.
    RecentReports,
    /// The lease ends when the master learns of a newer epoch.
    LeaseOfEpoch,
    /// Acknowledgements wait for the members. Broken: the lease is enough, as without `allAckInSyncStateSet`.
    Confirmations,
}

/// What a search models beside logs, epochs and the SyncStateSet. All at once would be too many states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any member may be elected, as by Apache's controller, and a master's lease never ends.
    Logs,
    /// Unverified logs, learners, and one disk that loses synced records.
    Standing,
    Lease,
}

/// All of them, or all but one.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub scope: Scope,
    pub without: Option<Rule>,
}

impl Rules {
    pub const fn all(scope: Scope) -> Self {
        Rules { scope, without: None }
    }

    pub fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn may_lead(&self, own: Option<i32>, given: i32) -> bool {
        let broken = !self.has(Rule::NewEpoch) || !self.has(Rule::NotAnew);
        broken || in_sync::may_lead(own, given)
    }

    /// Whether a master of `epoch` forgets that it was that before.
    pub fn begins_anew(&self, epochs: &Epochs, epoch: i32) -> bool {
        !self.has(Rule::NotAnew) && epochs.last().is_some_and(|last| last.epoch == epoch)
    }
}
