//! A simple consumer's waiting receive, for a topic on several broker groups. The client names one broker, but cannot
//! ask the others while it waits, so the gateway does.
//!
//! A waiting pop cannot be withdrawn, and would take messages after the receive has ended. So only pops that do not
//! wait are sent, one at a time, and the first that finds messages ends the receive. In between, the receive waits for
//! the watches of `clients/watches.rs`.
use super::{Consumer, Delivery, LATE_MAX, no_new_message, poll_ms};
use crate::api::{Code, ReceiveMessageRequest, now_ms};
use crate::base::fault::Outcome;
use crate::clients::watches::{Next, Sources};
use crate::cluster::group::Group;
use crate::cluster::link::Request;
use crate::cluster::route::{ANY_BROKER, Route, Target};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use uringmq_proto::codes::request;
use uringmq_proto::headers::pop::Notification;

/// The longest watch. A pop follows each, so this also limits the delay if a broker fails to report a message.
const WATCH: Duration = Duration::from_secs(5);
/// The estimated memory of a watch.
const WATCH_BYTES: usize = 2048;
/// The least duration of a watch after an empty pop. A broker also reports messages that a limit holds back.
const AFTER_NOTHING: Duration = Duration::from_millis(10);
/// The least duration of a watch that reports no message, as while a broker changes its role.
const UNSERVED: Duration = Duration::from_millis(100);
/// The least duration of a watch after a pop has failed.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How often the route is fetched again while a broker group has no master.
const MASTERLESS_POLL: Duration = Duration::from_millis(200);
/// How long a lite consumer waits at one broker before it turns to the next. Lite topics have no `NOTIFICATION`.
const LITE_TURN: Duration = Duration::from_millis(250);

/// Whether the receive may take the messages of any broker. A push consumer has a receive open for each broker, and a
/// repeated attempt id must return to the broker that holds its messages.
pub(super) fn applies(request: &ReceiveMessageRequest, route: &Route) -> bool {
    let waits = request.long_polling_timeout.as_ref().is_none_or(|time| time.ms() > 0);
    let is_simple = !request.auto_renew && request.attempt_id().is_empty();
    route.groups.len() > 1 && is_simple && waits
}

/// The readable masters, beginning with `named`. Clients name the brokers in turn, so no backlog starves another.
fn targets<'a>(route: &'a Route, named: &str) -> Vec<Target<'a>> {
    let mut all = Vec::from_iter(route.masters().filter_map(|(group, _)| route.readable(&group.name).ok()));
    let first = all.iter().position(|target| target.broker == named).unwrap_or(0);
    all.rotate_left(first);
    all
}

pub(super) async fn receive(consumer: &Consumer<'_>, route: Arc<Route>, named: &str) -> Outcome<Delivery> {
    let Consumer { call, topic, .. } = *consumer;
    let until = Instant::now() + Duration::from_millis(poll_ms(call, consumer.request)? as u64);
    let any = route.readable(ANY_BROKER).inspect_err(|_| call.cluster.invalidate_route(topic))?;
    let named = if named == ANY_BROKER { any.broker } else { named };
    let search = Search { consumer, named, until, sources: call.clients.watches.of(consumer.group, topic) };
    let outcome = search.run(route.clone()).await;
    search.sources.pass_on();
    outcome
}

struct Search<'a> {
    consumer: &'a Consumer<'a>,
    /// The broker in the request.
    named: &'a str,
    until: Instant,
    sources: Arc<Sources>,
}

