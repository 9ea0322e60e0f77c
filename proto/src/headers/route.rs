//! Headers for NameServer requests.
use crate::headers::header;

/// UringMQ only. If `GET_ROUTEINFO_BY_TOPIC` has this field, so has the response: a JSON object with the number of
/// writable queues that the topic had on each broker group whose master has left.
pub const ABSENT_QUEUES: &str = "absentQueues";
/// Accompanies [`ABSENT_QUEUES`] in a response: how long the NameServer has run. It knows of no earlier absence.
pub const UPTIME_MS: &str = "uptimeMs";
/// UringMQ only. A field of `REGISTER_BROKER`: the broker has registered before, since it started.
pub const REPEATED: &str = "repeated";
/// UringMQ only. The response to a registration's [`Coverage`](crate::body::register::Coverage), from a NameServer that
/// applies it: whether that NameServer needs the broker's whole table.
pub const WANTS_WHOLE_TABLE: &str = "wantsWholeTable";
/// UringMQ only. A field of `REGISTER_BROKER`: the address for clients of the NameServer's outside port.
pub const OUTSIDE_ADDRESS: &str = "outsideAddress";
/// The response to [`OUTSIDE_ADDRESS`]: another broker with the same outside address, or an empty text.
pub const OUTSIDE_CONFLICT: &str = "outsideConflict";
/// UringMQ only. A field of `REGISTER_BROKER`: the broker forwards requests as a slave, and takes them as a master. A
/// master's value has the ids of its SyncStateSet, separated by commas, once it knows them. The response has the
/// field too if the NameServer lists aliases; it is `false` if the group's master has registered without it.
pub const FORWARDING: &str = "forwarding";
/// UringMQ only. A field of `GET_ROUTEINFO_BY_TOPIC` that leaves out the aliases, as [`ABSENT_QUEUES`] does too. In a
/// request to a slave, it says that the sender does not take the slave for an alias.
pub const NO_ALIASES: &str = "noAliases";

header! {
    /// Header of `PUT_KV_CONFIG`.
    pub struct PutKvConfig<'c> {
        namespace: &'c str = "namespace",
        key: &'c str = "key",
        value: &'c str = "value",
    }
    /// Header of `GET_KV_CONFIG` and `DELETE_KV_CONFIG`.
    pub struct KvKey<'c> {
        namespace: &'c str = "namespace",
        key: &'c str = "key",
    }
    /// Header of `GET_KVLIST_BY_NAMESPACE`.
    pub struct KvNamespace<'c> {
        namespace: &'c str = "namespace",
    }
    /// Header of `REGISTER_BROKER`.
    pub struct RegisterBroker<'c> {
        broker_name: &'c str = "brokerName",
        broker_addr: &'c str = "brokerAddr",
        cluster_name: &'c str = "clusterName",
        ha_server_addr: &'c str = "haServerAddr" or "",
        /// 0 is the master.
        broker_id: i64 = "brokerId",
        heartbeat_timeout_ms: Option<i64> = "heartbeatTimeoutMillis",
        /// Old brokers omit this field, which counts as false.
        enable_acting_master: Option<bool> = "enableActingMaster",
        compressed: bool = "compressed" or false,
        /// The lower 31 bits of the CRC-32 of the body as sent, or 0 to skip the check.
        body_crc32: i32 = "bodyCrc32" or 0,
        zone_name: Option<&'c str> = "__ZONE_NAME",
    }
    /// Header of `UNREGISTER_BROKER`.
    pub struct UnregisterBroker<'c> {
        broker_name: &'c str = "brokerName",
        broker_addr: &'c str = "brokerAddr",
        cluster_name: &'c str = "clusterName",
        broker_id: i64 = "brokerId",
    }
    /// Header of `GET_ROUTEINFO_BY_TOPIC`.
    pub struct GetRouteInfo<'c> {
        topic: &'c str = "topic",
        accept_standard_json_only: bool = "acceptStandardJsonOnly" or false,
        zone_mode: Option<&'c str> = "__ZONE_MODE",
        zone_name: Option<&'c str> = "__ZONE_NAME",
    }
    /// Header of `GET_MISSING_BROKERS`.
    pub struct GetMissingBrokers<'c> {
        topic: Option<&'c str> = "topic",
    }
    /// Header of `WIPE_WRITE_PERM_OF_BROKER`, `ADD_WRITE_PERM_OF_BROKER` and `FORGET_MISSING_BROKERS`.
    pub struct BrokerNameOnly<'c> {
        broker_name: &'c str = "brokerName",
    }
    /// Header of `DELETE_TOPIC_IN_NAMESRV`.
    pub struct DeleteTopicInNamesrv<'c> {
        topic: &'c str = "topic",
        cluster_name: Option<&'c str> = "clusterName",
    }
    /// Header of `REGISTER_TOPIC_IN_NAMESRV`.
    pub struct RegisterTopic<'c> {
        topic: &'c str = "topic",
    }
    /// Header of `GET_TOPICS_BY_CLUSTER`.
    pub struct GetTopicsByCluster<'c> {
        cluster: &'c str = "cluster",
    }
    /// Header of `QUERY_DATA_VERSION`.
    pub struct QueryDataVersion<'c> {
        broker_name: &'c str = "brokerName",
        broker_addr: &'c str = "brokerAddr",
        cluster_name: &'c str = "clusterName",
        broker_id: i64 = "brokerId",
    }
    /// Header of `GET_BROKER_MEMBER_GROUP`.
    pub struct GetBrokerMemberGroup<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
    }
    /// Header of `BROKER_HEARTBEAT`. Only controllers use `broker_id` and the fields after it.
    pub struct BrokerHeartbeat<'c> {
        cluster_name: &'c str = "clusterName",
        broker_addr: &'c str = "brokerAddr",
        broker_name: &'c str = "brokerName",
        broker_id: Option<i64> = "brokerId",
        epoch: Option<i32> = "epoch",
        max_offset: Option<i64> = "maxOffset",
        confirm_offset: Option<i64> = "confirmOffset",
        /// The misspelling `Mills` is Apache's, and occurs only in requests to the controller.
        heartbeat_timeout_ms: Option<i64> = "heartbeatTimeoutMills",
        election_priority: Option<i32> = "electionPriority",
    }
    /// Header of `NOTIFY_MIN_BROKER_ID_CHANGE`, which the NameServer sends to brokers.
    pub struct NotifyMinBrokerIdChange<'c> {
        min_broker_id: Option<i64> = "minBrokerId",
        broker_name: Option<&'c str> = "brokerName",
        min_broker_addr: Option<&'c str> = "minBrokerAddr",
        offline_broker_addr: Option<&'c str> = "offlineBrokerAddr",
        ha_broker_addr: Option<&'c str> = "haBrokerAddr",
    }
}
