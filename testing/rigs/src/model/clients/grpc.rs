//! The gRPC consumers of the model rig: simple, push, FIFO and lite.
use super::consumer::*;
use super::session::{Session, await_cache, check};
use super::{id_in, lite_topic};
use crate::model::ops::{Filter, Mode, QUEUES_MAX, Topic, Verdict};
use crate::model::reference::{Delivery, Settlement, Source};
use crate::model::subject::Addresses;
use std::time::Instant;
use uringmq_bench::support::error::BenchError;
use uringmq_gateway::api::*;

/// Settings of this age are sent again, because the gateway forgets those of a client that sends no heartbeats.
const SETTINGS_AGE_MAX_S: u64 = 60;

pub(super) struct GrpcConsumer {
    session: Session,
    client_id: String,
    group: Option<Resource>,
    mode: Mode,
    filter: Filter,
    /// The topics in the settings last sent to the gateway, or `None` if the settings must be sent again.
    subscribed: Option<Vec<Topic>>,
    subscribed_at: Instant,
}

fn expression_of(filter: Filter) -> Option<FilterExpression> {
    Some(FilterExpression { kind: FilterType::Tag.into(), expression: filter.to_string() })
}

fn handle_of(message: Message, topic: Topic) -> Result<Handle, BenchError> {
    let system = message.system_properties.unwrap_or_default();
    let receipt = system.receipt_handle.unwrap_or_default();
    let mut parsed = parse_receipt(&receipt)?;
    if let Some(queue) = (0..QUEUES_MAX).find(|queue| system.lite_topic == Some(lite_topic(*queue))) {
        parsed.queue_id = queue as i32;
    }
    let delivery = Delivery { id: id_in(&message.body)?, topic, source: source_of(&parsed) };
    Ok(Handle { delivery, receipt, record: Vec::new() })
}

impl GrpcConsumer {
    pub(super) fn new(addresses: Addresses, profile: Profile) -> Result<Self, BenchError> {
        let Profile { group, mode, filter, client_id, .. } = profile;
        let session = Session::connect(addresses.grpc, &client_id)?;
        Ok(GrpcConsumer {
            session,
            client_id,
            group: Resource::named(group.name()),
            mode,
            filter,
            subscribed: None,
            subscribed_at: Instant::now(),
        })
    }

    fn client_type(&self) -> i32 {
        i32::from(match self.mode {
            mode if mode.is_push() => ClientType::PushConsumer,
            Mode::Lite => ClientType::LiteSimpleConsumer,
            _ => ClientType::SimpleConsumer,
        })
    }

    fn send_settings(&mut self, topics: &[Topic]) -> Result<(), BenchError> {
        topics.iter().try_for_each(|topic| self.session.await_route(*topic, None))?;
        let entry = |topic: &Topic| SubscriptionEntry {
            topic: Resource::named(topic.name()),
            expression: expression_of(self.filter),
        };
        let group = self.group.clone();
        let subscriptions = topics.iter().map(entry).collect();
        let pub_sub = Some(PubSub::Subscription(Subscription { group, subscriptions, ..Default::default() }));
        let settings = Settings { client_type: Some(self.client_type()), pub_sub, ..Default::default() };
        await_cache("Telemetry", || {
            let reply = self.session.exchange(settings.clone())?;
            Ok(matches!(reply, Some(PubSub::Subscription(given)) if given.fifo() == self.mode.is_ordered()))
        })?;
        if topics.contains(&Topic::Chat) {
            let request = SyncLiteSubscriptionRequest {
                action: LiteSubscriptionAction::CompleteAdd.into(),
                topic: Resource::named(Topic::Chat.name()),
                group: self.group.clone(),
                lite_topic_set: (0..QUEUES_MAX).map(lite_topic).collect(),
                ..Default::default()
            };
            self.session.succeed("SyncLiteSubscription", &request)?;
        }
        Ok(())
    }