impl Search<'_> {
    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    fn is_doubtful(&self, address: &str) -> bool {
        self.consumer.call.cluster.is_avoided(address) || self.sources.is_failing(address)
    }

    /// Looks the group up at the first master that responds.
    async fn join(&self, route: &Route) -> Outcome<Arc<Group>> {
        let mut targets = targets(route, self.named);
        targets.sort_by_key(|target| self.is_doubtful(target.address));
        let (last, others) = targets.split_last().expect("the caller has found a readable master");
        for target in others {
            if let Ok(group) = self.consumer.join(target.address).await {
                return Ok(group);
            }
        }
        self.consumer.join(last.address).await
    }

    async fn run(&self, mut route: Arc<Route>) -> Outcome<Delivery> {
        let Consumer { call, topic, .. } = *self.consumer;
        let cluster = &call.cluster;
        let group = self.join(&route).await?;
        let Some(receive) = self.consumer.begin().await else { return no_new_message() };
        let (is_ordered, is_lite) = (group.is_ordered(route.is_ordered), group.lite_parent.is_some());
        // Apache's broker does not end a watch when an acknowledgement frees an ordered queue.
        let mut trusts_watches = !is_ordered;
        loop {
            let targets = targets(&route, self.named);
            let addresses = Vec::from_iter(targets.iter().map(|target| target.address));
            self.sources
                .set_masters(&addresses, |address| if cluster.is_avoided(address) { Next::Watch } else { Next::Pop });
            for target in &targets {
                let found = match self.sources.next(target.address) {
                    _ if is_lite => self.pop_lite(&route, target).await?,
                    Next::Pop => self.pop(&route, target, is_ordered).await?,
                    Next::Wait if !trusts_watches && !self.is_doubtful(target.address) => {
                        self.pop(&route, target, is_ordered).await?
                    }
                    Next::Wait => None,
                    Next::Watch => {
                        self.watch(target, is_ordered, Duration::ZERO);
                        None
                    }
                };
                if let Some(delivery) = found {
                    return Ok(delivery);
                }
            }
            trusts_watches = true;
            // No watch reports a new master or a new broker group, so the wait has a limit.
            let longest = match (is_lite, route.lacks_master()) {
                (true, _) => AFTER_NOTHING,
                (false, true) => MASTERLESS_POLL,
                (false, false) => WATCH,
            };
            receive.wait(self.time_left().min(longest), self.sources.changed.notified()).await;
            if self.time_left().is_zero() || receive.must_end() {
                return self.sources.common_fault().map_or_else(no_new_message, Err);
            }
            if route.lacks_master() {
                cluster.invalidate_route(topic);
            }
            route = cluster.route(topic).await?;
            route.readable(ANY_BROKER)?;
        }
    }

    /// Pops at one broker. Fails only if the named broker refuses the request; otherwise the others may serve it.
    async fn try_pop(&self, route: &Route, target: &Target<'_>, poll: Duration) -> Outcome<Option<Delivery>> {
        let (found, fault) = match self.consumer.pop(route, target, poll).await {
            Ok(delivery) => (Some(delivery), None),
            Err(fault) if fault.code == Code::MessageNotFound => (None, None),
            Err(fault) if fault.is_client_error() && !fault.is_unsent && target.broker == self.named => {
                return Err(fault);
            }
            Err(fault) => (None, Some(fault)),
        };
        self.sources.record_pop(target.address, fault);
        Ok(found)
    }

    async fn pop_lite(&self, route: &Route, target: &Target<'_>) -> Outcome<Option<Delivery>> {
        if self.consumer.call.cluster.is_avoided(target.address) {
            return Ok(None);
        }
        let begun = Instant::now();
        let turn = self.time_left().min(LITE_TURN);
        let found = self.try_pop(route, target, turn).await?;
        if found.is_none() {
            sleep_until(begun + turn).await;
        }
        Ok(found)
    }

    /// Pops without waiting, and watches the broker unless it has more messages.
    async fn pop(&self, route: &Route, target: &Target<'_>, is_ordered: bool) -> Outcome<Option<Delivery>> {
        let found = self.try_pop(route, target, Duration::ZERO).await?;
        let least = match &found {
            Some(delivery) if delivery.leaves_messages() => return Ok(found),
            Some(_) => Duration::ZERO,
            None if self.sources.is_failing(target.address) => AFTER_FAILURE,
            None => AFTER_NOTHING,
        };
        self.watch(target, is_ordered, least);
        Ok(found)
    }

    /// Begins a watch that lasts at least `least`, unless there is one. It may outlast this receive.
    fn watch(&self, target: &Target<'_>, is_ordered: bool, least: Duration) {
        let address = target.address;
        if !self.sources.begin_watch(address) {
            return;
        }
        let Consumer { call, topic, group, .. } = *self.consumer;
        let header = Notification {
            consumer_group: group,
            topic,
            queue_id: target.queue,
            poll_ms: WATCH.as_millis() as i64,
            born_ms: now_ms(),
            order: is_ordered,
            attempt_id: None,
            exp_type: None,
            exp: None,
        };
        let begun = Instant::now();
        let ext = header.ext();
        let asked = self.consumer.client.ask(address, Request::new(request::NOTIFICATION, &ext, WATCH + LATE_MAX));
        let charge = call.cluster.budgets.held.charge(WATCH_BYTES);
        let (cluster, sources) = (call.cluster.clone(), self.sources.clone());
        let (topic, address) = (topic.to_owned(), address.to_owned());
        tokio::spawn(async move {
            let (least, silence) = match asked.await {
                Ok(frame) if frame.head.get("hasMsg") == Some("true") => (least, None),
                // If the broker refuses the watch, the pop that follows finds out whether that matters.
                Ok(_) => (least.max(UNSERVED), None),
                Err(fault) => {
                    cluster.record_fault(&topic, &address, &fault);
                    (UNSERVED, Some(fault))
                }
            };
            // Even a timer that is due waits for the runtime's next millisecond.
            if begun.elapsed() < least {
                sleep_until(begun + least).await;
            }
            sources.end_watch(&address, silence);
            drop(charge);
        });
    }
}
