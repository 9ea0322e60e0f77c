//! `PURGE_TOPIC` (UringMQ only): drops a topic's messages, or those before a time.
//!
//! The response names the commit log offset below which messages go. A tool first makes a dry run, and then confirms
//! with that offset, so that what has arrived in between stays.
//!
//! With the field `attributes`, as in a change of the topic, the request only counts what that change would remove.
use crate::control::persist;
use crate::delivery::limits::search;
use crate::delivery::pop;
use crate::handlers::request::Request;
use crate::handlers::{Services, replicated, topic};
use tracing::info;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::topic::PurgeTopic;
use uringmq_proto::names;

/// Handles `PURGE_TOPIC` on shard 0. It responds once the drop is saved and replicated.
pub(crate) async fn purge_topic(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let (shard, limits) = (&services.shard, services.limits);
    let h = PurgeTopic::decode(req.cmd)?;
    ranges::check("before", h.before_ms.unwrap_or(0), 0..=i64::MAX)?;
    ranges::check("logOffset", h.log_offset.unwrap_or(0), 0..=i64::MAX)?;
    if shard.is_slave() {
        let remark = "this broker is a slave, and only its master can purge a topic";
        return Err(BrokerError::refused(code::SLAVE_NOT_AVAILABLE, remark));
    }
    if limits.is_system(h.topic) {
        let remark = format!("topic[{}] is a system topic, and cannot be purged", h.topic);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    if names::is_light_queue(h.topic) {
        let remark = format!("{} is a light queue; purge the topic to which its messages were sent", h.topic);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let topic = shard.topic(h.topic).ok_or_else(|| BrokerError::NoTopic(h.topic.to_owned()))?;

    if let Some(changes) = req.cmd.ext.get("attributes") {
        let changed = topic::with_attributes(services, &topic.config, changes)?;
        return Ok(Response::ok().with("messages", limits.count_removed_by(&topic, &changed).await?));
    }
    let mut cut = shard.marks.readable().0.min(h.log_offset.map_or(u64::MAX, |offset| offset as u64));
    // After the clock was set back, a date that looks like the future can be in the past.
    let before_steady_ms = h.before_ms.map(|date_ms| shard.clock.earliest_of_date(date_ms));
    if let Some(before_ms) = before_steady_ms.filter(|before_ms| *before_ms <= shard.steady_ms()) {
        cut = cut.min(search::cut_for_time(shard, topic.id, before_ms).await?);
    }
    let retries = pop::dropped::count::count(services.pop, services.delay, services.timers, &topic, cut).await?;
    let respond = |messages: u64| {
        let response = Response::ok().with("messages", messages).with("logOffset", cut);
        response.with("retries", retries.count).with("mayHaveMoreRetries", u64::from(retries.is_partial))
    };
    if h.is_dry_run {
        return Ok(respond(limits.count_before(&topic, cut).await?));
    }
    let messages = search::messages_of(&limits.drop_before(&topic, cut).await?, topic.id);
    info!(topic = h.topic, messages, retries = retries.count, log_offset = cut, "topic purged");
    // The drop is saved even if the retries cannot be read.
    let passed = pop::dropped::pass_retries(services.pop, &topic).await;
    persist::save_changed_offsets(services.control.local()).await.map_err(|error| {
        let remark =
            format!("the messages are dropped, but a restart may bring them back until that is saved: {error}");
        BrokerError::refused(code::SYSTEM_ERROR, remark)
    })?;
    passed?;
    replicated::settle(services, respond(messages)).await
}
