//! The requests that the benchmarks send to a broker, and the encoding and decoding of their messages.
use crate::support::error::BenchError;
use crate::support::login;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use uringmq_proto::body;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::stats::{HaRuntimeInfo, KvTable};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, OwnedCommand, Value};
use uringmq_proto::headers::admin::QueryMessage;
use uringmq_proto::headers::offset::{GetMaxOffset, GetMinOffset, QueryConsumerOffset, UpdateConsumerOffset};
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::headers::transaction::EndTransaction;
use uringmq_proto::message::{parse_offset_id, prop, push_property, sys_flag};
use uringmq_proto::record::{self, Found, Record};
use uringmq_remoting::client::{NoService, connect};
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::{Limits, Service};

const CONNECT_MAX: Duration = Duration::from_secs(5);
const CALL_MAX: Duration = Duration::from_secs(20);
/// How long the broker may suspend a pull at the end of its queue. The client's timeout, `PULL_MAX`, must be longer.
const SUSPEND: Duration = Duration::from_secs(15);
const PULL_MAX: Duration = Duration::from_secs(30);
const QUERYING_CONFIG: &str = "querying the broker's configuration";
pub const GROUP: &str = "uringmq_bench";

pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

fn limits() -> Limits {
    Limits { out_bytes_high: 64 << 20, ..Limits::default() }
}

pub async fn dial<S: Service>(broker: SocketAddr, conns: &Rc<Conns>, service: Rc<S>) -> Result<Rc<Conn>, BenchError> {
    conns.secure(login::transport());
    Ok(connect(broker, conns, service, limits(), CONNECT_MAX).await?)
}

/// A client connection with a method for each request that the benchmarks need.
pub struct Caller {
    conns: Rc<Conns>,
    conn: Rc<Conn>,
    /// The response timeout for all requests except pulls.
    call_max: Duration,
    pull_max: Duration,
    /// The consumer group used in pulls, offset requests and group requests.
    group: String,
}

impl Caller {
    pub async fn dial(broker: SocketAddr) -> Result<Caller, BenchError> {
        let conns = Rc::new(Conns::default());
        let conn = dial(broker, &conns, Rc::new(NoService)).await?;
        Ok(Caller { conns, conn, call_max: CALL_MAX, pull_max: PULL_MAX, group: GROUP.to_owned() })
    }

    /// Connects with `max` as the timeout for connecting and for each response. Long polls must not outlast it.
    pub async fn dial_within(broker: SocketAddr, max: Duration) -> Result<Caller, BenchError> {
        let conns = Rc::new(Conns::default());
        conns.secure(login::transport());
        let conn = connect(broker, &conns, Rc::new(NoService), limits(), max).await?;
        Ok(Caller { conns, conn, call_max: max, pull_max: max, group: GROUP.to_owned() })
    }

    pub fn of_group(self, group: &str) -> Caller {
        Caller { group: group.to_owned(), ..self }
    }

    pub fn peer(&self) -> SocketAddr {
        self.conn.peer()
    }

    /// Sends any request and returns the response, whatever its code.
    pub async fn ask(
        &self,
        code: i32,
        ext: &[(&'static str, Value<'_>)],
        body: &[u8],
    ) -> Result<OwnedCommand, BenchError> {
        Ok(self.conn.call(code, ext, body, self.call_max).await?)
    }

    /// Sends one message and returns the response, whatever its code.
    pub async fn send(&self, message: &Outgoing<'_>) -> Result<OwnedCommand, BenchError> {
        let code = message.code();
        self.ask(code, &message.header().ext(code), message.body).await
    }

