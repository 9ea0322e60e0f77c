//! Collects the conflicts between the members of consumer groups, for reports and metrics. Runs on shard 0.
use crate::handlers::Services;
use crate::handlers::untaken_resets;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::rosters::Skipped;
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_monitor::report::Scope;

/// The most groups whose conflicts are listed, and the most conflicts of one group.
const LISTED_MAX: usize = 100;

/// Returns the present conflicts. The report on a single group adds its skipped messages, its untaken resets, and
/// its rate limit if that is reached.
pub(super) async fn conflicts(services: &Services, scope: &Scope) -> Vec<Conflict> {
    let shard = &services.shard;
    let present = &services.control.local().members.conflicts;
    let name = match scope {
        Scope::Node | Scope::All => return present.first(LISTED_MAX, |_| true),
        Scope::Topic(topic) => {
            let clients = services.control.local().clients.borrow();
            let subscribes = |name: &str| clients.group(name).is_some_and(|it| it.subscriptions.contains_key(topic));
            return present.first(LISTED_MAX, subscribes);
        }
        Scope::Group(name) => name.as_str(),
    };
    let mut found = Vec::from_iter(reached_limit(shard, name));
    found.extend(present.of(name));
    found.extend(untaken_resets::conflicts(services, &name.into()).await);
    for ((group, topic), messages) in skipped(shard).await.into_iter().filter(|((group, _), _)| **group == *name) {
        let broker = &shard.config().broker_name;
        let text = format!(
            "Messages of {topic} that one member skipped and another subscribed to, since {broker} started: {messages}."
        );
        found.push(Conflict::new(&group, Kind::Skipped, text));
    }
    found.truncate(LISTED_MAX);
    found
}

fn reached_limit(shard: &Shard, group: &str) -> Option<Conflict> {
    let rate = shard.reached_consume_rate(group)?;
    let broker = shard.config().broker_name.clone();
    let text = format!("The group is held back by its rate limit on {broker}: consume.rate is {rate} per second.");
    let mut found = Conflict::new(&group.into(), Kind::RateLimit, text);
    found.broker = Some(broker);
    Some(found)
}

pub(super) async fn add_metrics(services: &Services, out: &mut Metrics) {
    for conflict in conflicts(services, &Scope::All).await {
        let cause = match conflict.kind {
            Kind::ClientId => "client_id",
            Kind::Refused => "refused",
            _ => "subscriptions",
        };
        out.add(m::MEMBER_CONFLICTS, &[&conflict.group, cause], 1.0);
    }
    for ((group, topic), messages) in skipped(&services.shard).await {
        out.add(m::SKIPPED, &[&topic, &group], messages as f64);
    }
}

async fn skipped(shard: &Rc<Shard>) -> Skipped {
    let mut sum = Skipped::new();
    for (pair, messages) in shard.run_on_all(|owner| async move { owner.rosters.skipped() }).await.into_iter().flatten()
    {
        *sum.entry(pair).or_default() += messages;
    }
    sum
}
