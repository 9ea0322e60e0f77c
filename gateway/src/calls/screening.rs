//! Decides which popped messages a consumer gets, and settles the others in its place.
use super::popped::Popped;
use super::trace;
use crate::base::outgoing;
use crate::clients::client::Client;
use crate::clients::quirks::Quirks;
use crate::cluster::group::Group;
use futures_util::future::join_all;
use std::sync::Arc;
use tracing::warn;
use uringmq_proto::body::heartbeat::SubscriptionData;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;

/// More than the conversion of an uncompressed record can add to its size.
const GROWTH_BYTES_MAX: usize = 256 * 1024;
/// How much of a batch stays converted after it was measured. The rest is converted again when it is sent.
const KEPT_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Deliver,
    DeadLetter,
    /// Acknowledge it unseen.
    Skip,
}

/// What a receive requires of its messages.
pub(super) struct Screen<'a> {
    pub client: &'a Arc<Client>,
    pub filter: &'a SubscriptionData,
    pub group: &'a Group,
    /// The broker that the messages come from.
    pub address: &'a str,
}

impl Screen<'_> {
    /// Returns the messages to deliver. Those that have exhausted their attempts, or that the client cannot receive,
    /// are dead-lettered. New ones that matched only by a tag hash collision are acknowledged.
    pub(super) async fn retain_deliverable(&self, all: Vec<Popped>) -> Vec<Popped> {
        let attempts_max = self.attempts_max(&all).await;
        let bytes_max = Quirks::of(self.client.language).response_bytes_max;
        let (mut kept, mut others) = (Vec::with_capacity(all.len()), Vec::new());
        let mut kept_bytes = 0;
        for mut popped in all {
            let verdict = if !self.matches(&popped) {
                Verdict::Skip
            } else if popped.has_exhausted(attempts_max) {
                Verdict::DeadLetter
            } else if let Some(bytes_max) = bytes_max.filter(|bytes_max| may_exceed(&popped, *bytes_max)) {
                Box::pin(self.measure(&mut popped, bytes_max, &mut kept_bytes)).await
            } else {
                Verdict::Deliver
            };
            match verdict {
                Verdict::Deliver => kept.push(popped),
                Verdict::DeadLetter | Verdict::Skip => others.push((popped, verdict)),
            }
        }
        join_all(others.iter().map(|(popped, verdict)| Box::pin(self.settle(popped, *verdict)))).await;
        kept
    }

    /// Refreshes the limit before it applies: it may have been raised during the poll, and a dead letter is final.
    async fn attempts_max(&self, all: &[Popped]) -> i32 {
        let cached = self.group.attempts_max;
        let Some(exhausted) = all.iter().find(|popped| popped.has_exhausted(cached)) else { return cached };
        let current = Box::pin(self.client.cluster.refreshed_group(self.address, &exhausted.handle.subject.group));
        current.await.map_or(cached, |group| group.attempts_max)
    }

    /// A retry is owed to the group whatever its present filter.
    fn matches(&self, popped: &Popped) -> bool {
        let tag = || message::property(outgoing::record_in(&popped.stored)?.properties, prop::TAGS);
        let is_wanted = |tag| self.filter.tags_set.iter().any(|wanted| wanted == tag);
        self.filter.tags_set.is_empty() || popped.is_retry || tag().is_some_and(is_wanted)
    }

    /// Judges a message by the size of its response. One that is too large would make the client drop the whole batch,
    /// at every attempt.
    async fn measure(&self, popped: &mut Popped, bytes_max: usize, kept_bytes: &mut usize) -> Verdict {
        let converted = popped.convert(self.client.language);
        let bytes = popped.response_bytes(&converted);
        if bytes <= bytes_max && converted.is_decompressed() {
            *kept_bytes += bytes;
            if *kept_bytes <= KEPT_BYTES_MAX {
                popped.keep(converted, self.client.cluster.budgets.responses.charge(bytes));
            } else {
                drop(converted);
                tokio::task::yield_now().await;
            }
            return Verdict::Deliver;
        }
        let (group, topic) = (&popped.handle.subject.group, &popped.handle.subject.topic);
        // A copy in the topic that it comes from would be popped again, without end.
        let is_dead_already = *topic == names::dlq_topic(group);
        warn!(
            client = ?self.client.id,
            group,
            topic,
            id = ?converted.id(),
            bytes,
            bytes_max,
            is_decompressed = converted.is_decompressed(),
            "message is too large for this gRPC client; it is left as a dead letter"
        );
        drop(converted);
        tokio::task::yield_now().await;
        if is_dead_already { Verdict::Skip } else { Verdict::DeadLetter }
    }

    async fn settle(&self, popped: &Popped, verdict: Verdict) {
        let outcome = if verdict == Verdict::DeadLetter {
            let stored = popped.handle.dead_letter(self.client, Some(popped.failures)).await;
            stored.inspect(|()| trace::dead_lettered(self.client, popped))
        } else {
            popped.handle.acknowledge(self.client).await
        };
        if let Err(fault) = outcome {
            let client = &self.client.id;
            warn!(?client, fault.message, "failed to dead-letter or skip a message; it will be popped again");
        }
    }
}

fn may_exceed(popped: &Popped, bytes_max: usize) -> bool {
    popped.is_compressed || popped.stored.len() + GROWTH_BYTES_MAX > bytes_max
}
