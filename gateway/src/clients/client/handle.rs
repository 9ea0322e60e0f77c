//! A receipt handle, and the requests that settle its message.
use super::Client;
use super::acks::{self, SETTLE_MAX};
use crate::api::{Code, now_ms};
use crate::base::fault::{Fault, Outcome, refuse};
use crate::cluster::link::{Frame, Request};
use std::sync::Arc;
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::headers::pop::{AckMessage, ChangeInvisibleTime};
use uringmq_proto::headers::send::ConsumerSendMsgBack;
use uringmq_proto::names;
use uringmq_proto::receipt::{Receipt, Source};

const BYTES_MAX: usize = 512;

/// Who consumes what.
pub struct Subject {
    pub group: String,
    pub topic: String,
}

/// Names one delivery of a message.
#[derive(Clone)]
pub struct Handle {
    pub subject: Arc<Subject>,
    pub lite_topic: Option<String>,
    /// The broker's receipt, then the message's offset in the commit log.
    pub text: String,
}

pub fn text_of(receipt: &Receipt<'_>, log_offset: i64) -> String {
    format!("{} {log_offset}", receipt.text())
}

impl Handle {
    fn receipt(&self) -> Outcome<Receipt<'_>> {
        if self.text.len() > BYTES_MAX {
            return refuse(Code::InvalidReceiptHandle, format!("receipt_handle has more than {BYTES_MAX} bytes"));
        }
        Receipt::parse(&self.text)
            .map_err(|error| Fault::new(Code::InvalidReceiptHandle, format!("receipt_handle: {error}")))
    }

    /// When the message can be received again, in ms since 1970.
    pub fn visible_ms(&self) -> i64 {
        self.receipt().map_or(0, |receipt| receipt.pop_ms.saturating_add(receipt.invisible_ms))
    }

    /// The receipt of a message that is still invisible.
    fn current(&self) -> Outcome<Receipt<'_>> {
        let receipt = self.receipt()?;
        match receipt.pop_ms.saturating_add(receipt.invisible_ms) > now_ms() {
            true => Ok(receipt),
            // Programs look for the name of the code in the text.
            false => refuse(Code::InvalidReceiptHandle, "receipt handle is expired (INVALID_RECEIPT_HANDLE)"),
        }
    }

    /// As `current`, with the topic of its queue.
    fn valid(&self) -> Outcome<(Receipt<'_>, String)> {
        let (receipt, Subject { group, topic }) = (self.current()?, &*self.subject);
        let stored_in = match receipt.source {
            Source::Topic => topic.clone(),
            source => names::pop_retry_topic(group, topic, source == Source::RetryV2),
        };
        Ok((receipt, stored_in))
    }

    fn log_offset(&self, receipt: &Receipt<'_>) -> Option<i64> {
        self.text.strip_prefix(&receipt.text())?.trim().parse().ok()
    }

    async fn ask(&self, client: &Client, broker: &str, code: i32, ext: &[(&str, Value<'_>)]) -> Outcome<Frame> {
        client.ask_master(&self.subject.topic, broker, Request::new(code, ext, SETTLE_MAX)).await
    }

    pub async fn acknowledge(&self, client: &Arc<Client>) -> Outcome<()> {
        let (receipt, Subject { group, topic }) = (self.current()?, &*self.subject);
        match acks::bit_of(&receipt).filter(|_| self.lite_topic.is_none()) {
            Some(bit) => acks::add(client, topic, group, &receipt, bit).await.expect("every batch is stored or fails"),
            None => Box::pin(self.acknowledge_alone(client)).await,
        }
    }

    async fn acknowledge_alone(&self, client: &Client) -> Outcome<()> {
        let (receipt, topic) = self.valid()?;
        let header = AckMessage {
            consumer_group: &self.subject.group,
            topic: &topic,
            queue_id: receipt.queue_id,
            extra_info: &self.text,
            offset: receipt.queue_offset,
            lite_topic: self.lite_topic.as_deref(),
        };
        self.ask(client, receipt.broker_name, request::ACK_MESSAGE, &header.ext()).await.map(drop)
    }

    /// Returns the handle that takes this one's place. With `suspend`, the next delivery does not count as a further attempt.
    pub async fn change(&self, client: &Client, invisible_ms: i64, suspend: bool) -> Outcome<Handle> {
        let (receipt, topic) = self.valid()?;
        let header = ChangeInvisibleTime {
            consumer_group: &self.subject.group,
            topic: &topic,
            queue_id: receipt.queue_id,
            extra_info: &self.text,
            offset: receipt.queue_offset,
            lite_topic: self.lite_topic.as_deref(),
            invisible_ms,
            suspend,
        };
        let changed =
            self.ask(client, receipt.broker_name, request::CHANGE_MESSAGE_INVISIBLETIME, &header.ext()).await?;
        let new = Receipt {
            start_offset: receipt.queue_offset,
            pop_ms: changed.number("popTime")?,
            invisible_ms: changed.number("invisibleTime")?,
            revive_queue: changed.number("reviveQid")?,
            ..receipt
        };
        Ok(Handle { text: text_of(&new, self.log_offset(&receipt).unwrap_or(-1)), ..self.clone() })
    }

    /// Stores the message as a dead letter, and then acknowledges it.
    pub async fn dead_letter(&self, client: &Client) -> Outcome<()> {
        let (receipt, topic) = self.valid()?;
        let Some(offset) = self.log_offset(&receipt).filter(|offset| *offset >= 0) else {
            return refuse(Code::InvalidReceiptHandle, "receipt_handle has no commit log offset");
        };
        let header = ConsumerSendMsgBack {
            offset,
            group: &self.subject.group,
            delay_level: -1,
            origin_msg_id: None,
            origin_topic: Some(&topic),
            unit_mode: false,
            max_reconsume_times: Some(0),
        };
        self.ask(client, receipt.broker_name, request::CONSUMER_SEND_MSG_BACK, &header.ext()).await?;
        self.acknowledge_alone(client).await
    }
}
