//! The requests that the broker and the NameServer serve, and the header fields of each.
//!
//! `faults/protocol.rs` tries each field with bad values, and `security/every_code.rs` sends each request as several
//! users. A valid request refers to the topic `P` and the group `g`.
use Kind::{Bool, Int, Long, Text};
use uringmq_proto::codes::request::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    Bool,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub name: &'static str,
    pub kind: Kind,
    pub required: bool,
    /// A valid value; empty if the valid request omits the field.
    pub good: &'static str,
}

/// The format of a request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyFormat {
    /// A message payload, or no body.
    Bytes,
    /// A JSON object, which is required unless `body_optional` is set.
    Object,
    /// A properties file, so almost any text is valid.
    Lines,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub code: i32,
    pub fields: &'static [Field],
    /// A valid body, sent while the header fields are tested.
    pub body: &'static str,
    pub takes: BodyFormat,
    /// Whether the request is also valid without a body.
    pub body_optional: bool,
    /// `(field, value)` pairs that are not tried, because they are valid but would block the test.
    pub skipped: &'static [(&'static str, &'static str)],
}

impl Request {
    /// The header fields of a valid request.
    pub(crate) fn good(&self) -> Vec<(&'static str, &'static str)> {
        self.fields.iter().filter(|f| !f.good.is_empty()).map(|f| (f.name, f.good)).collect()
    }
}

/// A required field.
const fn must(name: &'static str, kind: Kind, good: &'static str) -> Field {
    Field { name, kind, required: true, good }
}

/// An optional field.
const fn may(name: &'static str, kind: Kind, good: &'static str) -> Field {
    Field { name, kind, required: false, good }
}

/// A request that has only header fields.
const fn head(code: i32, fields: &'static [Field]) -> Request {
    Request { code, fields, body: "", takes: BodyFormat::Bytes, body_optional: false, skipped: &[] }
}

const fn with_body(code: i32, body: &'static str) -> Request {
    Request { body, takes: BodyFormat::Object, ..head(code, &[]) }
}

const fn message(code: i32, fields: &'static [Field]) -> Request {
    Request { body: "x", ..head(code, fields) }
}

// Fields that many requests have.
const TOPIC: Field = must("topic", Text, "P");
const QUEUE_ID: Field = must("queueId", Int, "0");
const CONSUMER_GROUP: Field = must("consumerGroup", Text, "g");
const GROUP: Field = must("group", Text, "g");
const OFFSET: Field = must("offset", Long, "0");
const HANDLE: Field = must("extraInfo", Text, "0 1 1 0 0 broker-a 0 0");
const INVISIBLE_TIME: Field = must("invisibleTime", Long, "60000");
const OPTIONAL_TOPIC: Field = may("topic", Text, "P");

const LONG: &[Field] = &[
    must("producerGroup", Text, "g"),
    TOPIC,
    may("defaultTopic", Text, "TBW102"),
    must("defaultTopicQueueNums", Int, "4"),
    must("queueId", Int, "1"),
    must("sysFlag", Int, "0"),
    must("bornTimestamp", Long, "1"),
    must("flag", Int, "0"),
    may("properties", Text, ""),
    may("reconsumeTimes", Int, "0"),
    may("unitMode", Bool, "false"),
    may("maxReconsumeTimes", Int, ""),
    may("batch", Bool, "false"),
];
const LETTERS: &[Field] = &[
    must("a", Text, "g"),
    must("b", Text, "P"),
    may("c", Text, "TBW102"),
    must("d", Int, "4"),
    must("e", Int, "1"),
    must("f", Int, "0"),
    must("g", Long, "1"),
    must("h", Int, "0"),
    may("i", Text, ""),
    may("j", Int, "0"),
    may("k", Bool, "false"),
    may("l", Int, ""),
    may("m", Bool, "false"),
];
const CREATE: &[Field] = &[
    must("topic", Text, "P-made"),
    may("defaultTopic", Text, "TBW102"),
    must("readQueueNums", Int, "1"),
    must("writeQueueNums", Int, "1"),
    must("perm", Int, "6"),
    may("topicFilterType", Text, "SINGLE_TAG"),
    may("topicSysFlag", Int, "0"),
    may("order", Bool, "false"),
    may("attributes", Text, ""),
    may("force", Bool, "false"),
];
const PULL: &[Field] = &[
    CONSUMER_GROUP,
    TOPIC,
    QUEUE_ID,
    must("queueOffset", Long, "0"),
    must("maxMsgNums", Int, "1"),
    must("sysFlag", Int, "4"),
    must("commitOffset", Long, "0"),
    must("suspendTimeoutMillis", Long, "0"),
    may("subscription", Text, "*"),
    must("subVersion", Long, "0"),
    may("expressionType", Text, "TAG"),
    may("maxMsgBytes", Int, ""),
    may("requestSource", Int, ""),
];
/// The maximum `pollTime` is valid, so the broker would hold the request and the test would get no response.
const FOREVER: &[(&str, &str)] = &[("pollTime", "9223372036854775807")];

