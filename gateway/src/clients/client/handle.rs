//! Receipt handles, and the requests that acknowledge, renew or dead-letter a message.
//!
//! A popped message is invisible to its group for a time. Its handle *expires* when that time ends, and a change of the
//! time gives a new handle. The fields `strict`, `spare`, `renews`, `refuses` and `failures` are UringMQ's additions to
//! Apache's requests (`broker/src/handlers/ack.rs` and `send_back.rs`).
use super::Client;
use super::acks::{self, SETTLE_MAX};
use super::expiry::{self, Acknowledged};
use crate::api::Code;
use crate::base::fault::{Fault, Outcome, refuse};
use crate::cluster::link::{Frame, Request};
use std::fmt::Write as _;
use std::str::SplitAsciiWhitespace;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::headers::pop::{AckMessage, ChangeInvisibleTime};
use uringmq_proto::headers::send::ConsumerSendMsgBack;
use uringmq_proto::names;
use uringmq_proto::receipt::{Receipt, Source};

const BYTES_MAX: usize = 512;
/// The remark suffix with which the broker rejects dead-lettering a message that it no longer stores. The message must
/// still be acknowledged, so that its queue advances.
const GONE: &str = "the message has expired";

/// In a handle's text, stands for a commit log offset that is not known.
const NO_LOG_OFFSET: i64 = -1;
/// In a handle's text, follows the attempt if [`Pushed::is_followed`].
const FOLLOWED: &str = "f";
/// The delay level with which `CONSUMER_SEND_MSG_BACK` stores a dead letter instead of a retry.
const DEAD_LETTER_LEVEL: i32 = -1;

/// What the broker is asked to do with the acknowledgement of an expired handle.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfExpired {
    Refuse,
    Accept,
}

/// The consumer group and topic that a receipt handle belongs to.
pub(crate) struct Subject {
    pub group: String,
    pub topic: String,
}

/// A receipt handle, which identifies one delivery of a message.
#[derive(Clone)]
pub(crate) struct Handle {
    pub subject: Arc<Subject>,
    pub lite_topic: Option<String>,
    /// The broker's POP receipt (`extraInfo`), followed by a space and the message's commit log offset. A push
    /// consumer's has a further field, [`Pushed`].
    pub text: String,
    /// The pop time of the original handle, which the client still holds. Set only after a renewal.
    pub first_pop_ms: Option<i64>,
}

/// What the retry policy needs to know of a delivery to a push consumer. It travels in the handle, so that it also
/// reaches another gateway, or this one after a kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pushed {
    /// The delivery attempt, which counts from 1.
    pub attempt: i32,
    /// Whether the message is ordered, and not the last of its response.
    pub is_followed: bool,
}

/// Whether a delivery counts against the group's retry limit if the message comes again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    Counted,
    Uncounted,
    /// Uncounted only once for each message, so that one which kills its consumers still becomes a dead letter.
    /// A broker that does not know this distinction, such as Apache's, counts it.
    Spared,
}

/// Why a consumer changes a message's invisible time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A push consumer reports a failure.
    Failure,
    /// The application has chosen the time, either after a failure or to go on working.
    Application,
    /// The next delivery is not to count as another attempt.
    Suspension,
}

/// Who changes an invisible time.
#[derive(Clone, Copy)]
enum Changer {
    Consumer(Reason),
    /// The consumer still holds the handle with this pop time.
    Gateway {
        first_pop_ms: i64,
    },
}

pub(crate) fn text_of(receipt: &Receipt<'_>, log_offset: i64) -> String {
    format!("{} {log_offset}", receipt.text())
}

impl Handle {
    pub(crate) fn new(subject: Arc<Subject>, lite_topic: Option<&str>, text: String) -> Self {
        Handle { subject, lite_topic: lite_topic.map(str::to_owned), text, first_pop_ms: None }
    }

    pub(crate) fn mark_pushed(&mut self, pushed: Pushed) {
        let followed = if pushed.is_followed { FOLLOWED } else { "" };
        let _ = write!(self.text, " {}{followed}", pushed.attempt); // Writing to a `String` cannot fail.
    }