    /// Creates the consumer group that this client uses for pulls and offset commits.
    pub async fn create_group(&self) -> Result<(), BenchError> {
        let what = "creating the consumer group";
        let body = serde_json::to_vec(&SubscriptionGroupConfig::new(&self.group)).expect("plain fields");
        let answer = self.conn.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &body, self.call_max).await?;
        if answer.code == response::SUCCESS { Ok(()) } else { Err(BenchError::refused(what, &answer)) }
    }

    pub async fn delete_group(&self) -> Result<(), BenchError> {
        let ext = [("groupName", self.group.as_str().into()), ("cleanOffset", "true".into())];
        self.succeed("deleting the consumer group", request::DELETE_SUBSCRIPTIONGROUP, &ext).await.map(drop)
    }

    /// The broker's running configuration.
    pub async fn config(&self) -> Result<BTreeMap<String, String>, BenchError> {
        let answer = self.succeed(QUERYING_CONFIG, request::GET_BROKER_CONFIG, &[]).await?;
        let pair = |line: &str| line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        Ok(String::from_utf8_lossy(&answer.body).lines().filter_map(pair).collect())
    }

    pub async fn broker_name(&self) -> Result<String, BenchError> {
        let name = self.config().await?.remove("brokerName");
        name.ok_or_else(|| BenchError::Answer { what: QUERYING_CONFIG, why: "brokerName is missing".to_owned() })
    }

    pub async fn commit_offset(&self, topic: &str, queue: u32, offset: i64) -> Result<(), BenchError> {
        let header =
            UpdateConsumerOffset { consumer_group: &self.group, topic, queue_id: queue as i32, commit_offset: offset };
        self.succeed("committing an offset", request::UPDATE_CONSUMER_OFFSET, &header.ext()).await.map(drop)
    }

    /// Returns the group's committed offset, or `None` if it has none.
    pub async fn consumer_offset(&self, topic: &str, queue: u32) -> Result<Option<i64>, BenchError> {
        let what = "querying a committed offset";
        let header = QueryConsumerOffset {
            consumer_group: &self.group,
            topic,
            queue_id: queue as i32,
            set_zero_if_not_found: Some(false),
        };
        let answer = self.ask(request::QUERY_CONSUMER_OFFSET, &header.ext(), b"").await?;
        match answer.code {
            response::SUCCESS => number(what, &answer, "offset").map(Some),
            response::QUERY_NOT_FOUND => Ok(None),
            _ => Err(BenchError::refused(what, &answer)),
        }
    }

    pub async fn succeed(
        &self,
        what: &'static str,
        code: i32,
        ext: &[(&'static str, Value<'_>)],
    ) -> Result<OwnedCommand, BenchError> {
        let answer = self.ask(code, ext, b"").await?;
        if answer.code == response::SUCCESS { Ok(answer) } else { Err(BenchError::refused(what, &answer)) }
    }

    /// Creates the topic, or updates its queue count.
    pub async fn create_topic(&self, topic: &str, queues: u32) -> Result<(), BenchError> {
        let header = topic_header(topic, queues);
        self.succeed("creating the topic", request::UPDATE_AND_CREATE_TOPIC, &header.ext()).await.map(drop)
    }

    /// Makes sure that a topic which the user has named has this many queues. It may be in use, so it keeps any further
    /// queues, and its other settings.
    pub async fn provide_topic(&self, topic: &str, queues: u32) -> Result<(), BenchError> {
        let answer = self.ask(request::GET_TOPIC_CONFIG, &[("topic", topic.into())], b"").await?;
        let Ok(mut config) = serde_json::from_slice::<TopicConfig>(&answer.body) else {
            return self.create_topic(topic, queues).await;
        };
        for count in [&mut config.read_queue_nums, &mut config.write_queue_nums] {
            *count = (*count).max(queues as i32);
        }
        let header = CreateTopic { topic, ..CreateTopic::of(&config) };
        self.succeed("updating the topic", request::UPDATE_AND_CREATE_TOPIC, &header.ext()).await.map(drop)
    }

    /// Sends one message. Returns its queue offset, or `None` if the response code is not `SUCCESS`.
    pub async fn send_for_offset(&self, message: &Outgoing<'_>) -> Result<Option<i64>, BenchError> {
        let answer = self.send(message).await?;
        if answer.code == response::SUCCESS { number("sending", &answer, "queueOffset").map(Some) } else { Ok(None) }
    }

    pub async fn min_offset(&self, topic: &str, queue: u32) -> Result<i64, BenchError> {
        let what = "querying the minimum offset";
        let header = GetMinOffset { topic, queue_id: queue as i32 };
        number(what, &self.succeed(what, request::GET_MIN_OFFSET, &header.ext()).await?, "offset")
    }

    pub async fn max_offset(&self, topic: &str, queue: u32) -> Result<i64, BenchError> {
        let what = "querying the maximum offset";
        let header = GetMaxOffset { topic, queue_id: queue as i32, committed: true };
        number(what, &self.succeed(what, request::GET_MAX_OFFSET, &header.ext()).await?, "offset")
    }

    pub async fn max_offsets(&self, topic: &str, queues: u32) -> Result<Vec<i64>, BenchError> {
        let mut ends = Vec::new();
        for queue in 0..queues {
            ends.push(self.max_offset(topic, queue).await?);
        }
        Ok(ends)
    }

    /// Pulls once. With `ask.hold`, the pull is a long poll.
    pub async fn pull(&self, topic: &str, ask: &PullRequest) -> Result<Pulled, BenchError> {
        let header = PullMessage { consumer_group: &self.group, ..ask.header(topic) };
        let answer = self.conn.call(request::PULL_MESSAGE, &header.ext(), b"", self.pull_max).await?;
        let what = "a pull";
        match answer.code {
            response::SUCCESS => {
                Ok(Pulled { next: number(what, &answer, "nextBeginOffset")?, body: answer.body, end: false })
            }
            response::PULL_NOT_FOUND | response::PULL_RETRY_IMMEDIATELY | response::PULL_OFFSET_MOVED => Ok(Pulled {
                next: number(what, &answer, "nextBeginOffset")?,
                body: Vec::new(),
                end: answer.code == response::PULL_NOT_FOUND,
            }),
            _ => Err(BenchError::refused(what, &answer)),
        }
    }

    /// Whether a query by `UNIQ_KEY` finds the message.
    pub async fn knows_key(&self, topic: &str, key: &str) -> Result<bool, BenchError> {
        let header = QueryMessage {
            topic,
            key,
            max_num: 32,
            begin_timestamp_ms: 0,
            end_timestamp_ms: i64::MAX,
            unique_key: true,
            index_type: None,
            last_key: None,
        };
        let answer = self.ask(request::QUERY_MESSAGE, &header.ext(), b"").await?;
        match answer.code {
            response::SUCCESS => Ok(!answer.body.is_empty()),
            response::QUERY_NOT_FOUND => Ok(false),
            _ => Err(BenchError::refused("a query by key", &answer)),
        }
    }

    /// Fetches and resets the broker's latency statistics, as (pipeline stage, statistics text) pairs. Empty if the
    /// broker does not report them.
    pub async fn stages(&self) -> Result<Vec<(String, String)>, BenchError> {
        let ask = [("resetStages", Value::Str("true".into()))];
        let table = self.runtime("querying stage latencies", &ask).await?;
        let stage = |(key, value): (String, String)| Some((key.strip_prefix("stageUs.")?.to_owned(), value));
        Ok(table.table.into_iter().filter_map(stage).collect())
    }

    /// Returns the broker's max commit log offset.
    pub async fn log_end(&self) -> Result<u64, BenchError> {
        let what = "querying the commit log end offset";
        let table = self.runtime(what, &[]).await?;
        let end = table.table.iter().find(|(key, _)| key.as_str() == "commitLogMaxOffset");
        let end = end.and_then(|(_, end)| end.parse().ok());
        end.ok_or_else(|| BenchError::Answer { what, why: "commitLogMaxOffset is missing or not a number".to_owned() })
    }

    /// Returns the number of the master's slaves that are in sync.
    pub async fn slaves_in_sync(&self) -> Result<usize, BenchError> {
        let what = "querying slave status";
        let answer = self.succeed(what, request::GET_BROKER_HA_STATUS, &[]).await?;
        let info: HaRuntimeInfo =
            body::parse(&answer.body).map_err(|e| BenchError::Answer { what, why: e.to_string() })?;
        Ok(info.ha_connection_info.iter().filter(|slave| slave.in_sync).count())
    }

    pub async fn runtime_info(&self) -> Result<BTreeMap<String, String>, BenchError> {
        Ok(self.runtime("querying the runtime info", &[]).await?.table)
    }

    async fn runtime(&self, what: &'static str, ask: &[(&'static str, Value<'static>)]) -> Result<KvTable, BenchError> {
        let answer = self.succeed(what, request::GET_BROKER_RUNTIME_INFO, ask).await?;
        body::parse(&answer.body).map_err(|e| BenchError::Answer { what, why: e.to_string() })
    }

    pub async fn close(self) {
        self.conn.close("measured");
        self.conns.emptied().await;
    }
}