pub(crate) const BROKER: &[Request] = &[
    message(SEND_MESSAGE, LONG),
    message(SEND_MESSAGE_V2, LETTERS),
    message(SEND_REPLY_MESSAGE, LONG),
    message(SEND_REPLY_MESSAGE_V2, LETTERS),
    Request { body: "\0\0\0\x17\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01x\0\0", ..message(SEND_BATCH_MESSAGE, LETTERS) },
    Request {
        body: "\0\0\0\x23\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x0d\0\0\0\0\0\0\0\x01\0\0\0\0x\0\0",
        ..message(SEND_COPIES, LONG)
    },
    Request { fields: &[TOPIC], ..with_body(LOCATE_MESSAGES, "{\"keys\":[\"k\"],\"withCoverage\":true}") },
    head(PULL_MESSAGE, PULL),
    head(LITE_PULL_MESSAGE, PULL),
    Request {
        skipped: FOREVER,
        ..head(
            POP_MESSAGE,
            &[
                CONSUMER_GROUP,
                TOPIC,
                QUEUE_ID,
                must("maxMsgNums", Int, "1"),
                INVISIBLE_TIME,
                must("pollTime", Long, "0"),
                may("bornTime", Long, "0"),
                must("initMode", Int, "0"),
                may("expType", Text, "TAG"),
                may("exp", Text, "*"),
                may("order", Bool, "false"),
                may("attemptId", Text, "a"),
            ],
        )
    },
    head(ACK_MESSAGE, &[CONSUMER_GROUP, TOPIC, QUEUE_ID, HANDLE, OFFSET]),
    head(PEEK_MESSAGE, &[CONSUMER_GROUP, TOPIC, QUEUE_ID, must("maxMsgNums", Int, "1")]),
    head(
        CHANGE_MESSAGE_INVISIBLETIME,
        &[CONSUMER_GROUP, TOPIC, QUEUE_ID, HANDLE, OFFSET, INVISIBLE_TIME, may("suspend", Bool, "false")],
    ),
    Request {
        skipped: FOREVER,
        ..head(
            NOTIFICATION,
            &[
                CONSUMER_GROUP,
                TOPIC,
                QUEUE_ID,
                must("pollTime", Long, "0"),
                must("bornTime", Long, "0"),
                may("order", Bool, "false"),
                may("attemptId", Text, "a"),
                may("expType", Text, "TAG"),
                may("exp", Text, "*"),
            ],
        )
    },
    head(POLLING_INFO, &[CONSUMER_GROUP, TOPIC, QUEUE_ID]),
    head(
        POP_LITE_MESSAGE,
        &[
            must("clientId", Text, "c"),
            CONSUMER_GROUP,
            TOPIC,
            must("maxMsgNum", Int, "1"),
            INVISIBLE_TIME,
            must("pollTime", Long, "0"),
            may("bornTime", Long, "0"),
            may("attemptId", Text, "a"),
        ],
    ),
    with_body(LITE_SUBSCRIPTION_CTL, "{\"subscriptionSet\":[{}]}"),
    head(GET_BROKER_LITE_INFO, &[]),
    head(GET_PARENT_TOPIC_INFO, &[TOPIC]),
    head(GET_LITE_TOPIC_INFO, &[must("parentTopic", Text, "P"), must("liteTopic", Text, "a")]),
    head(
        GET_LITE_CLIENT_INFO,
        &[must("parentTopic", Text, "P"), GROUP, must("clientId", Text, "c"), may("maxCount", Int, "1")],
    ),
    head(GET_LITE_GROUP_INFO, &[GROUP, may("liteTopic", Text, "a"), may("topK", Int, "1")]),
    head(TRIGGER_LITE_DISPATCH, &[GROUP, may("clientId", Text, "c")]),
    with_body(BATCH_ACK_MESSAGE, "{\"bn\":\"broker-a\",\"as\":[]}"),
    with_body(HEART_BEAT, "{\"clientID\":\"c\"}"),
    head(
        UNREGISTER_CLIENT,
        &[may("clientID", Text, "c"), may("producerGroup", Text, "g"), may("consumerGroup", Text, "g")],
    ),
    head(GET_CONSUMER_LIST_BY_GROUP, &[CONSUMER_GROUP]),
    head(
        END_TRANSACTION,
        &[
            must("producerGroup", Text, "g"),
            must("tranStateTableOffset", Long, "0"),
            must("commitLogOffset", Long, "0"),
            must("commitOrRollback", Int, "8"),
            may("fromTransactionCheck", Bool, "true"),
            must("msgId", Text, "k"),
            may("transactionId", Text, "k"),
            OPTIONAL_TOPIC,
        ],
    ),
    head(GET_TIMER_CHECK_POINT, &[]),
    head(GET_TIMER_METRICS, &[]),
    head(RECALL_MESSAGE, &[may("producerGroup", Text, "g"), TOPIC, must("recallHandle", Text, "x")]),
    head(RESUME_CHECK_HALF_MESSAGE, &[OPTIONAL_TOPIC, may("msgId", Text, "x")]),
    with_body(CHECK_CLIENT_CONFIG, "{\"clientId\":\"c\",\"group\":\"g\"}"),
    head(GET_CONSUMER_CONNECTION_LIST, &[CONSUMER_GROUP]),
    head(GET_PRODUCER_CONNECTION_LIST, &[must("producerGroup", Text, "g")]),
    head(GET_ALL_PRODUCER_INFO, &[]),
    with_body(
        QUERY_ASSIGNMENT,
        "{\"topic\":\"P\",\"consumerGroup\":\"g\",\"clientId\":\"c\",\"strategyName\":\"AVG\"}",
    ),
    with_body(SET_MESSAGE_REQUEST_MODE, "{\"topic\":\"P\",\"consumerGroup\":\"g\",\"mode\":\"PULL\"}"),
    head(GET_ALL_MESSAGE_REQUEST_MODE, &[]),
    with_body(LOCK_BATCH_MQ, "{\"clientId\":\"c\",\"consumerGroup\":\"g\",\"mqSet\":[]}"),
    with_body(UNLOCK_BATCH_MQ, "{\"clientId\":\"c\",\"consumerGroup\":\"g\",\"mqSet\":[]}"),
    head(UPDATE_AND_CREATE_TOPIC, CREATE),
    Request { takes: BodyFormat::Object, body_optional: true, ..head(UPDATE_AND_CREATE_STATIC_TOPIC, CREATE) },
    with_body(UPDATE_AND_CREATE_TOPIC_LIST, "{\"topicConfigList\":[]}"),
    head(DELETE_TOPIC_IN_BROKER, &[must("topic", Text, "P-gone")]),
    with_body(DELETE_TOPIC_IN_BROKER_LIST, r#"{"topicList":["P-gone"]}"#),
    head(GET_TOPIC_CONFIG, &[TOPIC, may("lo", Bool, "true")]),
    head(
        GET_ALL_TOPIC_CONFIG,
        &[may("topicSeq", Int, "0"), may("dataVersion", Text, ""), may("maxTopicNum", Int, "5")],
    ),
    head(GET_SYSTEM_TOPIC_LIST_FROM_BROKER, &[]),
    with_body(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, "{\"groupName\":\"g\"}"),
    with_body(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, "{\"groupConfigList\":[]}"),
    head(DELETE_SUBSCRIPTIONGROUP, &[must("groupName", Text, "P-gone"), may("cleanOffset", Bool, "false")]),
    with_body(DELETE_SUBSCRIPTION_GROUP_LIST, r#"{"groupNameList":["P-gone"],"cleanOffset":true}"#),
    head(GET_SUBSCRIPTIONGROUP_CONFIG, &[GROUP]),
    head(
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        &[may("groupSeq", Int, "0"), may("dataVersion", Text, ""), may("maxGroupNum", Int, "5")],
    ),
    head(UPDATE_AND_GET_GROUP_FORBIDDEN, &[GROUP, TOPIC, may("readable", Bool, "true")]),
    head(
        CONSUMER_SEND_MSG_BACK,
        &[
            OFFSET,
            GROUP,
            must("delayLevel", Int, "18"),
            may("originMsgId", Text, ""),
            may("originTopic", Text, "P"),
            may("unitMode", Bool, "false"),
            may("maxReconsumeTimes", Int, "16"),
        ],
    ),
    head(QUERY_CONSUMER_OFFSET, &[CONSUMER_GROUP, TOPIC, QUEUE_ID, may("setZeroIfNotFound", Bool, "true")]),
    head(UPDATE_CONSUMER_OFFSET, &[CONSUMER_GROUP, TOPIC, QUEUE_ID, must("commitOffset", Long, "0")]),
    head(
        SEARCH_OFFSET_BY_TIMESTAMP,
        &[TOPIC, QUEUE_ID, must("timestamp", Long, "0"), may("boundaryType", Text, "LOWER")],
    ),
    head(GET_MAX_OFFSET, &[TOPIC, QUEUE_ID, may("committed", Bool, "true")]),
    head(GET_MIN_OFFSET, &[TOPIC, QUEUE_ID]),
    head(GET_EARLIEST_MSG_STORETIME, &[TOPIC, QUEUE_ID]),
    head(GET_ALL_CONSUMER_OFFSET, &[]),
    head(
        INVOKE_BROKER_TO_RESET_OFFSET,
        &[
            GROUP,
            TOPIC,
            must("timestamp", Long, "0"),
            may("isForce", Bool, "true"),
            may("queueId", Int, "0"),
            may("offset", Long, "0"),
        ],
    ),
    head(QUERY_CORRECTION_OFFSET, &[may("filterGroups", Text, "x"), must("compareGroup", Text, "g"), TOPIC]),
    head(
        CLONE_GROUP_OFFSET,
        &[must("srcGroup", Text, "g"), must("destGroup", Text, "h"), OPTIONAL_TOPIC, may("offline", Bool, "true")],
    ),
    head(
        QUERY_MESSAGE,
        &[
            TOPIC,
            must("key", Text, "k"),
            must("maxNum", Int, "1"),
            must("beginTimestamp", Long, "0"),
            must("endTimestamp", Long, "9223372036854775807"),
            may("_UNIQUE_KEY_QUERY", Bool, "false"),
            may("indexType", Text, "K"),
            may("lastKey", Text, ""),
        ],
    ),
    head(VIEW_MESSAGE_BY_ID, &[OFFSET, OPTIONAL_TOPIC]),
    head(
        QUERY_CONSUME_QUEUE,
        &[TOPIC, QUEUE_ID, must("index", Long, "0"), must("count", Int, "1"), may("consumerGroup", Text, "g")],
    ),
    head(GET_TOPIC_STATS_INFO, &[TOPIC]),
    head(GET_CONSUME_STATS, &[CONSUMER_GROUP, OPTIONAL_TOPIC, may("topicList", Text, "")]),
    head(GET_BROKER_CONSUME_STATS, &[must("isOrder", Bool, "false")]),
    head(QUERY_CONSUME_TIME_SPAN, &[TOPIC, GROUP]),
    head(QUERY_TOPIC_CONSUME_BY_WHO, &[TOPIC]),
    head(QUERY_TOPICS_BY_CONSUMER, &[GROUP]),
    head(QUERY_SUBSCRIPTION_BY_CONSUMER, &[TOPIC, GROUP]),
    head(VIEW_BROKER_STATS_DATA, &[must("statsName", Text, "TOPIC_PUT_NUMS"), must("statsKey", Text, "P")]),
    head(GET_BROKER_REPORT, &[OPTIONAL_TOPIC, may("consumerGroup", Text, "g"), may("nodeOnly", Bool, "false")]),
    // An unknown key only causes a warning, so this body changes no setting.
    Request { takes: BodyFormat::Lines, ..with_body(UPDATE_BROKER_CONFIG, "someUnknownKey=1") },
    head(GET_BROKER_CONFIG, &[may("groupSettings", Text, "false"), may("withSources", Text, "false")]),
    head(GET_BROKER_RUNTIME_INFO, &[]),
    head(CLEAN_EXPIRED_CONSUMEQUEUE, &[]),
    head(CLEAN_UNUSED_TOPIC, &[]),
    head(DELETE_EXPIRED_COMMITLOG, &[]),
    head(NOTIFY_MIN_BROKER_ID_CHANGE, &[]),
    head(EXCHANGE_BROKER_HA_INFO, &[]),
    head(FOLLOW_STATE_LOG, &[]),
    head(FORWARD_FOR_CLIENT, &[must("clientAddress", Text, "127.0.0.1:1")]),
    head(PREPARE_HAND_OVER, &[]),
    head(GET_GROUP_IDENTITY, &[]),
    head(PROBE_SERVERS, &[]),
    head(LIST_KEPT, &[]),
    head(
        READ_COMPACTED,
        &[must("topic", Text, "x"), QUEUE_ID, OFFSET, must("endOffset", Long, "1"), must("lineage", Text, "x")],
    ),
    head(
        READ_COMMIT_LOG,
        &[
            OFFSET,
            must("length", Int, "0"),
            may("lineage", Text, "x"),
            may("crc", Long, "0"),
            may("repair", Bool, "false"),
        ],
    ),
    head(DRAIN_BROKER, &[may("draining", Bool, "false")]),
    head(GET_TIER_STATUS, &[]),
    head(ANNOUNCE_ACTION, &[must("action", Text, "export"), OPTIONAL_TOPIC]),
    Request { takes: BodyFormat::Bytes, ..with_body(RELAY_AUDIT_RECORDS, "[]") },
    head(MANAGE_TIER, &[must("action", Text, "verify")]),
    head(UNDELETE_TOPIC, &[TOPIC, may("deletion", Long, "0")]),
    head(PURGE_TIER, &[OPTIONAL_TOPIC, may("confirmed", Bool, "false")]),
    head(PURGE_TOPIC, &[TOPIC, may("before", Long, "0"), may("logOffset", Long, "0"), may("dryRun", Bool, "true")]),
    head(CREATE_TOPIC_FOR_SEND, &[TOPIC, must("queueNums", Int, "4"), must("messageType", Text, "NORMAL")]),
    head(END_POPS, &[may("consumerGroup", Text, "g")]),
    head(
        GET_WAITING_MESSAGES,
        &[TOPIC, may("msgId", Text, "x"), may("cursor", Text, "0:0"), may("delayLevelsOnly", Bool, "false")],
    ),
    head(GET_GROUP_POSITION, &[CONSUMER_GROUP, TOPIC, QUEUE_ID, may("offset", Long, "0")]),
    head(GET_REDRIVEN, &[GROUP, QUEUE_ID, may("from", Long, "0")]),
    Request { fields: &[GROUP, QUEUE_ID], ..with_body(MARK_REDRIVEN, "{\"ranges\":[]}") },
    head(GET_TRAFFIC_HISTORY, &[must("statsName", Text, "TOPIC_PUT_NUMS"), must("statsKey", Text, "P")]),
    head(ACT_FOR_ADDRESS, &[must("clientAddress", Text, "127.0.0.1:1")]),
    head(GET_BROKER_HA_STATUS, &[]),
    head(RESET_MASTER_FLUSH_OFFSET, &[must("masterFlushOffset", Long, "0")]),
    head(GET_ALL_DELAY_OFFSET, &[]),
    head(CHECK_ROCKSDB_CQ_WRITE_PROGRESS, &[]),
    head(EXPORT_ROCKSDB_CONFIG_TO_JSON, &[must("configType", Text, "topics")]),
    head(GET_BROKER_EPOCH_CACHE, &[]),
    head(NOTIFY_BROKER_ROLE_CHANGED, &[]),
    head(UPDATE_COLD_DATA_FLOW_CTR_CONFIG, &[]),
    head(REMOVE_COLD_DATA_FLOW_CTR_CONFIG, &[]),
    head(GET_COLD_DATA_FLOW_CTR_INFO, &[]),
    head(SET_COMMITLOG_READ_MODE, &[must("READ_AHEAD_MODE", Int, "0")]),
    head(POP_ROLLBACK, &[]),
    head(GET_CONSUMER_RUNNING_INFO, &[CONSUMER_GROUP, must("clientId", Text, "c"), may("jstackEnable", Bool, "false")]),
    head(
        CONSUME_MESSAGE_DIRECTLY,
        &[
            CONSUMER_GROUP,
            may("clientId", Text, "c"),
            may("msgId", Text, "0"),
            may("brokerName", Text, "b"),
            OPTIONAL_TOPIC,
            may("topicSysFlag", Int, "0"),
            may("groupSysFlag", Int, "0"),
        ],
    ),
    head(INVOKE_BROKER_TO_GET_CONSUMER_STATUS, &[TOPIC, GROUP, may("clientAddr", Text, "")]),
    // `bname` is listed so that the requests which test it create the user `u`, whom the later requests name.
    Request {
        fields: &[may("username", Text, "u"), may("bname", Text, "")],
        ..with_body(AUTH_CREATE_USER, "{\"password\":\"p\"}")
    },
    Request { fields: USER, ..with_body(AUTH_UPDATE_USER, "{}") },
    head(AUTH_DELETE_USER, &[may("username", Text, "gone")]),
    head(AUTH_GET_USER, USER),
    head(AUTH_LIST_USER, &[may("filter", Text, "u")]),
    Request { fields: SUBJECT, ..with_body(AUTH_CREATE_ACL, ACL) },
    Request { fields: SUBJECT, ..with_body(AUTH_UPDATE_ACL, ACL) },
    head(
        AUTH_DELETE_ACL,
        &[may("subject", Text, "User:u"), may("policyType", Text, "Custom"), may("resource", Text, "Topic:P")],
    ),
    head(AUTH_GET_ACL, SUBJECT),
    head(AUTH_LIST_ACL, &[may("subjectFilter", Text, "u"), may("resourceFilter", Text, "P")]),
    head(UPDATE_AND_CREATE_ACL_CONFIG, &[may("accessKey", Text, "account"), may("secretKey", Text, "password")]),
    head(DELETE_ACL_CONFIG, &[may("accessKey", Text, "account")]),
    head(GET_BROKER_CLUSTER_ACL_INFO, &[]),
    head(UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &[may("globalWhiteAddrs", Text, "10.0.0.1")]),
];
const USER: &[Field] = &[may("username", Text, "u")];
const SUBJECT: &[Field] = &[may("subject", Text, "User:u")];
const ACL: &str = r#"{"policies":[{"entries":[{"resource":"Topic:P","actions":["Pub"],"decision":"Allow"}]}]}"#;

const REGISTERED: &[Field] = &[
    must("brokerName", Text, "stranger"),
    must("brokerAddr", Text, "10.0.0.1:1"),
    must("clusterName", Text, "strangers"),
    may("haServerAddr", Text, "10.0.0.1:2"),
    must("brokerId", Long, "0"),
    may("heartbeatTimeoutMillis", Long, ""),
    may("enableActingMaster", Bool, "false"),
    may("compressed", Bool, "false"),
    may("bodyCrc32", Int, "0"),
];
const BROKER_OF: [Field; 4] = [
    must("brokerName", Text, "stranger"),
    must("brokerAddr", Text, "10.0.0.1:1"),
    must("clusterName", Text, "strangers"),
    must("brokerId", Long, "0"),
];

pub(crate) const NAMESRV: &[Request] = &[
    head(PUT_KV_CONFIG, &[must("namespace", Text, "n"), must("key", Text, "k"), must("value", Text, "v")]),
    head(GET_KV_CONFIG, &[must("namespace", Text, "n"), must("key", Text, "k")]),
    head(DELETE_KV_CONFIG, &[must("namespace", Text, "n"), must("key", Text, "k")]),
    head(GET_KVLIST_BY_NAMESPACE, &[must("namespace", Text, "n")]),
    head(GET_MISSING_BROKERS, &[OPTIONAL_TOPIC]),
    head(FORGET_MISSING_BROKERS, &[must("brokerName", Text, "gone")]),
    head(GREET_NODE, &[]),
    head(GET_ALL_KV_CONFIG, &[]),
    head(PROBE_LINKS, &[]),
    // `REGISTER_BROKER` without a body refreshes a registration.
    Request { fields: REGISTERED, body_optional: true, ..with_body(REGISTER_BROKER, "{}") },
    head(UNREGISTER_BROKER, &BROKER_OF),
    Request {
        fields: &BROKER_OF,
        ..with_body(QUERY_DATA_VERSION, "{\"counter\":1,\"stateVersion\":0,\"timestamp\":1}")
    },
    head(
        BROKER_HEARTBEAT,
        &[
            must("clusterName", Text, "strangers"),
            must("brokerAddr", Text, "10.0.0.1:1"),
            must("brokerName", Text, "stranger"),
            may("brokerId", Long, "0"),
            may("epoch", Int, ""),
            may("maxOffset", Long, ""),
            may("confirmOffset", Long, ""),
            may("electionPriority", Int, ""),
        ],
    ),
    Request {
        fields: &[must("topic", Text, "Q")],
        ..with_body(REGISTER_TOPIC_IN_NAMESRV, "{\"queueDatas\":[],\"brokerDatas\":[]}")
    },
    head(DELETE_TOPIC_IN_NAMESRV, &[must("topic", Text, "Q"), may("clusterName", Text, "strangers")]),
    head(GET_ROUTEINFO_BY_TOPIC, &[TOPIC, may("acceptStandardJsonOnly", Bool, "true")]),
    head(GET_BROKER_CLUSTER_INFO, &[]),
    head(GET_BROKER_MEMBER_GROUP, &[must("clusterName", Text, "strangers"), must("brokerName", Text, "stranger")]),
    head(WIPE_WRITE_PERM_OF_BROKER, &[must("brokerName", Text, "stranger")]),
    head(ADD_WRITE_PERM_OF_BROKER, &[must("brokerName", Text, "stranger")]),
    head(GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]),
    head(GET_TOPICS_BY_CLUSTER, &[must("cluster", Text, "strangers")]),
    head(GET_SYSTEM_TOPIC_LIST_FROM_NS, &[]),
    head(GET_UNIT_TOPIC_LIST, &[]),
    head(GET_HAS_UNIT_SUB_TOPIC_LIST, &[]),
    head(GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST, &[]),
    Request { takes: BodyFormat::Lines, ..with_body(UPDATE_NAMESRV_CONFIG, "someUnknownKey=1") },
    head(GET_NAMESRV_CONFIG, &[]),
];
