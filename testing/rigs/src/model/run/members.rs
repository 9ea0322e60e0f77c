//! The operations of the model rig that create and delete groups, and let members join and leave them. A *member* is
//! one consumer, with the messages that it has received and not yet settled.
//!
//! To *settle* a message is to apply a [`Verdict`] to it, such as an acknowledgement. Each operation acts on the
//! broker, and tells the model what it did: `model.update` changes a group's *account*, the record of what that group
//! is owed. `Run::members` has the members of all groups, and a group exists for the run as long as it has one.
//! `Run::applies` has already ensured that any group or member that an operation needs exists.
use super::{Run, Stop};
use crate::model::clients::{self, Consumer, Handle, Profile};
use crate::model::ops::{Exit, Filter, Group, MemberId, Mode, Offsets, Topic, Verdict};
use crate::model::reference::{Fault, Lease, Source};
use crate::model::subject::Addresses;
use uringmq_bench::support::error::BenchError;

pub(super) struct Member {
    pub(super) consumer: Box<dyn Consumer>,
    client_id: String,
    pub(super) mode: Mode,
    pub(super) filter: Filter,
    /// Each unsettled message, as the model knows it and as the client needs it to settle it.
    pub(super) held: Vec<(Lease, Handle)>,
}

impl Member {
    pub(super) fn holds_messages(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn holds_ordered_retry(&self) -> bool {
        self.mode.is_ordered() && self.held.iter().any(|(lease, _)| lease.delivery.source == Source::Retry)
    }

    pub(super) fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        self.consumer.reconnect(addresses)
    }

    /// Handles a topic deletion or an offset reset. A pull consumer drops the messages that it holds from the topic's
    /// queues; other consumers keep their stale handles.
    pub(super) fn forget(&mut self, topic: Topic) {
        self.consumer.forget(topic);
        if self.mode == Mode::Pull {
            self.held.retain(|(lease, _)| lease.delivery.topic != topic || lease.delivery.source == Source::Retry);
        }
    }
}

impl Run<'_> {
    pub(super) fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.get_mut(&id).expect("operations on a missing member are skipped")
    }

    pub(super) fn members_of(&self, group: Group) -> Vec<MemberId> {
        self.members.keys().copied().filter(|id| id.group == group).collect()
    }

    /// Keeps the member subscribed to its group's topics, and to `more`.
    pub(super) fn heartbeat(&mut self, id: MemberId, more: Option<Topic>) -> Result<(), BenchError> {
        let mut topics = self.topics_of(id.group);
        topics.extend(more.filter(|topic| !topics.contains(topic)));
        self.member(id).consumer.subscribe(&topics)
    }

    fn connect(&mut self, id: MemberId, mode: Mode, filter: Filter) -> Result<(), BenchError> {
        let profile = Profile::new(id.group, mode, filter);
        let client_id = profile.client_id.clone();
        let consumer = clients::consumer(self.addresses, profile)?;
        self.members.insert(id, Member { consumer, client_id, mode, filter, held: Vec::new() });
        Ok(())
    }

    fn dismiss_all(&mut self, group: Group) -> Result<(), BenchError> {
        for id in self.members_of(group) {
            self.member(id).consumer.leave()?;
            self.members.remove(&id);
        }
        Ok(())
    }

    /// Creates the group, or replaces its members by one of this mode. They first fail all that they hold.
    pub(super) fn put_group(&mut self, group: Group, mode: Mode, filter: Filter) -> Result<(), Stop> {
        self.settle_all(group, Verdict::Fail)?;
        self.dismiss_all(group)?;
        self.admin.put_group(group, mode, self.joined.contains(&group))?;
        self.model.update(group, |account, _| account.set_mode(mode));
        Ok(self.connect(MemberId::first(group), mode, filter)?)
    }

    pub(super) fn delete_group(&mut self, group: Group, offsets: Offsets) -> Result<(), Stop> {
        self.dismiss_all(group)?;
        self.admin.delete_group(group, offsets)?;
        self.model.update(group, |account, log| account.delete(log, offsets));
        Ok(())
    }

    pub(super) fn join(&mut self, id: MemberId, filter: Filter) -> Result<(), Stop> {
        // All members of a group have the same mode.
        let other = self.members_of(id.group)[0];
        self.connect(id, self.members[&other].mode, filter)?;
        self.model.update(id.group, |account, _| account.member_joined());
        if !self.topics_of(id.group).is_empty() {
            self.heartbeat(id, None)?;
        }
        Ok(())
    }

    /// Acknowledges what the ordered push consumers hold, before a clean stop of a broker without a state log.
    ///
    /// Such a stop reserves a push consumer's messages for minutes. Without a state log, a kill can undo a later
    /// acknowledgement. The reservation would then be back, and block the ordered queue for that long.
    pub(super) fn settle_fifo_push_members(&mut self) -> Result<(), Stop> {
        let holders = self.members.iter().filter(|(_, member)| member.mode == Mode::GrpcFifoPush);
        Vec::from_iter(holders.map(|(id, _)| *id)).into_iter().try_for_each(|id| self.settle(id, &[Verdict::Ack]))
    }

    /// Checks the conflicts of subscriptions that the broker reports against the filters that the members have. The
    /// inner error may pass with time, so the caller tries again.
    pub(super) fn compare_conflicts(&mut self, group: Group) -> Result<Result<(), Fault>, Stop> {
        let conflicts = self.admin.conflicts(group)?;
        let members = self.members_of(group).into_iter().map(|id| &self.members[&id]);
        let filters = Vec::from_iter(members.map(|member| (member.client_id.as_str(), member.filter)));
        Ok(self.model.account(group).check_conflicts(&filters, &conflicts))
    }

    pub(super) fn exit(&mut self, id: MemberId, exit: Exit) -> Result<(), Stop> {
        // A long invisible time is shortened first, so that the message returns during the run.
        if self.members[&id].held.iter().any(|(lease, _)| self.outlasts_run(lease)) {
            self.settle(id, &[Verdict::Extend])?;
        }
        // A restart may reserve these messages for a consumer that never returns, so later checks must wait longer.
        self.has_orphans |= self.members[&id].mode.is_push() && self.members[&id].holds_messages();
        if exit == Exit::Leave {
            self.member(id).consumer.leave()?;
        }
        for (lease, _) in self.members.remove(&id).into_iter().flat_map(|member| member.held) {
            self.model.update(id.group, |account, _| account.abandoned(&lease));
        }
        Ok(())
    }
}
