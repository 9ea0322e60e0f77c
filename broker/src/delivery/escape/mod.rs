//! Tracks whether this slave is acting for its dead master (`enableSlaveActingMaster`), and implements the escape
//! bridge (`enableRemoteEscape`). The bridge sends the messages that the slave's background tasks produce to a master
//! with a different broker name in the same cluster. Runs on shard 0.
//!
//! A slave's commit log is a copy of its master's, so nothing is written locally. A message that cannot be sent waits:
//! a task's progress advances only past messages that another master has acknowledged.
use crate::control::Control;
use crate::control::table_file::TableFile;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::time::Duration;
use thiserror::Error;
use uringmq_base::wake::Event;
use uringmq_broker_rules::copies::done::{Done, Item};
use uringmq_broker_rules::copies::forwarding::{Target, pick, targets};
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::held::Contents;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_remoting::connection::CallError;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The timeout for sending one message to another broker. The Apache broker uses the same value.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum age of a cached topic route. It is shorter than for clients, because the escape bridge runs while
/// masters are failing, when routes go stale quickly.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(2);
/// The maximum number of concurrent sends to other masters, per background task or delay level.
pub(crate) const AT_ONCE: usize = 16;
/// The producer group of escaped messages.
pub(crate) const PRODUCER: &str = "CID_RMQ_SYS_INNER_PRODUCER";
/// Properties removed from an escaped message. They apply only to this broker: the receiver would delay the message
/// again, or treat it as a half message.
pub(crate) const DROPPED: &[&str] = &[
    prop::DELAY,
    prop::REAL_TOPIC,
    prop::REAL_QID,
    prop::TIMER_DELAY_SEC,
    prop::TIMER_DELAY_MS,
    prop::TIMER_DELIVER_MS,
    prop::TIMER_OUT_MS,
    prop::HELD_FROM,
    prop::TRAN_MSG,
    prop::CRC32,
];

/// Properties removed from an escaped half message. Delay properties stay, because the delay starts at the commit. The
/// receiver counts transaction checks from zero.
const DROPPED_FROM_HALF: &[&str] = &[
    prop::REAL_TOPIC,
    prop::REAL_QID,
    prop::TRAN_MSG,
    prop::TRANSACTION_CHECK_TIMES,
    prop::TRAN_PREPARED_QUEUE_OFFSET,
    prop::HELD_FROM,
    prop::CRC32,
];

/// How a record is sent to the other master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form<'t> {
    /// As an ordinary message that consumers see immediately.
    Due,
    /// As a half message. The receiving master checks the transaction with the producer.
    Half,
    /// As a POP retry, to a master that serves the given original topic. The send creates the retry topic there.
    Retry(&'t str),
}

/// Why sending a message to another master failed. After a timeout, the message may have been stored nevertheless.
#[derive(Debug, Error)]
pub(crate) enum EscapeError {
    #[error("enableRemoteEscape is off")]
    Off,
    #[error("this broker is not acting as master")]
    NotActing,
    #[error("no other master in the cluster accepts topic {0}")]
    NoTarget(String),
    #[error("{0} cannot be reached: {1}")]
    Peer(String, String),
    #[error("{0}: {1}")]
    Call(String, CallError),
    #[error("{broker} responded with code {code}: {remark}")]
    Refused { broker: String, code: i32, remark: String },
    #[error("{0}")]
    Store(#[from] StoreError),
    /// The message cannot be delivered from here. A master would skip it. A slave does not, because its master may have
    /// the missing record or topic.
    #[error("{0}; leaving the message for the master")]
    Odd(&'static str),
}

/// The state of the escape bridge. Used on shard 0, except that a master has a copy of `done` on every shard.
pub(crate) struct Escape {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Escape>,
    control: Remote<Control>,
    acting: Cell<bool>,
    /// Serializes connection attempts, so that concurrent sends share one connection.
    connecting: AsyncLock,
    /// The number of failed sends. It shifts the choice of target queue, so that a retry goes elsewhere.
    failures: Cell<usize>,
    /// The number of sends that are awaiting a response.
    under_way: Cell<usize>,
    done: RefCell<Done>,
    /// The file in which `done` is saved.
    pub(crate) file: TableFile,
    pub(crate) save_failures: SharedLogLimiter,
    /// Set when the broker group's membership may have changed, to trigger an immediate NameServer query.
    pub news: Event,
}

impl Escape {
    pub(crate) fn new(shards: Sharded<Escape>, control: Remote<Control>) -> Self {
        Escape {
            shard: shards.shard().clone(),
            shards,
            control,
            acting: Default::default(),
            connecting: Default::default(),
            failures: Default::default(),
            under_way: Default::default(),
            done: Default::default(),
            file: Default::default(),
            save_failures: Default::default(),
            news: Default::default(),
        }
    }

    /// Sets whether this slave acts for its master, and returns the previous value.
    pub(crate) fn replace_acting(&self, acts: bool) -> bool {
        self.acting.replace(acts)
    }

    /// Whether no send is awaiting a response.
    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.get() == 0
    }

    /// What an acting slave has sent to other masters.
    pub(crate) fn done(&self) -> Ref<'_, Done> {
        self.done.borrow()
    }

    pub(crate) fn set_done(&self, done: Done) {
        self.done.replace(done);
    }

