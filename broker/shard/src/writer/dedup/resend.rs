//! Settles a send that seems to repeat stored messages; [`super`] defines the terms. Resends are rare, so each gets a
//! task on the writer's shard.
//!
//! The task reads each suspected record, the *first* message, and compares it with the send's item. A true resend is
//! not stored, and its sender gets the first message's receipt. Whenever there is doubt, the item is stored.
use super::index::Entry;
use super::judge::{self, Suspect};
use super::stamp::{self, Name};
use super::{Dedup, RECALLS};
use crate::Shard;
use crate::appends::resends::{First, Original};
use crate::appends::{AppendGroup, Appended, NotAppended, Receipt};
use crate::mesh::Msg;
use crate::writer::replicated::{Unreplicated, await_replicated};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueOffset, TopicId};
use uringmq_runtime::{sleep, yield_if_needed};

const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(100);

pub(super) struct Resend {
    /// A group with this one send.
    pub send: AppendGroup,
    pub topic: TopicId,
    /// The position of each suspected item in the send, with what it seems to repeat.
    pub suspects: Vec<(usize, Suspect)>,
    /// [`Dedup::failed_writes`] when the suspects were found.
    pub failed_writes: u64,
}

impl Resend {
    /// Reports the duplicates to the sender's shard, and gives the other items back to the writer, which judges them
    /// again.
    pub(crate) async fn settle(self, shard: Rc<Shard>) {
        let _task = shard.memory.task(self.send.lens.len() * (size_of::<Record<'_>>() + size_of::<First>()));
        let run = self.send.runs[0];
        let originals = self.compare(&shard).await;
        let rest = self.send.excerpt(0, |item| originals[item].is_none());
        let duplicates = originals.len() - rest.lens.len();
        let duplicate_bytes = run.bytes as usize - rest.bytes.len();
        // Only a send without new items is acknowledged here. New items follow the first messages in the log, so their
        // acknowledgement covers those.
        let newest = originals.iter().flatten().filter_map(Original::first).max_by_key(|first| first.receipt.phy);
        let outcome = match newest {
            Some(newest) if rest.lens.is_empty() => Some(confirm(&shard, newest).await),
            _ => None,
        };
        if let Some(window) = Dedup::of(&shard).table.borrow_mut().windows.get_mut(&self.topic) {
            window.duplicates += duplicates as u64;
        }
        if duplicates > 0 {
            let report = move |sender: Rc<Shard>| sender.appends.record_originals(run, originals, duplicate_bytes);
            shard.post(rest.from, report);
        }
        match outcome {
            Some(outcome) => {
                let appended = Appended { sent: Instant::now(), acks: vec![(run.token, outcome)] };
                shard.mesh.push(rest.from, Msg::Appended(Box::new(appended)));
            }
            None => shard.writer().take_first(rest),
        }
    }

    /// Returns what each item repeats. An entry that fails the comparison is removed, so that its item is stored.
    async fn compare(&self, shard: &Shard) -> Vec<Option<Original>> {
        let dedup = Dedup::of(shard);
        let records = Vec::from_iter(judge::records(&self.send, 0));
        let mut originals = Vec::from_iter(records.iter().map(|_| None));
        let has_failed = || dedup.failed_writes.get() != self.failed_writes;
        for &(item, suspect) in &self.suspects {
            originals[item] = match suspect {
                Suspect::Item(earlier) => Some(Original::Item(earlier)),
                Suspect::Record(entry) => {
                    // The first message may be placed but not written yet. If its write fails, the items that are left
                    // return to the writer.
                    wait_until(|| has_failed() || shard.marks.written.load(Ordering::Acquire) > entry.phy).await;
                    if has_failed() {
                        break;
                    }
                    let with_properties = item == 0; // the response needs only those of the first item
                    let first = read_first(shard, &entry, &records[item], with_properties).await;
                    if first.is_none() {
                        dedup.table.borrow_mut().forget(&entry);
                    }
                    first.map(Original::Stored)
                }
            };
            yield_if_needed().await;
        }
        originals
    }
}

/// Returns the entry's message, if `later` repeats it and consumers can still get it.
async fn read_first(shard: &Shard, entry: &Entry, later: &Record<'_>, with_properties: bool) -> Option<First> {
    let phy = PhyOffset(entry.phy);
    let bytes = shard.written_record(phy).await.ok()?;
    let Ok(Found::Record(first)) = record::parse(&bytes, false) else { return None };
    let topic = judge::real_topic(later);
    let is_same = judge::real_topic(&first) == topic && stamp::is_resend(later, &first);
    if !is_same || shard.generations.borrow().is_deleted(topic, entry.phy) || !is_current(shard, entry, &first) {
        return None;
    }
    let stored_in = shard.topic(first.topic)?;
    let config = &stored_in.config;
    let is_unread = |record: &Record<'_>| record.queue_id >= config.read_queue_nums;
    // If consumers no longer read the first message's queue, the resend is stored, provided that its own queue is read
    // or the first one is gone. A waiting message gets a readable queue when it is due.
    if first.topic == topic && is_unread(&first) {
        let is_removed = first.queue_id >= config.write_queue_nums;
        if is_removed || !is_unread(later) {
            return None;
        }
    }
    let queue_offset = QueueOffset(first.queue_offset as u64);
    Some(First {
        receipt: Receipt { phy, queue_offset, store_timestamp_ms: first.store_timestamp_ms, replicated: true },
        end: entry.phy + first.bytes as u64,
        store_host: first.store_host,
        topic: stored_in,
        queue: first.queue_id as u32,
        properties: if with_properties { first.properties.into() } else { Box::default() },
    })
}

/// Whether the record is within its window by its own store time, and is not a recalled timer.
fn is_current(shard: &Shard, entry: &Entry, first: &Record<'_>) -> bool {
    let table = Dedup::of(shard).table.borrow();
    let now_ms = shard.steady_ms();
    let stored_ms = shard.steady_of(first.store_timestamp_ms, PhyOffset(entry.phy));
    let Some(window) = table.windows.get(&entry.topic) else { return false };
    if !window.includes(entry.phy, stored_ms, now_ms) {
        return false;
    }
    if first.topic != names::WHEEL_TIMER_TOPIC {
        return true;
    }
    let Some(id) = message::property(first.properties, prop::UNIQ_KEY) else { return true };
    let knows_recalls = table.windows[&RECALLS].lost_ms.is_none_or(|lost_ms| lost_ms < entry.stored_ms);
    // A recall names its timer by the id, with or without the topic.
    let delete_keys = [id, &format!("{}+{id}", window.topic)];
    let mut recalls = delete_keys.iter().filter_map(|key| table.latest(RECALLS, Name::of_recall(key), || now_ms));
    // A recall also cancels a later timer with its id and slot.
    knows_recalls && recalls.all(|recall| recall.phy < entry.phy && recall.content != judge::timer_slot(first))
}

/// Waits until the first message meets the conditions under which a new one would be acknowledged.
async fn confirm(shard: &Rc<Shard>, first: &First) -> Result<Receipt, NotAppended> {
    let keeper = &shard.writer().keeper;
    let confirmed = await_replicated(shard, first.end).await;
    if confirmed.is_ok() {
        let is_over = || keeper.poisoned().is_some() || shard.stopping.is_closed();
        wait_until(|| shard.marks.readable().0 >= first.end || is_over()).await;
    }
    if let Some((op, at)) = keeper.poisoned() {
        return Err(NotAppended::Poisoned { op, at });
    }
    match confirmed {
        Ok(()) => Ok(first.receipt),
        Err(Unreplicated::Timeout) => Ok(Receipt { replicated: false, ..first.receipt }),
        Err(Unreplicated::NotWritten) => Err(NotAppended::Poisoned { op: "sync", at: first.receipt.phy }),
        Err(Unreplicated::TooFewReplicas | Unreplicated::NoLease) => Err(NotAppended::TooFewReplicas),
    }
}

/// Polls less and less often, because many resends wait at once when a disk stalls.
async fn wait_until(holds: impl Fn() -> bool) {
    let mut pause = POLL_MIN;
    while !holds() {
        sleep(pause).await;
        pause = POLL_MAX.min(pause * 2);
    }
}
