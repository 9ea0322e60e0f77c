//! Sends a sequence of new messages with equal properties to one queue, in order, for `uringmq admin produce`.
//!
//! Only one request is in flight, so nothing is sent after a failure. A UringMQ broker takes many messages in one
//! `SEND_COPIES` request, all or none; other brokers get one message in each request.
use super::locating::is_unsupported;
use super::outbox::{BATCH_BYTES_MAX, BATCH_MAX};
use super::sending::{Envelope, SendResult, Sender};
use super::{Failure, Outcome};
use crate::time::now_ms;
use uringmq_proto::body::bulk::push_copy;
use uringmq_proto::codes::{request, response};
use uringmq_proto::message::{self, BatchItem, prop};

/// A request that was refused, or whose messages may or may not have been stored.
pub struct FailedRequest {
    pub cause: Failure,
    pub messages: usize,
}

pub struct Producer<'a> {
    pub sender: Sender<'a>,
    /// The number of messages that the broker has confirmed.
    pub sent: u64,
    properties: String,
    /// Halved when a batch is refused as illegal, until it fits the broker's limits or the cause is sent alone.
    batch_max: usize,
}

/// Whether messages with these properties can share a request. Those that wait or go to other queues cannot, and a
/// possible resend needs its own response.
fn may_share_request(properties: &str) -> bool {
    !message::properties(properties).any(|(name, _)| {
        prop::owner(name) == prop::Owner::ClientAlone
            || [prop::START_DELIVER_TIME, prop::DEDUP_KEY, prop::UNIQ_KEY].contains(&name)
    })
}

impl<'a> Producer<'a> {
    pub fn new(sender: Sender<'a>, properties: String) -> Self {
        let batch_max = if may_share_request(&properties) { BATCH_MAX } else { 1 };
        Producer { sender, sent: 0, properties, batch_max }
    }

    /// Sends as many of the first `bodies` as one request takes, and returns a result for each. There must be at least
    /// one body.
    pub fn send_first(&mut self, bodies: &[impl AsRef<[u8]>]) -> Result<Vec<SendResult>, FailedRequest> {
        loop {
            let batch = &bodies[..self.batch_len(bodies)];
            let outcome = match batch {
                [body] => self.send_one(body.as_ref()),
                _ => self.send_batch(batch),
            };
            match outcome {
                Ok(results) => {
                    self.sent += batch.len() as u64;
                    return Ok(results);
                }
                Err(failure) if batch.len() > 1 && is_unsupported(&failure) => self.batch_max = 1,
                Err(Failure { code: Some(response::MESSAGE_ILLEGAL), .. }) if batch.len() > 1 => {
                    self.batch_max = batch.len() / 2;
                }
                Err(cause) => return Err(FailedRequest { cause, messages: batch.len() }),
            }
        }
    }

    fn batch_len(&self, bodies: &[impl AsRef<[u8]>]) -> usize {
        // The first message goes alone, so that a broker which can confirm nothing leaves only one in doubt.
        if self.sent == 0 {
            return 1;
        }
        let mut bytes = 0;
        let fitting = bodies.iter().take(self.batch_max).take_while(|body| {
            bytes += body.as_ref().len() + self.properties.len();
            bytes <= BATCH_BYTES_MAX
        });
        fitting.count().max(1)
    }

    fn send_one(&mut self, body: &[u8]) -> Outcome<Vec<SendResult>> {
        let result = self.sender.send(&self.properties, body)?;
        result.confirmed()?;
        Ok(vec![result])
    }

    fn send_batch(&mut self, bodies: &[impl AsRef<[u8]>]) -> Outcome<Vec<SendResult>> {
        let Envelope { flag, sys_flag, born_ms } = Envelope::born_at(now_ms());
        let mut items = Vec::new();
        let mut ids = Vec::new();
        for body in bodies {
            let properties = &self.sender.with_new_id(&self.properties);
            push_copy(&mut items, born_ms, sys_flag, &BatchItem { flag, body: body.as_ref(), properties });
            ids.push(message::property(properties, prop::UNIQ_KEY).map(str::to_owned));
        }
        // The response has the first message's queue offset, and the offset ids of all.
        let all = self.sender.send_with(request::SEND_COPIES, Envelope::default(), "", &items)?;
        all.confirmed()?;
        let mut offset_ids = all.offset_id.iter().flat_map(|list| list.split(','));
        let result = |(id, place): (Option<String>, i64)| SendResult {
            status: all.status,
            broker: all.broker.clone(),
            queue: all.queue,
            offset: all.offset.map(|first| first + place),
            id,
            offset_id: offset_ids.next().map(str::to_owned),
        };
        Ok(ids.into_iter().zip(0..).map(result).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::sending::encode_properties;

    #[test]
    fn messages_that_wait_or_may_be_resends_are_sent_alone() {
        let shares = |name| may_share_request(&encode_properties(&[(name, Some("1"))]).unwrap());
        assert_eq!([prop::KEYS, prop::TAGS, prop::SHARDING_KEY, "region"].map(shares), [true; 4]);
        assert_eq!([prop::TIMER_DELAY_SEC, prop::DELAY, prop::PRIORITY, prop::DEDUP_KEY].map(shares), [false; 4]);
    }
}
