//! `DRAIN_BROKER` (UringMQ only): stops or resumes new sends, and counts the messages that have yet to reach their
//! topics, such as half, timer and delayed messages.
//!
//! The draining flag is stored as the write permission of a system topic, so it is saved and replicated with the topic
//! table.
use crate::delivery::delay;
use crate::delivery::pop::revive;
use crate::delivery::timer;
use crate::delivery::transaction;
use crate::handlers::Services;
use crate::handlers::replicated;
use crate::handlers::request::Request;
use tracing::info;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::DrainBroker;
use uringmq_proto::names::{DRAIN_TOPIC, perm};

/// Handles `DRAIN_BROKER` on shard 0.
pub(crate) async fn drain(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = DrainBroker::decode(req.cmd)?;
    if shard.is_slave() {
        return Err(BrokerError::refused(code::SLAVE_NOT_AVAILABLE, "this broker is a slave; drain its master"));
    }
    if let Some(draining) = h.draining {
        info!(draining, by = %req.origin.peer, "drain requested");
        replicated::change(services, set(services, draining)).await?;
    }
    // Count in-flight sends first, then half messages, then timer and delayed messages. Messages move in that order, so
    // one that moves during the count is not missed.
    let appending =
        shard.run_on_all(|each| async move { each.appends.sends_in_flight() }).await.into_iter().sum::<u64>();
    shard.run_on_all(|each| async move { each.caught_up().await }).await;
    let (mut halves, mut delayed) = (0u64, 0);
    transaction::each_open(services.transactions, |_, _| halves += 1).await?;
    let timers =
        timer::behind(services.timers).await + services.timers.waiting() as u64 + revive::unsettled_queues(shard).await;
    let progress = services.delay.progress();
    for level in 1..=shard.appends.delay_levels_ms().len() {
        let (min, end) = delay::bounds_of(shard, level).await?;
        let next = progress.iter().find(|(of, _)| *of as usize == level).map_or(0, |(_, next)| *next);
        delayed += end.saturating_sub(next.max(min));
    }
    let response = Response::ok().with("draining", shard.is_draining.get()).with("appending", appending);
    Ok(response.with("halves", halves).with("timers", timers).with("delayed", delayed))
}

async fn set(services: &Services, draining: bool) -> Result<Response, BrokerError> {
    let (control, perm) = (services.control.local(), if draining { perm::READ } else { perm::READ | perm::WRITE });
    control.topics.store(TopicConfig { perm, ..TopicConfig::new(DRAIN_TOPIC, 1) });
    // A draining broker registers its topics without write permission, so register all of them again.
    control.registration.announce_all();
    control.settle(control.topics_changed(&[DRAIN_TOPIC.into()])).await?;
    services.shard.barrier().await;
    Ok(Response::ok())
}
