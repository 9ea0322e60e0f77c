//! Rules that can be broken one at a time, to verify that the model detects the resulting loss.
use uringmq_proto::epochs::Epochs;
use uringmq_proto::in_sync;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A SyncStateSet change without a response stays undecided until a newer set is seen. When broken, the next poll
    /// is taken as its outcome.
    CertainOutcome,
    /// A SyncStateSet change carries the epochs of the set that it was based on. When broken, it carries the newest
    /// known epochs.
    EpochsOfTheSet,
    /// A restarted broker must not resume as master in its old epoch. When broken, it continues that epoch.
    NewEpoch,
    /// The same rule as `NewEpoch`. When broken, the broker resumes and moves the epoch's start to the end of its log.
    FixedEpochStart,
    /// A master ignores controller state that is older than the state it has.
    NewestView,
    /// Acknowledgements wait for every member, connected or not. When broken, they wait only for connected members.
    AbsentCount,
    /// Only members of the SyncStateSet are elected. Breaking this models `enableElectUncleanMaster`.
    CleanElection,
    /// A slave truncates the part of its log that has diverged from the master's.
    Truncation,
    /// A replica is proposed for the SyncStateSet only once it has every record that was acknowledged without it.
    HasAll,
    /// After an unclean stop, a member's log is unverified, and the member is not elected without comparing logs.
    Unverified,
    /// Unverified members compete only if they are a majority of the set. When broken, they compete whenever no
    /// verified broker is alive.
    Majority,
    /// The newest and longest log wins an election. When broken, the smallest id wins.
    LongestLog,
    /// A log counts as verified once it has caught up with a master's. When broken, connecting is enough.
    CaughtUp,
    /// A log must be synced before it counts as verified. When broken, being written is enough.
    SyncedCopy,
    /// A learner is not proposed for the set.
    Learner,
    /// An assumption: the only member of the set does not lose records that it has synced.
    SecondCopy,
    /// A master accepts writes only while it holds a lease.
    Lease,
    /// A lease starts when its request is sent. When broken, it starts when the response arrives.
    LeaseFromSending,
    /// Only a response that names this master in its epoch renews the lease. When broken, any response does.
    NamedMaster,
    /// Without the controller, the lease needs reports from all other members. When broken, one report is enough.
    AllReport,
    /// Without the controller, the lease also needs reports from replicas that are joining the SyncStateSet.
    JoiningReport,
    /// A slave's report supports the lease for one period. When broken, it never expires while the connection seems
    /// open.
    RecentReports,
    /// The lease ends when the master learns of a newer epoch.
    LeaseOfEpoch,
    /// Acknowledgements wait for the members. When broken, the lease is enough, as without `allAckInSyncStateSet`.
    Confirmations,
    /// The winner of an election inherits the SyncStateSet. When broken, it becomes the only member.
    Inheritance,
    /// No broker sees the state between an election and the entry that restores the set.
    AtomicElection,
    /// A winner that crashes before it takes its role declines it, because its log may have become shorter.
    Declining,
    /// An incomplete member is elected only if no complete one can be.
    CompleteFirst,
    /// A complete member goes first only if its log is verified or at least as new.
    TailFirst,
    /// Without `allAckInSyncStateSet`, a master hands over only to a member that has its whole log.
    WholeLog,
    /// A broker that restarts without a controller follows no master of an older epoch than its log's last.
    ResumedEpoch,
}

/// Selects what a search models besides logs, epochs and the SyncStateSet. Modelling everything at once would give too
/// many states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Any member may be elected, as by Apache's controller, and a master's lease never ends.
    Logs,
    /// Adds unverified logs, learners, and one disk that loses synced records.
    Standing,
    Lease,
    /// Acknowledgements wait for no replica, and the only elections are handovers.
    HandOver,
}

/// The rules in force for a search: all of them, or all but `without`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub scope: Scope,
    pub without: Option<Rule>,
    /// Whether the brokers and the controller's leader are of a version whose winners inherit the SyncStateSet.
    pub inherits: bool,
}

impl Rules {
    pub(crate) const fn all(scope: Scope) -> Self {
        Rules { scope, without: None, inherits: false }
    }

    pub(crate) fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub(crate) fn may_lead(&self, own: Option<i32>, given: i32) -> bool {
        let broken = !self.has(Rule::NewEpoch) || !self.has(Rule::FixedEpochStart);
        broken || in_sync::may_lead(own, given)
    }

    /// Whether a broker that already led `epoch` starts it again at the end of its log. True only if
    /// `FixedEpochStart` is broken.
    pub(crate) fn restarts_epoch(&self, epochs: &Epochs, epoch: i32) -> bool {
        !self.has(Rule::FixedEpochStart) && epochs.last().is_some_and(|last| last.epoch == epoch)
    }
}
