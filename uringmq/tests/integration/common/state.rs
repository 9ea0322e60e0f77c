//! Client requests for queue locks and other state that replicas share, and checks of a broker's log.
use super::{Process, rings};
use serde_json::{Value, json};
use uringmq_kit::{Client, Pull, Sent};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::record::{self, Found};

/// Disables periodic metadata copies and saves, which would hide that a change is missing from the replicated state
/// log.
pub(crate) const LOG_ONLY: &str = "slaveTablesPeriodMs=600000\nflushConsumerOffsetInterval=600000\n\
                            flushDelayOffsetInterval=600000\ntransactionOpBatchInterval=600000";
/// The flag of a request that gets no response.
pub(crate) const ONE_WAY: i32 = 2;

/// The settings of a replica with `count` shards. A broker's layout changes at 8 and at 16. All servers of a user share
/// the locked-memory limit, so a replica of that size runs on epoll unless the limit is ample.
pub(crate) fn shards(count: usize) -> String {
    let fits = count < 8 || rings::are_ample();
    let backend = if fits { "" } else { "ioBackend=epoll\n" };
    format!("shards={count}\n{backend}")
}

/// A queue as one consumer group uses it.
#[derive(Clone, Copy)]
pub(crate) struct GroupQueue<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub queue: i32,
}

impl GroupQueue<'_> {
    pub(crate) fn lock_body(self, holder: &str) -> Vec<u8> {
        let queue = json!({"brokerName": "any", "topic": self.topic, "queueId": self.queue});
        json!({"clientId": holder, "consumerGroup": self.group, "mqSet": [queue]}).to_string().into_bytes()
    }

    /// Whether `holder` is granted the lock, or has it renewed.
    pub(crate) fn lock(self, client: &mut Client, holder: &str) -> bool {
        is_granted(&client.ok(request::LOCK_BATCH_MQ, &[], &self.lock_body(holder)))
    }

    pub(crate) fn offset(self, client: &mut Client) -> Option<i64> {
        client.stored_offset(self.group, self.topic, self.queue)
    }

    pub(crate) fn commit(self, client: &mut Client, offset: i64) -> OwnedCommand {
        client.commit(self.group, self.topic, self.queue, offset)
    }

    pub(crate) fn commit_one_way(self, client: &mut Client, offset: i64) {
        self.ask(client, request::UPDATE_CONSUMER_OFFSET, ONE_WAY, &[("commitOffset", &offset.to_string())]);
    }

    /// Sends a pull from `offset` that also commits it, and returns the opaque number.
    pub(crate) fn ask_committing_pull(self, client: &mut Client, offset: i64, suspend_ms: u64) -> i32 {
        let fields = [
            ("queueOffset", &*offset.to_string()),
            ("commitOffset", &offset.to_string()),
            ("suspendTimeoutMillis", &suspend_ms.to_string()),
            ("sysFlag", "7"), // commit, suspend, subscription
            ("maxMsgNums", "32"),
            ("subscription", "*"),
            ("subVersion", "0"),
        ];
        self.ask(client, request::PULL_MESSAGE, 0, &fields)
    }

    /// Sends a request that names this queue, and returns the opaque number.
    pub(crate) fn ask(self, client: &mut Client, code: i32, flag: i32, more: &[(&str, &str)]) -> i32 {
        let own = [("consumerGroup", self.group), ("topic", self.topic), ("queueId", &self.queue.to_string())];
        client.ask(code, flag, &[&own, more].concat(), b"")
    }
}

pub(crate) fn is_granted(lock_response: &OwnedCommand) -> bool {
    !json_of(lock_response)["lockOKMQSet"][0].is_null()
}

/// The body of a successful response, or null.
pub(crate) fn json_of(response: &OwnedCommand) -> Value {
    match response.code {
        0 if !response.body.is_empty() => uringmq_proto::fastjson::from_slice(&response.body).expect("JSON"),
        _ => Value::Null,
    }
}

/// The number of a topic's queues, if it exists.
pub(crate) fn queue_count(client: &mut Client, topic: &str) -> Option<i64> {
    json_of(&client.call(request::GET_TOPIC_CONFIG, &[("topic", topic)], b""))["readQueueNums"].as_i64()
}

/// The bodies that a consumer gets from a topic's first queue now.
pub(crate) fn bodies(client: &mut Client, topic: &str) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        let messages = client.pull(&Pull::at(topic, 0, all.len() as i64).now()).messages;
        if messages.is_empty() {
            return all;
        }
        all.extend(messages.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()));
    }
}

#[track_caller]
pub(crate) fn assert_success(what: &str, response: OwnedCommand) {
    assert_eq!(response.code, response::SUCCESS, "{what}: {:?}", response.remark);
}

#[track_caller]
pub(crate) fn assert_not_replicated(what: &str, response: OwnedCommand) {
    let says_so = response.remark.as_deref().is_some_and(|remark| remark.contains("not replicated"));
    assert!(response.code == response::FLUSH_SLAVE_TIMEOUT && says_so, "{what}: {response:?}");
}

/// How often `text` occurs in the segments of a broker's commit log.
pub(crate) fn count_in_log(broker: &Process, text: &str) -> usize {
    let segments = std::fs::read_dir(broker.store().join("commitlog")).expect("the commit log");
    // A segment that is being prepared may be renamed meanwhile.
    let contents = segments.filter_map(|entry| std::fs::read(entry.expect("an entry").path()).ok());
    contents.map(|bytes| String::from_utf8_lossy(&bytes).matches(text).count()).sum()
}

/// The commit log offset of a stored message. The end of the log before the send is no substitute, because a broker
/// appends records of its own at any time.
pub(crate) fn log_offset(sent: &Sent) -> u64 {
    u64::from_str_radix(&sent.msg_id[16..], 16).expect("an offset id")
}

/// A record of a commit log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LogRecord {
    pub start: u64,
    pub end: u64,
    pub topic: String,
    pub body: Vec<u8>,
}

/// The intact records at the start of `bytes`, which are a part of a commit log.
pub(crate) fn records_in(mut bytes: &[u8]) -> Vec<LogRecord> {
    let mut records = Vec::new();
    while let Ok(found) = record::parse(bytes, true) {
        let length = match found {
            Found::Blank { bytes } => bytes,
            Found::Record(record) => {
                let start = record.phy_offset as u64;
                let end = start + record.bytes as u64;
                records.push(LogRecord { start, end, topic: record.topic.to_owned(), body: record.body.to_vec() });
                record.bytes
            }
        };
        bytes = &bytes[length..];
    }
    records
}

/// All records of a stopped broker whose commit log starts at offset 0.
pub(crate) fn log_records(broker: &Process) -> Vec<LogRecord> {
    assert!(!broker.runs(), "the log of a running broker can grow at any time");
    let mut log = Vec::new();
    let segment_at = |offset: usize| std::fs::read(broker.store().join(format!("commitlog/{offset:020}"))).ok();
    while let Some(segment) = segment_at(log.len()).filter(|segment| !segment.is_empty()) {
        log.extend(segment);
    }
    records_in(&log)
}
