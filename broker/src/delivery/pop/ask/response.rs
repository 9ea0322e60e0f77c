//! Reads the messages that a pop has taken, and builds its response. Runs on the connection's shard.
use super::{Job, Outcome, no_pop};
use crate::delivery::pop::take::{Attempt, Part, Taken};
use std::rc::Rc;
use uringmq_broker_rules::pop::order::Redeliveries;
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_rules::pop::retried::encode_retried;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::history::was_read;
use uringmq_broker_shard::sparse_reads::extents_of;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::receipt::{Infos, Receipt, Source};
use uringmq_proto::record::{self, Found};
use uringmq_store::StoreError;

pub(crate) const FOUND: &str = "FOUND";
/// The remark of a response without messages, whatever the reason.
pub(crate) const NOTHING: &str = "NO_MESSAGE_IN_QUEUE";

impl Job {
    pub(super) fn response(&self, attempt: &Attempt, infos: Infos, taken: &Taken, found: bool) -> Response {
        let response = match (found, self.mode) {
            (true, _) => Response { remark: Some(FOUND.into()), ..Response::ok() },
            (false, Mode::Peek) => Response::err(code::PULL_NOT_FOUND, NOTHING),
            (false, _) => Response::err(code::POLLING_TIMEOUT, NOTHING),
        };
        if self.mode == Mode::Peek {
            return no_pop(response, taken.rest);
        }
        let response = response
            .with("popTime", attempt.pop_ms)
            .with("invisibleTime", attempt.invisible_ms)
            .with("reviveQid", attempt.revive_queue)
            .with("restNum", taken.rest)
            .with("startOffsetInfo", infos.starts)
            .with("msgOffsetInfo", infos.offsets);
        match self.mode {
            Mode::Ordered => response.with("orderCountInfo", infos.counts),
            Mode::Pop | Mode::Peek => response,
        }
    }

    pub(super) async fn read(
        &self,
        shard: &Rc<Shard>,
        attempt: &Attempt,
        taken: &Taken,
    ) -> Result<Outcome, BrokerError> {
        let _reserved = match taken.bytes() {
            0 => None,
            bytes => Some(shard.reserve_response(self.origin, bytes).await?),
        };
        let mut infos = Infos::default();
        let mut body = Vec::with_capacity(taken.bytes());
        for part in &taken.parts {
            self.write_part(shard, attempt, part, &mut infos, &mut body).await?;
        }
        shard.count_response_bytes(body.len());
        let found = !body.is_empty();
        Ok(Outcome { response: self.response(attempt, infos, taken, found).body(body), found })
    }

    /// Appends the messages taken from one queue to the response body. Expired or corrupt records are left out. They
    /// stay unacknowledged, so reviving their checkpoint tries to read them again.
    async fn write_part(
        &self,
        shard: &Rc<Shard>,
        attempt: &Attempt,
        part: &Part,
        infos: &mut Infos,
        body: &mut Vec<u8>,
    ) -> Result<(), BrokerError> {
        // The alternative is to send a retry under the name of its original topic.
        let as_stored = match self.mode {
            Mode::Peek => true,
            Mode::Ordered => part.source == Source::Topic,
            Mode::Pop => part.source == Source::Topic || shard.config.borrow().pop_gives_retry_topic,
        };
        let mut stored = Vec::new();
        let mut appended = read_part(shard, part, if as_stored { body } else { &mut stored }).await?;
        if !as_stored {
            let mut rest = stored.as_slice();
            appended.retain(|&(offset, bytes)| {
                rest.split_off(..bytes)
                    .is_some_and(|record| self.write_retried(shard, attempt, part, offset, record, body))
            });
        }
        if !appended.is_empty() {
            infos.push(part.source, part.queue, part.start, appended.into_iter().map(|(offset, _)| offset));
            if as_stored && let Some(Redeliveries { by_offset, least }) = &part.redeliveries {
                infos.push_counts(part.queue, by_offset.iter().map(|(offset, count)| (*offset, *count)), *least);
            }
        }
        Ok(())
    }

    /// Appends a retried message to `body` under its original topic name, with its receipt handle in `POP_CK`. The
    /// queue id and offset remain those of the retry topic. Returns false if the message was left out.
    fn write_retried(
        &self,
        shard: &Shard,
        attempt: &Attempt,
        part: &Part,
        offset: i64,
        stored: &[u8],
        body: &mut Vec<u8>,
    ) -> bool {
        let Ok(Found::Record(mut record)) = record::parse(stored, false) else { return false };
        // Clients ignore `orderCountInfo` for a message that has its own `POP_CK`, so an ordered pop's redelivery count
        // is added to the record's reconsume times instead.
        let repeats = part.deliveries_before(offset);
        record.reconsume_times = record.reconsume_times.saturating_add(repeats.unwrap_or(0));
        let receipt = Receipt {
            start_offset: part.start,
            pop_ms: attempt.pop_ms,
            invisible_ms: attempt.invisible_ms,
            revive_queue: attempt.revive_queue,
            source: part.source,
            broker_name: &shard.config.borrow().broker_name,
            queue_id: part.queue as i32,
            queue_offset: offset,
        };
        if !encode_retried(&record, &self.topic().name, &receipt.text(), body) {
            // Without `POP_CK`, clients build the handle from the retry topic's name and the response's header.
            body.extend_from_slice(stored);
        }
        true
    }
}

/// Appends the records of `part` to `out`, skipping expired and corrupt ones. Returns the queue offset and size of each
/// appended record.
pub(crate) async fn read_part(
    shard: &Rc<Shard>,
    part: &Part,
    out: &mut Vec<u8>,
) -> Result<Vec<(i64, usize)>, StoreError> {
    shard.admit_consumer(&part.positions).await;
    let records = extents_of(&part.positions);
    // This appends some of the leading records at once. The others are read one by one.
    let already_read = shard.read_sparse(&records, out).await;
    let mut appended = Vec::with_capacity(records.len());
    for (index, (&(phy, bytes), offset)) in records.iter().zip(part.offsets()).enumerate() {
        let before = out.len();
        if index < already_read {
            appended.push((offset, bytes as usize));
        } else if was_read(shard.read_message(phy, bytes, out).await)? {
            appended.push((offset, out.len() - before));
        }
    }
    if let Some(first) = records.first() {
        shard.read_ahead_if_dense(first.0);
    }
    Ok(appended)
}
