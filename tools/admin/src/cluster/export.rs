//! The messages of a topic that an export does not find in its queues: timers, delayed messages and half messages.
//!
//! A plain export only counts them in a warning. `export --waiting` lists them with [`Cluster::scheduled`], scans the
//! queues, and then writes [`Scheduled::messages`]: those of the list that the scan has not met as delivered.
//! The console's page does the same in steps, with [`Cluster::scheduled_page`].
use super::filter::Filter;
use super::messages::Message;
use super::scan::PAGE_BYTES_MAX;
use super::waiting::{self, Query, Row, Waiting};
use super::{Broker, Cluster, Outcome};
use std::cell::RefCell;
use std::collections::HashMap;
use uringmq_proto::body::on_call::WaitingKind;
use uringmq_proto::message::{self, prop};

/// A timer may be delivered this much before its time, at the default `timerPrecisionMs`.
const EARLY_MS: i64 = 1000;
const PAGE_ROWS_MAX: usize = 5000;

/// The waiting messages of a topic, as listed at one moment.
pub struct Scheduled<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    holders: Vec<(Broker, i32)>,
    rows: Vec<Row>,
    /// For the id of each row, the store time of the newest message with that id in the topic's queues, or else 0.
    arrivals_ms: RefCell<HashMap<String, i64>>,
}

#[derive(Default)]
pub(crate) struct ScheduledPage {
    /// Each with its [`arrival_ms`].
    pub messages: Vec<(Message, Option<i64>)>,
    /// The rows that this page has passed, and those that were listed behind them.
    pub scanned: usize,
    pub left: usize,
    pub cursor: Option<String>,
}

impl Cluster {
    /// Warns of the messages that an export of the topic's queues leaves out.
    pub fn warn_of_unexported(&self, topic: &str) {
        match self.waiting(Query { listed_max: 0, ..Query::of(topic) }) {
            Ok(waiting) => {
                let count = waiting.timers + waiting.delayed;
                if count > 0 {
                    self.warn(format!(
                        "timers and delayed messages that still wait were left out: {count}; uringmq admin export --waiting includes them"
                    ));
                }
                self.warn_of_halves(&waiting);
            }
            Err(failure) => {
                self.warn(format!("waiting messages were left out, and could not be counted: {}", failure.text))
            }
        }
    }

    fn warn_of_halves(&self, waiting: &Waiting) {
        let count = waiting.halves + waiting.discarded;
        if count > 0 {
            self.warn(format!("transactions that are not committed were left out: {count}; see waiting list"));
        }
    }

    /// Lists the topic's timers and delayed messages. Call this before the scan of its queues is opened, or a message
    /// that is delivered in between would be in neither.
    pub fn scheduled<'a>(&'a self, topic: &'a str) -> Outcome<Scheduled<'a>> {
        let mut scheduled = self.list_scheduled(Query { listed_max: usize::MAX, ..Query::of(topic) })?;
        scheduled.rows.retain(is_scheduled);
        scheduled.arrivals_ms = RefCell::new(scheduled.rows.iter().map(|row| (row.message.id.clone(), 0)).collect());
        Ok(scheduled)
    }

    /// Reads the timers and delayed messages behind the [`waiting::place`] `after` that `filter` matches.
    pub(crate) fn scheduled_page(
        &self,
        topic: &str,
        after: Option<(i64, &str)>,
        filter: &Filter,
    ) -> Outcome<ScheduledPage> {
        let scheduled = self.list_scheduled(Query { after, listed_max: PAGE_ROWS_MAX, ..Query::of(topic) })?;
        let mut page = ScheduledPage { left: scheduled.rows.len(), ..ScheduledPage::default() };
        let mut bytes = 0;
        for row in &scheduled.rows {
            if is_scheduled(row) {
                let message = scheduled.read(row)?;
                bytes += message.body().len();
                page.messages.extend(filter.matches(&message).then(|| (message, arrival_ms(row))));
            }
            (page.scanned, page.left) = (page.scanned + 1, page.left - 1);
            if page.scanned == PAGE_ROWS_MAX || bytes >= PAGE_BYTES_MAX {
                page.cursor = Some(waiting::cursor(&row.message));
                break;
            }
        }
        Ok(page)
    }

    /// The rows include those of transactions.
    fn list_scheduled<'a>(&'a self, query: Query<'a>) -> Outcome<Scheduled<'a>> {
        let holders = self.holders(query.topic, None)?;
        let mut waiting = Waiting::default();
        for (broker, _) in &holders {
            if !self.add_waiting(broker, Query { pages_max: usize::MAX, ..query }, &mut waiting)? {
                return Err(format!(
                    "broker {} does not list waiting messages, so they cannot be exported",
                    broker.name
                )
                .into());
            }
        }
        self.warn_of_halves(&waiting);
        waiting.keep_first(query.listed_max);
        Ok(Scheduled {
            cluster: self,
            topic: query.topic,
            holders,
            rows: waiting.messages,
            arrivals_ms: RefCell::default(),
        })
    }
}

fn is_scheduled(row: &Row) -> bool {
    matches!(row.message.kind, WaitingKind::Timer | WaitingKind::Delayed)
}

/// A message in the topic with the row's id and at least this store time is the row's delivery.
fn arrival_ms(row: &Row) -> Option<i64> {
    row.message.due_time.map(|due_ms| due_ms - EARLY_MS)
}

impl Scheduled<'_> {
    /// Call this for each message that is exported, so that one which has just been delivered is exported only once.
    pub fn note_exported(&self, message: &Message) {
        let mut arrivals_ms = self.arrivals_ms.borrow_mut();
        if let Some(newest_ms) = message.property(prop::UNIQ_KEY).and_then(|id| arrivals_ms.get_mut(id)) {
            *newest_ms = message.stored_ms.max(*newest_ms);
        }
    }

    fn has_arrived(&self, row: &Row) -> bool {
        arrival_ms(row).is_some_and(|from_ms| self.arrivals_ms.borrow()[&row.message.id] >= from_ms)
    }

    /// Reads each message that still waits, as one of its topic that names its time of delivery.
    pub fn messages(&self) -> impl Iterator<Item = Outcome<Message>> {
        self.rows.iter().filter(|row| !self.has_arrived(row)).map(|row| self.read(row))
    }

    fn read(&self, row: &Row) -> Outcome<Message> {
        let (broker, _) = self.holders.iter().find(|(broker, _)| broker.name == row.broker).expect("it listed the row");
        let found = self.cluster.view_message(broker, self.topic, &row.message.offset_id)?;
        let stored = found.into_iter().flatten().next();
        let stored = stored
            .ok_or_else(|| format!("the waiting message {} cannot be read; repeat the export", row.message.id))?;
        Ok(as_sent(stored, self.topic, row.message.due_time))
    }
}

/// Turns a record of a system topic into the message that its producer sent, with an absolute time of delivery.
fn as_sent(stored: Message, topic: &str, due_ms: Option<i64>) -> Message {
    use prop::{DELAY, REAL_QID, REAL_TOPIC, TIMER_DELAY_MS, TIMER_DELAY_SEC, TIMER_DELIVER_MS};
    let queue = stored.property(REAL_QID).and_then(|id| id.parse().ok()).unwrap_or(0);
    let of_waiting = [REAL_TOPIC, REAL_QID, DELAY, TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS];
    let mut properties = message::without(&stored.properties, &of_waiting);
    if let Some(due_ms) = due_ms {
        message::push_property(&mut properties, TIMER_DELIVER_MS, &due_ms.to_string());
    }
    Message { topic: topic.to_owned(), queue, offset: -1, properties, ..stored }
}
