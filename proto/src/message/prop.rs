//! The table of message properties: every name that a broker reads or writes, and who may set it. The rules are the
//! same whether a message arrives alone, in a batch, by gRPC or from a tool.

/// Who sets a property, and so what happens to it when a message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A client may set it on any message. That includes every name that is not in the table.
    Client,
    /// A client may set it on a message that is sent alone. It makes the message wait, go to another queue or count
    /// as several, so a batch is refused where it would have that effect.
    ClientAlone,
    /// It describes an earlier delivery, and is removed on arrival. It stays on a message that is only passed on: to a
    /// retry or dead-letter topic, or by an escape bridge.
    Delivery,
    /// It belongs to one broker's record, and is always removed on arrival.
    Broker,
}

macro_rules! names {
    ($($(#[$note:meta])* $id:ident = $name:literal, $owner:ident;)*) => {
        $($(#[$note])* pub const $id: &str = $name;)*

        pub const ALL: &[&str] = &[$($id),*];

        pub fn owner(name: &str) -> Owner {
            match name {
                $($name => Owner::$owner,)*
                _ => Owner::Client,
            }
        }
    };
}

names! {
    KEYS = "KEYS", Client;
    TAGS = "TAGS", Client;
    WAIT = "WAIT", Client;
    DELAY = "DELAY", ClientAlone;
    RETRY_TOPIC = "RETRY_TOPIC", Delivery;
    REAL_TOPIC = "REAL_TOPIC", Delivery;
    REAL_QID = "REAL_QID", Delivery;
    TRAN_MSG = "TRAN_MSG", ClientAlone;
    PGROUP = "PGROUP", Client;
    UNIQ_KEY = "UNIQ_KEY", Client;
    TRANSACTION_ID = "__transactionId__", Client;
    TRANSACTION_CHECK_TIMES = "TRANSACTION_CHECK_TIMES", Delivery;
    CHECK_IMMUNITY_TIME_IN_SECONDS = "CHECK_IMMUNITY_TIME_IN_SECONDS", Client;
    TRAN_PREPARED_QUEUE_OFFSET = "TRAN_PREPARED_QUEUE_OFFSET", Delivery;
    /// UringMQ only: the steady store time of a transaction's first half message. The born time is no substitute,
    /// because it comes from the client's clock.
    TRAN_FIRST_STORE_MS = "TRAN_FIRST_STORE_MS", Broker;
    /// UringMQ only: on a half message, a hash of its sender's client id.
    TRAN_SENDER = "TRAN_SENDER", Broker;
    MSG_REGION = "MSG_REGION", Broker;
    TRACE_ON = "TRACE_ON", Broker;
    CLUSTER = "CLUSTER", Broker;
    ORIGIN_MESSAGE_ID = "ORIGIN_MESSAGE_ID", Client;
    ORIGIN_GROUP = "ORIGIN_GROUP", Delivery;
    /// UringMQ only: the group for which a POP retry has been spared an attempt.
    POP_SPARED = "POP_SPARED", Delivery;
    /// UringMQ only: the commit log offset that a waiting message had when its topic was deleted.
    HELD_FROM = "__HELD_FROM", Broker;
    /// UringMQ only: on a retry, the commit log offset and the topic of the message that it retries.
    RETRY_OF = "__RETRY_OF", Broker;
    RECONSUME_TIME = "RECONSUME_TIME", Client;
    MAX_RECONSUME_TIMES = "MAX_RECONSUME_TIMES", Client;
    CORRELATION_ID = "CORRELATION_ID", Client;
    REPLY_TO_CLIENT = "REPLY_TO_CLIENT", Client;
    PUSH_REPLY_TIME = "PUSH_REPLY_TIME", Client;
    MSG_TYPE = "MSG_TYPE", Client;
    POP_CK = "POP_CK", Broker;
    FIRST_POP_TIME = "1ST_POP_TIME", Delivery;
    INNER_NUM = "INNER_NUM", ClientAlone;
    INNER_BASE = "INNER_BASE", Broker;
    INNER_MULTI_DISPATCH = "INNER_MULTI_DISPATCH", ClientAlone;
    INNER_MULTI_QUEUE_OFFSET = "INNER_MULTI_QUEUE_OFFSET", Broker;
    LITE_TOPIC = "__LITE_TOPIC", ClientAlone;
    /// The message's priority, from 0 up. It selects the queue, and applies only to otherwise normal messages.
    PRIORITY = "_SYS_MSG_PRIORITY_", ClientAlone;
    /// The message group. Messages of a topic with the same sharding key stay in order.
    SHARDING_KEY = "__SHARDINGKEY", Client;
    TIMER_DELAY_SEC = "TIMER_DELAY_SEC", ClientAlone;
    TIMER_DELAY_MS = "TIMER_DELAY_MS", ClientAlone;
    TIMER_DELIVER_MS = "TIMER_DELIVER_MS", ClientAlone;
    TIMER_OUT_MS = "TIMER_OUT_MS", Delivery;
    TIMER_ENQUEUE_MS = "TIMER_ENQUEUE_MS", Delivery;
    TIMER_DEQUEUE_MS = "TIMER_DEQUEUE_MS", Delivery;
    TIMER_ROLL_TIMES = "TIMER_ROLL_TIMES", Delivery;
    /// UringMQ only: the skew of the clock from which a timer's wall times were computed. It is omitted if 0.
    TIMER_SKEW_MS = "TIMER_SKEW_MS", Broker;
    TIMER_DEL_UNIQKEY = "TIMER_DEL_UNIQKEY", ClientAlone;
    TIMER_DELAY_LEVEL = "TIMER_DELAY_LEVEL", Client;
    CRC32 = "__CRC32#", Client;
    BORN_HOST = "__BORNHOST", Client;
    BORN_TIMESTAMP = "BORN_TIMESTAMP", Client;
    TRACE_CONTEXT = "TRACE_CONTEXT", Client;
    DLQ_ORIGIN_TOPIC = "DLQ_ORIGIN_TOPIC", Client;
    DLQ_ORIGIN_MESSAGE_ID = "DLQ_ORIGIN_MESSAGE_ID", Client;
}

/// The cloud vendors' name for [`TIMER_DELIVER_MS`], which a broker adds on arrival. Applications set and read it as a
/// user property, so it is not in [`ALL`].
pub const START_DELIVER_TIME: &str = "__STARTDELIVERTIME";
/// UringMQ only: the key by which a topic with `dedup.window` recognises a resend. It is a user property, and so
/// not in [`ALL`].
pub const DEDUP_KEY: &str = "DEDUP_KEY";
/// UringMQ only: marks a message that was checked for resends. A send that has it is a copy, and is always stored,
/// unless it has a new key. Applications must be able to pass it on, so it is not in [`ALL`].
pub const DEDUP_STAMP: &str = "DEDUP_STAMP";
/// UringMQ only: a hash of the key that a message had when it got its stamp. It is passed on with the stamp.
pub const DEDUP_OF: &str = "DEDUP_OF";