/// Extracts a statistic from a text of [`Caller::stages`] by its `prefix`, such as `count=` or `p99=` (in microseconds).
pub fn stage_statistic(text: &str, prefix: &str) -> Option<f64> {
    text.split(' ').find_map(|word| word.strip_prefix(prefix)?.parse().ok())
}

/// Runs `ask` on a new connection to the broker, and blocks until it completes.
pub fn query<T: Send + 'static>(
    broker: SocketAddr,
    ask: impl AsyncFnOnce(&Caller) -> Result<T, BenchError> + Send + 'static,
) -> Result<T, BenchError> {
    crate::on_executor(None, move || async move {
        let caller = Caller::dial(broker).await?;
        let answer = ask(&caller).await;
        caller.close().await;
        answer
    })
}

/// Builds the request header that creates a readable and writable topic.
pub fn topic_header(topic: &str, queues: u32) -> CreateTopic<'_> {
    CreateTopic {
        topic,
        default_topic: Some("TBW102"),
        read_queue_nums: queues as i32,
        write_queue_nums: queues as i32,
        perm: 6,
        topic_filter_type: "SINGLE_TAG",
        topic_sys_flag: 0,
        order: false,
        attributes: None,
        force: false,
    }
}

pub struct PullRequest {
    pub queue: u32,
    pub offset: i64,
    pub max_msgs: u32,
    pub hold: bool,
}