    /// Records that another master has acknowledged `item`. The next save includes it.
    pub(crate) fn add_done(&self, item: Item) {
        self.done.borrow_mut().add(item);
        self.file.mark_changed();
    }
}

/// Whether an acting slave has already sent this item to another master.
pub(crate) fn was_done(escape: &Escape, item: &Item) -> bool {
    escape.done.borrow().has(item)
}

/// Whether this broker runs a master's background tasks, as a master or as an acting slave. Call on shard 0.
pub(crate) fn is_master_or_acting(escape: &Escape) -> bool {
    !escape.shard.is_slave() || acting(escape)
}

/// Whether this slave is acting for its dead master. False as soon as replication from the master resumes. Call on
/// shard 0.
pub(crate) fn acting(escape: &Escape) -> bool {
    escape.acting.get() && !escape.shard.master_is_there()
}

/// Whether this broker is a slave that is configured to act as master when its master dies.
pub(crate) fn may_act(shard: &Shard) -> bool {
    let config = shard.config.borrow();
    config.slave_acting_master && !config.controller_mode && shard.is_slave()
}

/// Reads the commit log record that `entry` points to.
pub(crate) async fn read(shard: &Shard, entry: &Entry) -> Result<Vec<u8>, EscapeError> {
    shard.stored_record(entry.phy, entry.bytes).await?.ok_or(EscapeError::Odd("record is missing or corrupt"))
}

/// Parses the bytes returned by [`read`].
pub(crate) fn parsed(bytes: &[u8]) -> Result<Record<'_>, EscapeError> {
    match record::parse(bytes, false) {
        Ok(Found::Record(record)) => Ok(record),
        _ => Err(EscapeError::Odd("entry does not point to a record")),
    }
}

/// Sends a record's message to `topic` on another master, and waits for the response. Call on shard 0. The caller
/// limits the number of concurrent sends.
///
/// # Errors
/// Returns an [`EscapeError`] if no master acknowledged the message. The caller should retry later.
pub(crate) async fn send(escape: &Escape, record: &Record<'_>, topic: &str, form: Form<'_>) -> Result<(), EscapeError> {
    let under_way = &escape.under_way;
    under_way.set(under_way.get() + 1);
    let sent = try_send(escape, record, topic, form).await;
    under_way.set(under_way.get() - 1);
    if sent.is_err() {
        escape.failures.set(escape.failures.get().wrapping_add(1));
    }
    sent
}

async fn try_send(escape: &Escape, record: &Record<'_>, topic: &str, form: Form<'_>) -> Result<(), EscapeError> {
    let config = escape.shard.config();
    if !config.remote_escape {
        return Err(EscapeError::Off);
    }
    let (routed, only_queue) = match form {
        Form::Retry(popped) => (popped, Some(0)),
        Form::Due | Form::Half => (topic, None),
    };
    let route = escape.control.local().registration.route_within(routed, ROUTE_AGE_MAX).await;
    let all =
        route.as_deref().map(|route| targets(route, &config.cluster_name, &config.broker_name)).unwrap_or_default();
    let store_host = escape.shard.store_host.to_string();
    let target = pick(&all, topic, &store_host, escape.failures.get());
    let &Target { broker, address, queue } = target.ok_or_else(|| EscapeError::NoTarget(routed.to_owned()))?;
    let conn = {
        let _lock = escape.connecting.take().await;
        // Check after taking the lock: the master may have returned during a long wait.
        if !acting(escape) {
            return Err(EscapeError::NotActing);
        }
        let connected = escape.control.local().peers.connect(broker, address, TIMEOUT).await;
        connected.map_err(|e| EscapeError::Peer(broker.to_string(), e.to_string()))?
    };
    let half = form == Form::Half;
    let contents = Contents::of(record);
    let mut properties = message::without(&contents.properties, if half { DROPPED_FROM_HALF } else { DROPPED });
    if half {
        message::push_property(&mut properties, prop::TRAN_MSG, "true");
    }
    let header = SendMessage {
        producer_group: PRODUCER,
        topic,
        default_topic: "TBW102",
        default_topic_queue_nums: 4,
        queue_id: only_queue.unwrap_or(queue),
        sys_flag: record.sys_flag & !sys_flag::OF_BROKER | if half { sys_flag::TRANSACTION_PREPARED } else { 0 },
        born_timestamp_ms: record.born_timestamp_ms,
        flag: record.flag,
        properties: &properties,
        reconsume_times: record.reconsume_times,
        unit_mode: false,
        // Forwarding a message is not a new consumption attempt, so the receiving broker must not apply a retry limit.
        max_reconsume_times: Some(i32::MAX),
        batch: false,
        broker_name: Some(broker),
    };
    let code = request::SEND_MESSAGE_V2;
    let answer = conn.call(code, &header.ext(code), &contents.body, TIMEOUT).await;
    let answer = answer.map_err(|e| EscapeError::Call(broker.to_string(), e))?;
    match answer.code {
        // All these codes mean that the receiver has stored the message.
        response::SUCCESS
        | response::FLUSH_DISK_TIMEOUT
        | response::FLUSH_SLAVE_TIMEOUT
        | response::SLAVE_NOT_AVAILABLE => Ok(()),
        code => {
            let remark = answer.remark.unwrap_or_default();
            Err(EscapeError::Refused { broker: broker.to_string(), code, remark })
        }
    }
}