    /// Returns `None` unless this is the handle with which a push consumer got its message.
    pub(crate) fn pushed(&self) -> Option<Pushed> {
        let field = self.added_fields(&self.receipt().ok()?).nth(1)?;
        let attempt = field.trim_end_matches(FOLLOWED).parse().ok()?;
        Some(Pushed { attempt, is_followed: field.ends_with(FOLLOWED) })
    }

    /// The name of the broker group that has the message.
    pub(crate) fn broker(&self) -> Outcome<&str> {
        self.receipt().map(|receipt| receipt.broker_name)
    }

    fn receipt(&self) -> Outcome<Receipt<'_>> {
        if self.text.len() > BYTES_MAX {
            return refuse(Code::InvalidReceiptHandle, format!("receipt_handle has more than {BYTES_MAX} bytes"));
        }
        Receipt::parse(&self.text)
            .map_err(|error| Fault::new(Code::InvalidReceiptHandle, format!("receipt_handle: {error}")))
    }

    /// Returns the parsed receipt and the topic that stores the message, which may be a POP retry topic.
    fn receipt_and_topic(&self) -> Outcome<(Receipt<'_>, String)> {
        let (receipt, Subject { group, topic }) = (self.receipt()?, &*self.subject);
        let stored_in = match receipt.source {
            Source::Topic => topic.clone(),
            source => names::pop_retry_topic(group, topic, source == Source::RetryV2),
        };
        Ok((receipt, stored_in))
    }

    /// The fields that follow the broker's receipt.
    fn added_fields(&self, receipt: &Receipt<'_>) -> SplitAsciiWhitespace<'_> {
        self.text.strip_prefix(&receipt.text()).unwrap_or_default().split_ascii_whitespace()
    }

    fn log_offset(&self, receipt: &Receipt<'_>) -> Option<i64> {
        self.added_fields(receipt).next()?.parse().ok()
    }

    async fn ask(&self, client: &Client, broker: &str, code: i32, ext: &[(&str, Value<'_>)]) -> Outcome<Frame> {
        client.ask_master(&self.subject.topic, broker, Request::new(code, ext, SETTLE_MAX)).await
    }

    pub(crate) async fn acknowledge(&self, client: &Arc<Client>) -> Outcome<()> {
        let (receipt, Subject { group, topic }) = (self.receipt()?, &*self.subject);
        let bit_in_batch = if self.lite_topic.is_none() { acks::bit_of(&receipt) } else { None };
        match bit_in_batch {
            Some(bit) => acks::add(client, topic, group, &receipt, bit).await.expect("every batch is stored or fails"),
            None => {
                let response = Box::pin(self.acknowledge_alone(client, IfExpired::Refuse)).await?;
                let index_of_only_pop = 0;
                Acknowledged::new(index_of_only_pop, &receipt).check(&response)
            }
        }
    }

    async fn acknowledge_alone(&self, client: &Client, if_expired: IfExpired) -> Outcome<Frame> {
        let (receipt, topic) = self.receipt_and_topic()?;
        let header = AckMessage {
            consumer_group: &self.subject.group,
            topic: &topic,
            queue_id: receipt.queue_id,
            extra_info: &self.text,
            offset: receipt.queue_offset,
            lite_topic: self.lite_topic.as_deref(),
        };
        let mut ext = header.ext();
        ext.extend((if_expired == IfExpired::Refuse).then(expiry::strict));
        self.ask(client, receipt.broker_name, request::ACK_MESSAGE, &ext).await
    }

    /// Changes the invisible time and returns the replacement handle.
    pub(crate) async fn change(&self, client: &Client, invisible_ms: i64, reason: Reason) -> Outcome<Handle> {
        let attempt = if reason == Reason::Suspension { Attempt::Uncounted } else { Attempt::Counted };
        self.replace(client, invisible_ms, attempt, Changer::Consumer(reason)).await
    }

    /// Changes the invisible time on the gateway's own initiative. The broker rejects this if the client has already
    /// acknowledged or changed the message through any gateway.
    pub(crate) async fn renew(&self, client: &Client, invisible: Duration, attempt: Attempt) -> Outcome<Handle> {
        let first_pop_ms = self.first_pop_ms.unwrap_or(self.receipt()?.pop_ms);
        self.replace(client, invisible.as_millis() as i64, attempt, Changer::Gateway { first_pop_ms }).await
    }

    /// Sends `CHANGE_MESSAGE_INVISIBLETIME`, and builds the new handle.
    async fn replace(&self, client: &Client, invisible_ms: i64, attempt: Attempt, changer: Changer) -> Outcome<Handle> {
        let (receipt, topic) = self.receipt_and_topic()?;
        let header = ChangeInvisibleTime {
            consumer_group: &self.subject.group,
            topic: &topic,
            queue_id: receipt.queue_id,
            extra_info: &self.text,
            offset: receipt.queue_offset,
            lite_topic: self.lite_topic.as_deref(),
            invisible_ms,
            suspend: attempt == Attempt::Uncounted,
        };
        let mut ext = header.ext();
        ext.push(expiry::strict());
        ext.extend((attempt == Attempt::Spared).then(|| ("spare", true.into())));
        let (refuses, first_pop_ms) = match changer {
            Changer::Consumer(Reason::Failure) => (Some("true"), None),
            Changer::Consumer(Reason::Application) => (Some("ifSooner"), None),
            Changer::Consumer(Reason::Suspension) => (None, None),
            Changer::Gateway { first_pop_ms } => (None, Some(first_pop_ms)),
        };
        ext.extend(refuses.map(|when| ("refuses", when.into())));
        ext.extend(first_pop_ms.map(|ms| ("renews", ms.into())));
        let changed = self.ask(client, receipt.broker_name, request::CHANGE_MESSAGE_INVISIBLETIME, &ext).await?;
        let new = Receipt {
            start_offset: receipt.queue_offset,
            pop_ms: changed.number("popTime")?,
            invisible_ms: changed.number("invisibleTime")?,
            revive_queue: changed.number("reviveQid")?,
            ..receipt
        };
        Ok(Handle {
            text: text_of(&new, self.log_offset(&receipt).unwrap_or(NO_LOG_OFFSET)),
            first_pop_ms,
            ..self.clone()
        })
    }

    /// Stores the message as a dead letter, and then acknowledges it. An expired handle is accepted, because clients
    /// retry a rejected call forever. `failures` is the number of failed deliveries, if it is known.
    pub(crate) async fn dead_letter(&self, client: &Client, failures: Option<i32>) -> Outcome<()> {
        let (receipt, topic) = self.receipt_and_topic()?;
        let Some(offset) = self.log_offset(&receipt).filter(|offset| *offset >= 0) else {
            return refuse(Code::InvalidReceiptHandle, "receipt_handle has no commit log offset");
        };
        let header = ConsumerSendMsgBack {
            offset,
            group: &self.subject.group,
            delay_level: DEAD_LETTER_LEVEL,
            origin_msg_id: None,
            origin_topic: Some(&topic),
            unit_mode: false,
            max_reconsume_times: Some(0),
        };
        let mut ext = header.ext();
        ext.extend(failures.map(|count| ("failures", i64::from(count).into())));
        ext.extend(self.lite_topic.as_deref().map(|lite| ("liteTopic", lite.into())));
        let stored = self.ask(client, receipt.broker_name, request::CONSUMER_SEND_MSG_BACK, &ext).await;
        stored.map(drop).or_else(|fault| if fault.message.ends_with(GONE) { Ok(()) } else { Err(fault) })?;
        match self.acknowledge_alone(client, IfExpired::Accept).await {
            Err(fault) if fault.code != Code::InvalidReceiptHandle => Err(fault),
            _ => Ok(()),
        }
    }
}