    fn request(&self, handle: &mut Handle, verdict: Verdict) -> Result<(), BenchError> {
        let group = self.group.clone();
        let topic = Resource::named(handle.delivery.topic.name());
        let receipt_handle = handle.receipt.clone();
        let message_id = super::unique_key(handle.delivery.id);
        let lite_topic = match handle.delivery.source {
            Source::Queue(position) if self.mode == Mode::Lite => Some(lite_topic(position.queue)),
            _ => None,
        };
        match verdict {
            Verdict::Ignore => Ok(()),
            Verdict::Ack => {
                let entries = vec![AckMessageEntry { message_id, receipt_handle, lite_topic }];
                self.session.succeed("AckMessage", &AckMessageRequest { group, topic, entries })
            }
            Verdict::DeadLetter => {
                let request = ForwardMessageToDeadLetterQueueRequest {
                    group,
                    topic,
                    receipt_handle,
                    message_id,
                    lite_topic,
                    ..Default::default()
                };
                self.session.succeed("ForwardMessageToDeadLetterQueue", &request)
            }
            Verdict::Fail | Verdict::Extend => {
                let invisible_duration = Some(Duration::of_ms(new_invisible_ms(verdict)));
                let request = ChangeInvisibleDurationRequest {
                    group,
                    topic,
                    receipt_handle,
                    invisible_duration,
                    message_id,
                    lite_topic,
                    suspend: None,
                };
                let changed: ChangeInvisibleDurationResponse =
                    self.session.call("ChangeInvisibleDuration", &request)?;
                handle.receipt = changed.receipt_handle;
                check("ChangeInvisibleDuration", changed.status)
            }
        }
    }
}

impl Consumer for GrpcConsumer {
    fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        (self.session, self.subscribed) = (Session::connect(addresses.grpc, &self.client_id)?, None);
        Ok(())
    }

    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), BenchError> {
        if self.subscribed.as_deref() != Some(topics) || self.subscribed_at.elapsed().as_secs() >= SETTINGS_AGE_MAX_S {
            self.send_settings(topics)?;
            self.subscribed = Some(topics.to_vec());
            self.subscribed_at = Instant::now();
        }
        self.session
            .succeed("Heartbeat", &HeartbeatRequest { group: self.group.clone(), client_type: self.client_type() })
    }

    fn receive(&mut self, receive: &Receive) -> Result<Vec<Handle>, BenchError> {
        let topic = Resource::named(receive.topic.name());
        let auto_renew = self.mode.is_push();
        let request = ReceiveMessageRequest {
            group: self.group.clone(),
            message_queue: Some(MessageQueue { topic, id: -1, ..Default::default() }),
            filter_expression: expression_of(self.filter),
            batch_size: receive.most as i32,
            invisible_duration: (!auto_renew).then(|| Duration::of_ms(receive.invisible_ms)),
            auto_renew,
            long_polling_timeout: Some(Duration::of_ms(POLL_MS)),
            attempt_id: Some(receive.attempt_id.clone()),
        };
        let mut handles = Vec::new();
        for content in self.session.receive(&request)? {
            match content {
                Content::Message(message) => handles.push(handle_of(*message, receive.topic)?),
                Content::Status(status) if status.code() != Code::MessageNotFound => {
                    check("ReceiveMessage", Some(status))?
                }
                _ => {}
            }
        }
        Ok(handles)
    }

    fn settle(&mut self, handle: &mut Handle, verdict: Verdict) -> Result<Settlement, BenchError> {
        let verdict = match verdict {
            Verdict::Ignore if self.mode.is_push() => Verdict::Fail,
            Verdict::Extend if self.mode.is_push() => Verdict::Ack,
            _ => verdict,
        };
        timed(verdict, new_invisible_ms(verdict), || match self.request(handle, verdict) {
            Err(BenchError::Refused { code, remark, .. }) => Ok(Some(format!("code {code}, {remark}"))),
            outcome => outcome.map(|()| None),
        })
    }

    fn forget(&mut self, _: Topic) {
        self.subscribed = None;
    }

    fn leave(&mut self) -> Result<(), BenchError> {
        self.session.succeed("NotifyClientTermination", &NotifyClientTerminationRequest { group: self.group.clone() })
    }
}
