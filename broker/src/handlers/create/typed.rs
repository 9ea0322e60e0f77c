//! Handles `CREATE_TOPIC_FOR_SEND` (UringMQ only), which a gateway sends before the first gRPC message of a topic. It
//! creates the topic as a remoting send would, with the same rights and limits, but gives it a `message.type`. A topic
//! that exists stays as it is.
use super::{ask_control, with_topic};
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::send_common::admit;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::topics::Template;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::topic::CreateTopicForSend;
use uringmq_proto::names;

pub(crate) fn create_for_send(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = CreateTopicForSend::decode(req.cmd)?;
    admit(&services.shard, h.topic, services.shard.cached_now_ms())?;
    // Only the control shard knows whether a topic that exists has been registered with the NameServers.
    if req.retried { Ok(Response::ok().into()) } else { ask_control(services, req) }
}

pub(super) fn make(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = CreateTopicForSend::decode(req.cmd)?;
    let shard = &services.shard;
    if !names::may_dispatch(h.topic) {
        return Err(BrokerError::NoTopic(h.topic.to_owned()));
    }
    if h.message_type == "LITE" && !shard.config().light_queues() {
        let remark = "a topic of the type LITE needs enableLmq=true and enableMultiDispatch=true";
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    ranges::check_new_topic(&shard.config(), h.topic)?;
    let template = Template {
        default_topic: names::AUTO_CREATE_TOPIC,
        queues: h.queue_nums,
        unit: false,
        enabled: shard.config().auto_create_topic,
        message_type: Some(h.message_type),
    };
    let template_queues = shard.topic(template.default_topic).map_or(0, |topic| topic.config.write_queue_nums);
    with_topic(services, req, (h.topic, h.queue_nums.min(template_queues)), |topics| {
        topics.auto_create(h.topic, template)
    })
}