impl PullRequest {
    pub fn header<'a>(&self, topic: &'a str) -> PullMessage<'a> {
        PullMessage {
            consumer_group: GROUP,
            topic,
            queue_id: self.queue as i32,
            queue_offset: self.offset,
            max_msg_nums: self.max_msgs as i32,
            sys_flag: pull_flag::SUBSCRIPTION | if self.hold { pull_flag::SUSPEND } else { 0 },
            commit_offset: 0,
            suspend_timeout_ms: SUSPEND.as_millis() as i64,
            subscription: Some("*"),
            sub_version: 0,
            expression_type: Some("TAG"),
            max_msg_bytes: None,
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
        }
    }
}

/// A pull response. `body` holds the concatenated records, `next` is the next offset to pull, and `end` means that the
/// pull found no new message.
pub struct Pulled {
    pub next: i64,
    pub body: Vec<u8>,
    pub end: bool,
}

impl Pulled {
    /// Iterates over the records, verifying their CRCs if `check` is set. Stops after the first error.
    pub fn records(&self, check: bool) -> impl Iterator<Item = Result<Record<'_>, String>> {
        let mut rest = &self.body[..];
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let found = match record::parse(rest, check) {
                Ok(Found::Record(record)) => Ok(record),
                Ok(Found::Blank { .. }) => Err("a blank record among the messages".to_owned()),
                Err(error) => Err(error.to_string()),
            };
            rest = found.as_ref().map_or(&[], |record| &rest[record.bytes..]);
            Some(found)
        })
    }
}

pub fn number(what: &'static str, answer: &OwnedCommand, key: &str) -> Result<i64, BenchError> {
    let value = answer.get(key).and_then(|value| value.parse().ok());
    value.ok_or_else(|| BenchError::Answer { what, why: format!("{key} is missing or not a number") })
}

/// One request to send; `body` is a client batch when `batch`.
pub struct Outgoing<'a> {
    pub topic: &'a str,
    /// Whether this is the half message of a transaction.
    pub half: bool,
    pub queue: u32,
    pub properties: &'a str,
    pub body: &'a [u8],
    pub batch: bool,
}

impl<'a> Outgoing<'a> {
    fn code(&self) -> i32 {
        if self.batch { request::SEND_BATCH_MESSAGE } else { request::SEND_MESSAGE_V2 }
    }

    /// Builds the send request's header as the Java producer does.
    pub fn header(&self) -> SendMessage<'a> {
        SendMessage {
            producer_group: GROUP,
            topic: self.topic,
            default_topic: "TBW102",
            default_topic_queue_nums: 4,
            queue_id: self.queue as i32,
            sys_flag: if self.half { sys_flag::TRANSACTION_PREPARED } else { 0 },
            born_timestamp_ms: now_ms(),
            flag: 0,
            properties: self.properties,
            reconsume_times: 0,
            unit_mode: false,
            max_reconsume_times: None,
            batch: self.batch,
            broker_name: None,
        }
    }
}

/// Appends the frame of a send.
pub fn write_send(out: &mut Vec<u8>, opaque: i32, message: &Outgoing<'_>) {
    let code = message.code();
    login::transport().write_request(out, (code, opaque, false), &message.header().ext(code), message.body);
}

/// The identifiers of an acknowledged half message, which its commit must carry.
pub struct Half {
    queue_offset: i64,
    phy: i64,
    transaction_id: String,
}

impl Half {
    /// Appends the properties that mark a half message of the benchmark's producer group.
    pub fn mark(properties: &mut String) {
        push_property(properties, prop::TRAN_MSG, "true");
        push_property(properties, prop::PGROUP, GROUP);
    }

    /// Parses a send response. Returns `None` if the send failed or the response lacks the offsets.
    pub fn of(answer: &Command<'_>) -> Option<Half> {
        if answer.code != response::SUCCESS {
            return None;
        }
        let queue_offset = answer.ext.get("queueOffset")?.parse().ok()?;
        let (_, phy) = parse_offset_id(answer.ext.get("msgId")?)?;
        let transaction_id = answer.ext.get("transactionId").unwrap_or_default().to_owned();
        Some(Half { queue_offset, phy: phy as i64, transaction_id })
    }
}

/// Appends an `END_TRANSACTION` frame that commits a half message. The request is not one-way, so it gets a response.
pub fn write_commit(out: &mut Vec<u8>, opaque: i32, half: &Half) {
    let header = EndTransaction {
        producer_group: GROUP,
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: half.phy,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: false,
        msg_id: &half.transaction_id,
        transaction_id: Some(&half.transaction_id),
        topic: None,
    };
    login::transport().write_request(out, (request::END_TRANSACTION, opaque, false), &header.ext(), b"");
}

/// Hashes `seed` to a pseudo-random number with one SplitMix64 step.
pub fn mix(seed: u64) -> u64 {
    let mut z = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}
