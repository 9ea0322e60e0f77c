//! The table of supported keys. Each entry gives the name, type, default, when a change takes effect, the limit and a
//! description. The configuration struct, its parsing and printing, run-time updates and `docs/reference/configuration.md` are
//! all generated from this table. Names are those of Apache RocketMQ 5.5.0 unless the description says
//! "UringMQ only".
use super::group::GroupSettings;
use super::memory::CACHE_BYTES_DEFAULT;
use super::rates::{Rates, UserName};
use super::values::{
    AsyncFlushAck, BrokerRole, CleanForcibly, CpuSet, DelayLevels, FileReservedTime, FlushDiskType, Hours,
    NamesrvAddrs, RequestMode, TopicNames,
};
use super::{IoMode, QUEUES_MAX, TIMER_PRECISION_MAX_MS, UNLIMITED_CHECKS};
use arc_swap::ArcSwap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use uringmq_base::memory::CONNECTIONS_DEFAULT_MAX;
use uringmq_config::io_backend::IoBackend;
use uringmq_config::listed_config;
use uringmq_config::settings::key::Limit;
use uringmq_config::settings::update::Pending;
use uringmq_monitor::{ConsoleConfig, MonitorConfig};
use uringmq_proto::{frame, ha};
use uringmq_security::binding::BindAddress;
use uringmq_security::{AclConfig, SecurityConfig, Transport};

/// The upper limit of `maxMessageSize`: the largest frame minus the space reserved for the request header.
const MESSAGE_BYTES_MAX: i64 = (frame::LARGE_FRAME_BYTES_MAX - frame::HEADER_ROOM_BYTES) as i64;

listed_config! {
    /// The broker's configuration with every default filled in. Read once at the start and handed down by value; a
    /// run-time update makes a new one.
    BrokerConfig own {
        /// The `-c` file, where a run-time update is written back.
        pub path: Option<PathBuf> = None;
        /// The store host of every record: `brokerIP1` resolved, or else this host's own address.
        pub store_ip: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
        /// The file in which `uringmq node` lists the NameServers to use besides `namesrvAddr`.
        pub more_namesrv_file: Option<PathBuf> = None;
        /// The keys that `uringmq node` fixes, so that no request may change them. Empty for any other broker.
        pub node_keys: Vec<&'static str> = Vec::new();
        /// Whether `totalReplicas` is the number of nodes in the group, because the operator has not set it.
        pub counts_nodes: bool = false;
        /// The address that requests have put in place of `brokerIP1:listenPort`. All copies share it.
        pub moved_to: Arc<arc_swap::ArcSwapOption<super::HostPort>> = Arc::default();
        pub pending: Pending = Pending::new();
        /// The honoured keys that the file, the environment or a flag sets.
        pub given: Arc<[&'static str]> = Arc::default();
        /// What requests have set since the first start of this process, except the group's keys. All copies share it.
        pub updates: Arc<ArcSwap<Pending>> = Arc::default();
        pub group: Arc<GroupSettings> = Arc::default();
        /// The properties that every single send gets: region, trace switch, cluster. See `rebuild_added_properties`.
        pub stamp: String = String::new();
        /// The TLS and signing state, built from `security` when the broker starts.
        pub transport: Arc<Transport> = Arc::default();
        /// The I/O back end and write mode that were selected at startup.
        pub io: Arc<IoMode> = Arc::default();
        /// The id of this broker's group, which is loaded at startup.
        pub group_ids: Arc<super::GroupIds> = Arc::default();
    }
    shared { monitor: MonitorConfig; grpc: super::GrpcConfig; }
    guarded { tier: super::TierConfig; console: ConsoleConfig; security: SecurityConfig; acl: AclConfig; }

    ["Identity and addresses"]
    /// The name shared by a master and its slaves. Empty: the host name.
    "brokerName" => broker_name: String = String::new(), Restart, Limit::Name(127);
    /// The cluster that the broker belongs to.
    "brokerClusterName" => cluster_name: String = "DefaultCluster".to_owned(), Restart, Limit::Name(108);
    /// 0 for a master, above 0 for a slave.
    "brokerId" => broker_id: i64 = 0, Restart;
    /// A SYNC_MASTER waits for `inSyncReplicas` copies before it acknowledges a message. So does a master without this
    /// key.
    "brokerRole" => role: BrokerRole = BrokerRole::AsyncMaster, Restart;
    /// The host name or address given to clients, as written. Empty: the address that it listens on, or else the source
    /// address of the default route. An update changes a lone broker's route at once.
    "brokerIP1" => broker_ip1: String = String::new(), Restart;
    /// The host name or address given to slaves. Empty: the address that it listens on, or else `brokerIP1` if that is
    /// an address of this host, or else the source address of the default route.
    "brokerIP2" => broker_ip2: String = String::new(), Restart;
    /// The port for clients; the fast (VIP) port is 2 below it. 0 takes a free port. An update changes a lone broker's
    /// route at once.
    "listenPort" => listen_port: u16 = 10911, Restart;
    /// The port for slaves. 0: `listenPort` + 1.
    "haListenPort" => ha_listen_port: u16 = 0, Restart;
    /// UringMQ only. The `host:port` given to clients of a NameServer's outside port. Empty: `brokerIP1:listenPort`.
    "outsideAddress" => outside_address: String = String::new(), AtOnce;
    /// UringMQ only. The outside port of the NameServer in `standalone` and `node`. 0: none.
    "namesrvOutsidePort" => namesrv_outside_port: u16 = 0, Restart;
    /// The IP address that all ports are bound to. `0.0.0.0` stands for every IPv4 and IPv6 address. Empty: all
    /// with `authenticationEnabled` or `aclEnable`, and otherwise [loopback](addresses.md#listening).
    "bindAddress" => bind_address: BindAddress = BindAddress::default(), Restart;
    /// The NameServers. The flag `-n` overrides it; `NAMESRV_ADDR` is used if it is empty.
    "namesrvAddr" => namesrv_addr: NamesrvAddrs = NamesrvAddrs::default(), AtOnce;
    /// The sum of 4 (read), 2 (write) and 1 (inherit).
    "brokerPermission" => broker_permission: u32 = 6, AtOnce, 0..=7;
    /// More keys, separated by `;`, that a request may not change.
    "configBlackList" => config_black_list: String = "configBlackList;brokerConfigPath".to_owned(), Restart;

    ["Topics and groups"]
    /// The queues of the template `TBW102`, which limit those of auto-created topics. A start keeps an existing
    /// template.
    "defaultTopicQueueNums" => default_topic_queues: u32 = 8, AtOnce, Limit::Capped(1, QUEUES_MAX);
    /// A send creates its topic.
    "autoCreateTopicEnable" => auto_create_topic: bool = true, AtOnce;
    /// A consumer's first request creates its group.
    "autoCreateSubscriptionGroup" => auto_create_group: bool = true, AtOnce;
    /// The topic named after the cluster is created readable and writable.
    "clusterTopicEnable" => cluster_topic: bool = true, Restart;
    /// The topic named after the broker is created readable and writable.
    "brokerTopicEnable" => broker_topic: bool = true, Restart;
    /// Creates the topic for message traces, and has the gateway trace gRPC messages.
    "traceTopicEnable" => trace_topic: bool = false, Restart;
    /// The name of the trace topic.
    "msgTraceTopicName" => trace_topic_name: String = "RMQ_SYS_TRACE_TOPIC".to_owned(), Restart, Limit::Name(127);
    /// The value of `TRACE_ON` in messages and send responses, which tells clients to trace. It also applies to the
    /// gateway.
    "traceOn" => trace_on: bool = true, AtOnce;
    /// The value of `MSG_REGION` in messages and send responses.
    "regionId" => region_id: String = "DefaultRegion".to_owned(), AtOnce;
    /// Refuses half messages.
    "rejectTransactionMessage" => reject_transaction_message: bool = false, AtOnce;
    /// Does not register pull consumers from their heartbeats.
    "rejectPullConsumerEnable" => reject_pull_consumer: bool = false, AtOnce;
    /// Allows topics with `message.type=MIXED`.
    "enableMixedMessageType" => mixed_message_type: bool = false, AtOnce;
    /// Refuses to change or delete system topics.
    "validateSystemTopicWhenUpdateTopic" => validate_system_topic: bool = true, AtOnce;
    /// Deleting a topic also deletes its POP retry topics.
    "clearRetryTopicWhenDeleteTopic" => clear_retry_topic_with_topic: bool = true, AtOnce;
    /// Groups named `CID_RMQ_SYS_*` are created on first use in any case.
    "enableCreateSysGroup" => create_sys_group: bool = true, AtOnce;
    /// Stores reply messages besides forwarding them.
    "storeReplyMessageEnable" => store_reply_message: bool = true, AtOnce;
    /// Refuses sends before this time, in ms since the epoch.
    "startAcceptSendRequestTimeStamp" => accept_sends_from_ms: i64 = 0, AtOnce;
    /// The longest name of a new topic, in bytes. Existing, retry and dead-letter topics are exempt.
    "maxTopicLength" => topic_bytes_max: usize = 127, AtOnce, 1..=127;
    /// A queue lock needs a majority of `totalReplicas` brokers.
    "lockInStrictMode" => lock_in_strict_mode: bool = false, AtOnce;
    /// The number of brokers with this `brokerName`.
    "totalReplicas" => total_replicas: usize = 1, AtOnce;
    /// Allows recalling timer messages.
    "recallMessageEnable" => recall_message: bool = true, AtOnce;
    /// Allows SQL92 filters.
    "enablePropertyFilter" => property_filter: bool = false, AtOnce;
    /// Applies a group's filters to its retries too.
    "filterSupportRetry" => filter_supports_retry: bool = false, AtOnce;
    /// With `enableConsumeQueueExt`, stores a bit map of the filters that each new message matches.
    "enableCalcFilterBitMap" => filter_bit_maps: bool = false, AtOnce;
    /// The number of filtering groups that the bit map is sized for.
    "expectConsumerNumUseFilter" => filter_groups: u32 = 32, Restart;
    /// The false-positive rate that the bit map is sized for, in percent.
    "maxErrorRateOfBloomFilter" => filter_error_percent: u32 = 20, Restart, 1..=99;
    /// How long the filter of an absent group is kept, in ms.
    "filterDataCleanTimeSpan" => filter_keep_ms: i64 = 86_400_000, AtOnce;
    /// The lag metrics of a group with a tag filter leave out the messages with other tags, by a sample.
    "estimateAccumulation" => estimates_lag: bool = true, AtOnce;
    /// Reported by GET_COLD_DATA_FLOW_CTR_INFO, but limits nothing.
    "cgColdReadThreshold" => cold_read_group_bytes: i64 = 3_145_728, Inert;
    /// Reported by GET_COLD_DATA_FLOW_CTR_INFO, but limits nothing.
    "globalColdReadThreshold" => cold_read_global_bytes: i64 = 104_857_600, Inert;

    ["POP"]
    /// The queues of the revive topic that new checkpoints are spread over.
    "reviveQueueNum" => revive_queues: u32 = 8, Restart, Limit::Clamped(1, 999);
    /// The percentage of pops that read the retry topics first.
    "popFromRetryProbability" => pop_retry_percent: u32 = 20, AtOnce;
    /// Like `popFromRetryProbability`, for pops by priority.
    "popFromRetryProbabilityForPriority" => pop_retry_percent_for_priority: u32 = 0, AtOnce;
    /// The highest queue of a priority topic is read first; otherwise the lowest.
    "priorityOrderAsc" => priority_order_asc: bool = true, AtOnce;
    /// Gives the POP retry topics of a priority topic a queue for each priority, so that retries keep their rank.
    "useSeparateRetryQueue" => separate_retry_queues: bool = true, AtOnce;
    /// How a client that lets the broker assign its queues reads, unless `mqadmin setConsumeMode` has set its group's
    /// mode.
    "defaultMessageRequestMode" => default_request_mode: RequestMode = RequestMode::Pull, AtOnce;
    /// With that default, the number of other members whose queues a POP consumer also reads; 0 or less for all.
    "defaultPopShareQueueNum" => default_pop_share: i32 = -1, AtOnce;
    /// Reads retry topics named `%RETRY%<group>_<topic>`. They are always read while they are written.
    "retrieveMessageFromPopRetryTopicV1" => pop_retry_v1: bool = true, AtOnce;
    /// Writes retries to `%RETRY%<group>+<topic>`, as is always done for ambiguous names. This form is always read.
    "enableRetryTopicV2" => pop_retry_v2: bool = false, AtOnce;
    /// Retried messages keep the name of their retry topic.
    "popResponseReturnActualRetryTopic" => pop_gives_retry_topic: bool = false, AtOnce;
    /// A new group that asks for the newest messages gets the whole queue if its first message is recent, and not only
    /// those since its creation.
    "initPopOffsetByCheckMsgInMem" => pop_from_first_in_memory: bool = true, AtOnce;
    /// The maximum number of waiting pops on each shard.
    "maxPopPollingSize" => pop_parked_max: usize = 100_000, AtOnce;
    /// A pop may wait only if at most this many already do, for the same topic, group and queue.
    "popPollingSize" => pop_parked_per_line_max: usize = 1024, AtOnce;
    /// Enforces `popInflightMessageThreshold`.
    "enablePopMessageThreshold" => pop_limits_in_flight: bool = false, AtOnce;
    /// The maximum number of unacknowledged messages of one group and queue.
    "popInflightMessageThreshold" => pop_in_flight_max: i64 = 10_000, AtOnce;
    /// Stores no retries for a deleted group.
    "popReviveSkipIfGroupAbsent" => pop_revive_needs_group: bool = true, AtOnce;

    ["Timer messages"]
    /// Accepts timer messages and pops. Those already stored are delivered in any case.
    "timerWheelEnable" => timer_wheel: bool = true, Restart;
    /// The width of a slot of the wheel; delivery is exact to the ms regardless. A change needs a clean stop with no
    /// timer pending.
    "timerPrecisionMs" => timer_precision_ms: i64 = 1_000, Restart, 1..=TIMER_PRECISION_MAX_MS;
    /// The longest delay of a new timer message.
    "timerMaxDelaySec" => timer_max_delay_sec: i64 = 259_200, AtOnce, 0..=2_147_483_647;
    /// A message that is due more slots ahead is enqueued again on its way.
    "timerRollWindowSlot" => timer_roll_window_slots: i64 = 172_800, AtOnce, 2..=604_740;
    /// Above this many messages in one slot some sends are refused; from twice as many, all.
    "timerCongestNumEachSlot" => timer_congest_each_slot: i64 = 2_147_483_647, AtOnce;
    /// How often the progress of timers is saved.
    "timerFlushIntervalMs" => timer_flush_ms: u64 = 1_000, AtOnce, 1..;
    /// Pauses adding stored timer messages to the wheel. A recall then also pauses the deliveries from its message's
    /// time on.
    "timerStopEnqueue" => timer_stop_enqueue: bool = false, AtOnce;
    /// Pauses the delivery of timer messages.
    "timerStopDequeue" => timer_stop_dequeue: bool = false, AtOnce;
    /// The size of a timer log file. An existing timer log keeps its size.
    "mappedFileSizeTimerLog" => timer_log_file_bytes: u64 = 100 << 20, Restart, 68..=2_147_483_647;
    /// A recall identifies its message by topic and key, not by key alone.
    "appendTopicForTimerDeleteKey" => timer_delete_key_with_topic: bool = false, AtOnce;
    /// Allows recalls while `brokerPermission` forbids writing.
    "allowRecallWhenBrokerNotWriteable" => recall_when_not_writable: bool = true, AtOnce;

    ["Connections and polling"]
    /// Ignored: there are no request queues.
    "brokerFastFailureEnable" => fast_failure: bool = true, Inert;
    /// Ignored: there are no request queues.
    "waitTimeMillsInSendQueue" => send_wait_ms: u64 = 200, Inert;
    /// Ignored: there are no request queues.
    "waitTimeMillsInPullQueue" => pull_wait_ms: u64 = 5_000, Inert;
    /// Ignored: there are no request queues.
    "sendThreadPoolQueueCapacity" => sends_waiting_max: usize = 10_000, Inert;
    /// Ignored: there are no request queues.
    "pullThreadPoolQueueCapacity" => pulls_waiting_max: usize = 100_000, Inert;
    /// Holds an empty pull for as long as the client asks.
    "longPollingEnable" => long_polling: bool = true, AtOnce;
    /// How long an empty pull is held without long polling.
    "shortPollingTimeMills" => short_polling_ms: u64 = 1_000, AtOnce;
    /// Slaves serve pulls, and the master sends slow consumers to them.
    "slaveReadEnable" => slave_read: bool = false, AtOnce;
    /// Serves lite pull consumers.
    "litePullMessageEnable" => lite_pull: bool = true, AtOnce;
    /// Notifies the members of a group when its membership changes.
    "notifyConsumerIdsChangedEnable" => notify_consumer_ids_changed: bool = true, AtOnce;
    /// A client without a heartbeat for this many ms leaves its groups.
    "channelExpiredTimeout" => client_expiry_ms: u64 = 120_000, Restart, 1..;
    /// UringMQ only. For this many ms after a start, the members of a consumer group keep their queues while they
    /// reconnect. A strict group keeps its subscriptions as long after its last member has left.
    "memberGraceMillis" => member_grace_ms: i64 = 35_000, Restart, 0..=3_600_000;
    /// Ignored: a subscription ends with its group's last client.
    "subscriptionExpiredTimeout" => subscription_expiry_ms: u64 = 600_000, Inert;
    /// A connection without traffic for this long is closed.
    "serverChannelMaxIdleTimeSeconds" => idle_seconds: u64 = 120, Restart, 1..;
    /// Ignored: a stop is always orderly.
    "enableShutdownGracefully" => graceful_shutdown: bool = false, Inert;
    /// Ignored: a stop is always orderly.
    "shutdownWaitTimeSeconds" => shutdown_wait_seconds: u64 = 30, Inert;
    /// The timeout of connecting to a NameServer or a master.
    "connectTimeoutMillis" => connect_timeout_ms: u64 = 3_000, Restart, 1..;

    ["Offsets"]
    /// The broker resets offsets itself instead of asking the clients to.
    "useServerSideResetOffset" => server_side_reset_offset: bool = true, AtOnce;
    /// How often consumer offsets are saved, in ms.
    "flushConsumerOffsetInterval" => flush_consumer_offset_ms: u64 = 5_000, Restart, 1..;
    /// How often the progress of delay levels is saved, in ms.
    "flushDelayOffsetInterval" => flush_delay_offset_ms: u64 = 10_000, Restart, 1..;
    /// The commits per step of the offset table's data version.
    "consumerOffsetUpdateVersionStep" => consumer_offset_version_step: u64 = 500, AtOnce;
    /// Like `consumerOffsetUpdateVersionStep`, for the progress of delay levels.
    "delayOffsetUpdateVersionStep" => delay_offset_version_step: u64 = 200, AtOnce;
    /// A slave corrects a pull offset that is outside its queue.
    "offsetCheckInSlave" => offset_check_in_slave: bool = false, AtOnce;

    ["Transactions"]
    /// The age of a half message at which it is first checked, in ms.
    "transactionTimeOut" => transaction_timeout_ms: u64 = 6_000, AtOnce;
    /// The checks after which a half message moves to `TRANS_CHECK_MAX_TIME_TOPIC`; the default is no limit. With one,
    /// it also moves after `fileReservedTime`, but at least 72 hours. Waiting for a producer uses no checks.
    "transactionCheckMax" => transaction_checks_max: u32 = UNLIMITED_CHECKS, AtOnce;
    /// The time between checks, in ms. After the 15th check of a message it grows, to 20 times as much.
    "transactionCheckInterval" => transaction_check_ms: u64 = 30_000, AtOnce, 1..;
    /// The longest wait before ended transactions are recorded, in ms.
    "transactionOpBatchInterval" => transaction_op_batch_ms: u64 = 3_000, AtOnce, 1..;
    /// Ended transactions are recorded at once when their list has this many bytes.
    "transactionOpMsgMaxSize" => transaction_op_bytes: usize = 4_096, AtOnce;

    ["Registration"]
    /// How long another broker may take to respond for its part of a static topic's queue, in ms.
    "forwardTimeout" => forward_timeout_ms: u64 = 3_000, AtOnce;
    /// The time between registrations, in ms; used within 10 to 60 s.
    "registerNameServerPeriod" => register_period_ms: u64 = 30_000, Restart, 1..;
    /// The timeout of a registration.
    "registerBrokerTimeoutMills" => register_timeout_ms: u64 = 24_000, AtOnce;
    /// Sends all topics with each registration, changed or not.
    "forceRegister" => force_register: bool = true, AtOnce;
    /// Compresses registrations.
    "compressedRegister" => compressed_register: bool = false, AtOnce;
    /// How often the NameServers' host names are resolved again, in ms.
    "updateNameServerAddrPeriod" => namesrv_resolve_ms: u64 = 120_000, Restart, 1..;
    /// Asks the address server for the NameServers, at
    /// `http://<rmqAddressServerDomain>/rocketmq/<rmqAddressServerSubGroup>`.
    "fetchNamesrvAddrByAddressServer" => namesrv_by_address_server: bool = false, Restart;
    /// The address server's host, with port 8080 unless it names another.
    "rmqAddressServerDomain" => address_server: String = "jmenv.tbsite.net".to_owned(), Restart;
    /// The last part of the address server's path.
    "rmqAddressServerSubGroup" => address_server_group: String = "nsaddr".to_owned(), Restart;
    /// How often the address server is asked, in ms.
    "fetchNamesrvAddrInterval" => namesrv_fetch_ms: u64 = 10_000, Restart, 1..;
    /// Every address of a host name in `namesrvAddr` is a NameServer.
    "fetchNameSrvAddrByDnsLookup" => namesrv_by_dns: bool = false, Restart;

    ["Store files"]
    /// The store. Empty: `store` in the home directory.
    "storePathRootDir" => store_root: PathBuf = PathBuf::new(), Restart;
    /// The directories of the commit log, separated by commas. Empty: `commitlog` in the store.
    "storePathCommitLog" => commit_log_dir: PathBuf = PathBuf::new(), Restart;
    /// More directories of the commit log, whose segments are read and expire, and which get no new ones.
    "readOnlyCommitLogStorePaths" => read_only_log_dirs: PathBuf = PathBuf::new(), Restart;
    /// The size of a segment, a multiple of 4096. It must match existing segments.
    "mappedFileSizeCommitLog" => segment_bytes: u64 = 1 << 30, Restart, 8192..=2_147_479_552;
    /// The size of a consume queue file, rounded up to a multiple of 20.
    "mappedFileSizeConsumeQueue" => queue_file_bytes: u64 = 300_000 * 20, Restart, 0..=2_147_483_640;
    /// The size of a consume queue file of topics with `queue.type=BatchCQ`, rounded up to a multiple of 46.
    "mapperFileSizeBatchConsumeQueue" => batch_file_bytes: u64 = 300_000 * 46, Restart, 0..=2_147_483_640;
    /// Stores tags, store time and filter bit map of each message in `consumequeue_ext`.
    "enableConsumeQueueExt" => extended: bool = false, Restart;
    /// The size of a file in `consumequeue_ext`.
    "mappedFileSizeConsumeQueueExt" => extension_file_bytes: u64 = 48 << 20, Restart;
    /// Keeps the index for queries by key. A start without it deletes the index, and a start with it builds it again.
    "messageIndexEnable" => index_enabled: bool = true, Restart;
    /// The hash slots of an index file.
    "maxHashSlotNum" => index_slots: u32 = 5_000_000, Restart, 1..=2_147_483_647;
    /// The entries of an index file.
    "maxIndexNum" => index_items: u32 = 20_000_000, Restart, 2..=2_147_483_647;
    /// The delay of each level. Messages that wait in a removed level are still delivered.
    group(Unordered) "messageDelayLevel" => delay_levels: DelayLevels = DelayLevels::default(), Restart;
    /// The largest body of a new message. The frame limit, at least 16 MiB, follows it.
    "maxMessageSize" => message_bytes_max: usize = 4 << 20, AtOnce, Limit::Capped(1, MESSAGE_BYTES_MAX);

    ["Light queues and lite topics"]
    /// With `enableMultiDispatch`, a message is also in the light queues that its property `INNER_MULTI_DISPATCH`
    /// names.
    "enableLmq" => lmq: bool = false, Restart;
    /// See `enableLmq`.
    "enableMultiDispatch" => multi_dispatch: bool = false, Restart;
    /// The maximum number of light queues, with `enableLmqQuota`.
    "maxLmqConsumeQueueNum" => lmq_queues_max: usize = 20_000, AtOnce;
    /// Enforces `maxLmqConsumeQueueNum`.
    "enableLmqQuota" => lmq_quota: bool = false, AtOnce;
    /// The maximum number of subscriptions of lite topics, and of clients that have some.
    "maxLiteSubscriptionCount" => lite_subscriptions_max: usize = 100_000, AtOnce;
    /// A client that neither subscribes nor pops for this long loses its lite topics.
    "liteSubscriptionCheckTimeoutMills" => lite_client_expiry_ms: i64 = 180_000, AtOnce;
    /// How often lite subscriptions are checked for timeouts, in ms.
    "liteSubscriptionCheckInterval" => lite_client_check_ms: u64 = 120_000, AtOnce, 1..;
    /// No lite topic expires sooner after its last message or the broker's start, in ms.
    "minLiteTTl" => lite_life_ms_min: i64 = 900_000, AtOnce;
    /// How often lite topics are checked for expiry, in ms.
    "liteTtlCheckInterval" => lite_expiry_check_ms: u64 = 120_000, AtOnce, 1..;
    /// GET_LITE_GROUP_INFO also lists lite topics by the age of their oldest unread message.
    "liteLagLatencyCollectEnable" => lite_lag_by_age: bool = false, AtOnce;

    ["Durability"]
    /// What an acknowledgement waits for: the direct write (ASYNC_FLUSH) or stable storage (SYNC_FLUSH).
    "flushDiskType" => flush_disk_type: FlushDiskType = FlushDiskType::SyncFlush, Restart;
    /// UringMQ only. MEMORY makes ASYNC_FLUSH acknowledge from a ring in shared memory, which outlives the process, and
    /// write within about 2 ms. It implies ASYNC_FLUSH, and has no effect with a written SYNC_FLUSH.
    "asyncFlushAck" => async_flush_ack: AsyncFlushAck = AsyncFlushAck::Write, Restart;
    /// UringMQ only. The directory of that ring. It must be on tmpfs.
    "asyncFlushRingDir" => ring_dir: PathBuf = PathBuf::from("/dev/shm"), Restart;
    /// UringMQ only. The size of that ring: how far acknowledgements may be ahead of the disk.
    "asyncFlushRingBytes" => ring_bytes: usize = 8 << 20, Restart, 65_536..=268_435_456;
    /// How often ASYNC_FLUSH syncs the log, in ms.
    "flushIntervalCommitLog" => flush_interval_ms: u64 = 500, Restart, 1..;
    /// UringMQ only. ASYNC_FLUSH also syncs after this many bytes, which keeps each flush short. 0: by time only.
    "flushBytesCommitLog" => flush_bytes: u64 = 256 << 10, Restart;
    /// With SYNC_FLUSH, a send that is not durable after this many ms gets FLUSH_DISK_TIMEOUT, or in controller
    /// mode SYSTEM_ERROR; it may still be stored. A master that waits for slaves adds `slaveTimeout`.
    "syncFlushTimeout" => sync_flush_timeout_ms: u64 = 5_000, AtOnce;

    ["Retention"]
    /// The hours after which messages are deleted, consumed or not. With `auto` that is 72 hours, but backlogs and dead
    /// letters [stay](storage.md#what-stays).
    group(Hours) "fileReservedTime" => file_reserved: FileReservedTime = FileReservedTime::Auto, AtOnce;
    /// The local hours at which expired segments are deleted.
    "deleteWhen" => delete_when: Hours = Hours(vec![4]), AtOnce;
    /// How often retention runs, in ms.
    "cleanResourceInterval" => clean_interval_ms: u64 = 10_000, Restart, 1..;
    /// The pause between two deleted segments, in ms.
    "deleteCommitLogFilesInterval" => delete_pause_ms: u64 = 100, AtOnce;
    /// The maximum number of segments deleted in one run.
    "deleteFileBatchMax" => delete_files_max: usize = 10, AtOnce;
    /// What is deleted early when the disk fills: with `auto` what all groups have consumed, with `true` the oldest
    /// messages, and with `false` nothing.
    group(Off) "cleanFileForciblyEnable" => clean_forcibly: CleanForcibly = CleanForcibly::Auto, AtOnce;
    /// Above this disk use, in percent, expired segments are deleted at any hour.
    "diskMaxUsedSpaceRatio" => disk_max_used_percent: u8 = 75, AtOnce, Limit::Clamped(10, 95);
    /// Above this disk use `cleanFileForciblyEnable` applies.
    "diskSpaceCleanForciblyRatio" => disk_force_percent: u8 = 85, AtOnce, Limit::Clamped(30, 85);
    /// Above this disk use writes are refused.
    "diskSpaceWarningLevelRatio" => disk_full_percent: u8 = 90, AtOnce, Limit::Clamped(35, 90);
    /// UringMQ only. With less free space `cleanFileForciblyEnable` applies. 0: by ratio only.
    "diskCleanForciblyFreeBytes" => disk_force_free_bytes: u64 = 0, AtOnce;
    /// UringMQ only. With less free space writes are refused. 0: by ratio only.
    "diskFullFreeBytes" => disk_full_free_bytes: u64 = 0, AtOnce;
    /// UringMQ only. The oldest segments expire when the log is larger, whatever their age. 0: no limit.
    group(Cap) "commitLogBytesMax" => log_bytes_max: u64 = 0, AtOnce;
    /// UringMQ only. Topics that are refused above `diskRefuseEarlyRatio`, so that others can go on.
    "diskRefuseEarlyTopics" => disk_early_topics: TopicNames = TopicNames::default(), AtOnce;
    /// UringMQ only. The disk use for `diskRefuseEarlyTopics`, in percent.
    "diskRefuseEarlyRatio" => disk_early_percent: u8 = 80, AtOnce, Limit::Clamped(10, 95);
    /// UringMQ only. Warns when the disk will be full in fewer hours at the last hour's rate. 0: never.
    "diskFullWarningHours" => disk_warning_hours: u32 = 24, AtOnce;
    /// UringMQ only. Warns when messages that a group has not consumed expire in fewer hours. 0: never.
    "unconsumedExpiryWarningHours" => expiry_warning_hours: u32 = 12, AtOnce;

    ["Tiered storage"]
    /// The hours for which the [tier](tiering.md) keeps a topic without the attribute `reserve.time`. 0: such topics
    /// are not uploaded, and their history expires.
    group(Larger) "tieredStoreFileReservedTime" => tier_hours: u32 = 72, AtOnce;
    /// UringMQ only. The hours for which a deletion, a shorter retention or a clock jump can be
    /// [undone](tiering.md#the-grace-period) in the tier.
    group(Larger) "tieredStoreGraceHours" => tier_grace_hours: u32 = 24, AtOnce;
    /// The longest wait for an upload, in ms, and so about what a restore loses.
    "tieredStoreGroupCommitTimeout" => tier_period_ms: u64 = 30_000, AtOnce, Limit::Clamped(100, 3_600_000);
    /// UringMQ only. Lets a full disk delete messages that are not uploaded, and lets uploads continue after such a
    /// gap.
    group(Off) "tieredStoreAllowGaps" => tier_allows_gaps: bool = false, AtOnce;

    ["Reading"]
    /// The maximum number of bytes of recent messages in a pull response; used up to 15 MiB. One message is always
    /// returned.
    "maxTransferBytesOnMessageInMemory" => pull_bytes_max_hot: usize = 256 << 10, AtOnce;
    /// The maximum number of recent messages in a pull response.
    "maxTransferCountOnMessageInMemory" => pull_count_max_hot: u32 = i32::MAX as u32, AtOnce;
    /// The maximum number of bytes of older messages in a pull response; used up to 15 MiB.
    "maxTransferBytesOnMessageInDisk" => pull_bytes_max_cold: usize = 256 << 10, AtOnce;
    /// The maximum number of older messages in a pull response.
    "maxTransferCountOnMessageInDisk" => pull_count_max_cold: u32 = i32::MAX as u32, AtOnce;
    /// Ignored: the `maxTransfer` keys limit every pull.
    "pullBatchMaxMessageCount" => pull_batch_max: u32 = 160, Inert;
    /// Messages within this percentage of the machine's memory, or of the cgroup's limit, from the log's end are
    /// recent. Readers of older ones are sent to a slave.
    "accessMessageInMemoryMaxRatio" => hot_percent: u8 = 40, AtOnce;
    /// The maximum number of results of a query by key.
    "maxMsgsNumBatch" => query_count_max: u32 = 64, AtOnce;
    /// The maximum number of results of a query by unique key.
    "defaultQueryMaxNum" => query_count_default: u32 = 32, AtOnce;

    ["Replication"]
    /// The time between heartbeats on an idle replication connection, in ms. A broker uses at most a third of its own
    /// `haHousekeepingInterval` and `haMaxTimeSlaveNotCatchup`, so set those on every replica.
    "haSendHeartbeatInterval" => ha_heartbeat_ms: u64 = 5_000, Restart, 1..;
    /// A replication connection that is silent for this many ms is closed.
    "haHousekeepingInterval" => ha_housekeeping_ms: u64 = 20_000, Restart, 1..;
    /// The maximum number of log bytes in one replication packet.
    "haTransferBatchSize" => ha_transfer_bytes: usize = 32 << 10, Restart, 1..=ha::BODY_BYTES_MAX as i64;
    /// Enforces `maxHaTransferByteInSecond`.
    "haFlowControlEnable" => ha_flow_control: bool = false, AtOnce;
    /// The maximum number of bytes per second to each slave.
    "maxHaTransferByteInSecond" => ha_bytes_per_s_max: u64 = 100 << 20, AtOnce, 1..;
    /// A send that slaves have not confirmed after this many ms gets FLUSH_SLAVE_TIMEOUT, or in controller mode
    /// SYSTEM_ERROR.
    "slaveTimeout" => slave_timeout_ms: u64 = 3_000, AtOnce;
    /// The copies that a master waits for, its own included. With `brokerRole=SYNC_MASTER` the default is 2.
    group(Quorum) "inSyncReplicas" => in_sync_replicas: u32 = 1, AtOnce, 1..;
    /// With `enableSlaveActingMaster`, fewer copies suffice while slaves are missing, down to `minInSyncReplicas`.
    group(Off) "enableAutoInSyncReplicas" => auto_in_sync_replicas: bool = false, AtOnce;
    /// On a slave, the master's `brokerIP2:haListenPort`. Empty: as the NameServers report it.
    "haMasterAddress" => ha_master_address: String = String::new(), Restart;
    /// A slave that is more bytes behind is not in sync.
    "haMaxGapNotInSync" => ha_gap_bytes_max: u64 = 256 << 20, AtOnce;
    /// UringMQ only. A master's reads for a lagging slave give way to its producers.
    "haProducersFirst" => ha_producers_first: bool = false, AtOnce;
    /// UringMQ only. How often a slave forwards the offsets committed at it, and polls those of a master without the
    /// state log.
    "slaveTablesPeriodMs" => slave_tables_period_ms: u64 = 5_000, AtOnce;
    /// UringMQ only. Writes changes of topics, groups, offsets, locks and delivery progress to the commit log, so that
    /// they survive a kill and, like those of users, a failover. If off, slaves poll for them.
    "replicateState" => replicate_state: bool = true, Restart;
    /// UringMQ only. In controller mode, a slave passes sends and other requests for the master on to it, instead of
    /// refusing them.
    "forwardToMaster" => forward_to_master: bool = true, Restart;
    /// UringMQ only. A master removes a member from the SyncStateSet as soon as its connection closes. If off, at the
    /// next `checkSyncStateSetPeriod`.
    "shrinkSyncStateSetOnDisconnect" => shrink_on_disconnect: bool = true, AtOnce;
    /// UringMQ only. If no write or sync of the commit log completes for this long, the broker is not ready, and a
    /// master in controller mode resigns. 0: no limit.
    "diskStallTimeoutMillis" => disk_stall_timeout_ms: u64 = 10_000, Restart;
    /// UringMQ only. Each new record gets a checksum of all its bytes, which clients and the Apache broker ignore.
    "recordChecksumEnable" => record_checksums: bool = true, Restart;
    /// Each new record gets Apache's checksum, the property `__CRC32#`, as well as that of `recordChecksumEnable`.
    "enabledAppendPropCRC" => append_prop_crc: bool = false, Restart;
    /// A record of another broker is damaged if it ends with a wrong `__CRC32#`. Needs `enabledAppendPropCRC`.
    "forceVerifyPropCRC" => verify_prop_crc: bool = false, Restart;
    /// UringMQ only. The pace at which a broker verifies its commit log, and repairs it from other replicas. 0: no
    /// scrub.
    "scrubBytesPerSecond" => scrub_bytes_per_s: u64 = 4_194_304, AtOnce;
    /// UringMQ only. The pause between two scrubs. The first begins at most 10 minutes after the start.
    "scrubIntervalSeconds" => scrub_interval_s: u64 = 86_400, AtOnce;
    /// UringMQ only. The maximum number of bytes that a slave truncates when its log diverges from its master's. 0:
    /// none. In controller mode it applies only if some of them were confirmed.
    "slaveTruncateBytesMax" => slave_truncate_bytes_max: u64 = 0, AtOnce;
    /// A starting master serves at once, without taking the consumer offsets of its slaves first. A slave does not
    /// forward its commits.
    "skipPreOnline" => skip_pre_online: bool = false, Restart;

    ["Slave acting as master"]
    /// The slave with the smallest id replaces a dead master in routes.
    "enableSlaveActingMaster" => slave_acting_master: bool = false, Restart;
    /// An acting slave sends due messages to another master of the cluster instead of waiting for its own.
    "enableRemoteEscape" => remote_escape: bool = false, AtOnce;
    /// How often a slave that may act asks which brokers of its name are alive, in ms.
    "syncBrokerMemberGroupPeriod" => member_group_period_ms: u64 = 1000, AtOnce;
    /// With `enableSlaveActingMaster`, a NameServer drops this broker after this long without a heartbeat.
    "brokerNotActiveTimeoutMillis" => broker_not_active_ms: u64 = 10_000, Restart, 1..;

    ["Controller mode"]
    /// A controller assigns the role; `brokerRole` and `brokerId` are not used.
    "enableControllerMode" => controller_mode: bool = false, Restart;
    /// All controllers.
    "controllerAddr" => controller_addr: NamesrvAddrs = NamesrvAddrs::default(), Restart;
    /// Every address of a host name in `controllerAddr` is a controller.
    "fetchControllerAddrByDnsLookup" => controller_by_dns: bool = false, Restart;
    /// The time between heartbeats to controllers and NameServers, in ms.
    "brokerHeartbeatInterval" => broker_heartbeat_ms: u64 = 1_000, Restart, 1..;
    /// The controller considers this broker dead after this long without a heartbeat.
    "controllerHeartBeatTimeoutMills" => controller_heartbeat_timeout_ms: u64 = 10_000, Restart, 1..;
    /// UringMQ only. Replaces `controllerHeartBeatTimeoutMills` if it is longer, while this broker restarts for a new
    /// role.
    "restartHeartbeatTimeoutMillis" => restart_heartbeat_timeout_ms: u64 = 0, Restart;
    /// How often the controller is asked for the master, in ms.
    "syncBrokerMetadataPeriod" => sync_broker_metadata_ms: u64 = 5_000, Restart, 1..;
    /// How often the leading controller is looked up, in ms.
    "syncControllerMetadataPeriod" => sync_controller_metadata_ms: u64 = 10_000, Restart, 1..;
    /// Among equally long logs, the smaller value wins an election.
    "brokerElectionPriority" => election_priority: i32 = i32::MAX, Restart;
    /// A message is acknowledged when every member of the SyncStateSet has it. With a written `inSyncReplicas=1`
    /// the default is `false`.
    group(On) "allAckInSyncStateSet" => all_ack_in_sync_state_set: bool = true, Restart;
    /// Sends are refused while fewer replicas are in sync. The master does not shrink the SyncStateSet below this. In
    /// controller mode without a written `allAckInSyncStateSet`, the default is `inSyncReplicas`.
    group(Quorum) "minInSyncReplicas" => min_in_sync_replicas: u32 = 1, AtOnce, 1..;
    /// How often the master checks for lagging members of the SyncStateSet, in ms.
    "checkSyncStateSetPeriod" => check_sync_state_set_ms: u64 = 5_000, Restart, 1..;
    /// A member that lags for more ms leaves the SyncStateSet.
    "haMaxTimeSlaveNotCatchup" => ha_not_caught_up_ms: u64 = 15_000, AtOnce;
    /// This broker copies the log and never joins the SyncStateSet.
    "asyncLearner" => learner: bool = false, Restart;
    /// An empty slave starts at the master's last segment, fetches no older ones and keeps its own retention. In
    /// controller mode it joins the SyncStateSet when the master's older segments have expired.
    "syncFromLastFile" => sync_from_last_file: bool = false, Restart;

    ["Limits (UringMQ only)"]
    /// The ceiling for caches, requests and responses; at least 32 MiB. 0: 1 GiB, and up to 2 GiB more for
    /// [a recent backlog](limits.md#a-recent-backlog); at most half of the cgroup's or the machine's memory.
    "memoryLimitBytes" => memory_limit_bytes: usize = 0, Restart;
    /// The maximum number of client connections of the process.
    "maxConnections" => connections_max: usize = CONNECTIONS_DEFAULT_MAX, Restart, 1..;
    /// The maximum number of topics, including system and retry topics.
    "maxTopics" => topics_max: usize = 300_000, AtOnce, 1..;
    /// The maximum number of consumer groups, and of producer groups.
    "maxGroups" => groups_max: usize = 200_000, AtOnce, 1..;
    /// The maximum number of queues of all topics together, including light queues.
    "maxQueues" => queues_max: u64 = 5_000_000, AtOnce, 1..;
    /// A request that takes more ms is logged, a send with the time of each stage. 0: none is.
    "slowRequestMillis" => slow_request_ms: u64 = 1_000, AtOnce;
    /// Messages per second that a topic accepts, such as `Orders:5000;*:20000`. `*` stands for each other topic.
    "sendRateByTopic" => topic_rates: Rates<String> = Rates::default(), AtOnce;
    /// Messages per second that a client's IP address may send, such as `10.0.0.7:100;*:20000`.
    "sendRateByClient" => client_rates: Rates<IpAddr> = Rates::default(), AtOnce;
    /// Messages per second that a user may send, such as `orders:500;*:20000`. It needs authentication.
    "sendRateByUser" => user_rates: Rates<UserName> = Rates::default(), AtOnce;

    ["Apache's system properties"]
    /// A queue lock expires this many ms after its last renewal. Clients renew every 20 s and trust a lock for 30 s, so
    /// lower those times with it.
    "rocketmq.broker.rebalance.lockMaxLiveTime" => lock_live_ms: i64 = 60_000, Restart, 1..;
    /// `diskSpaceWarningLevelRatio` as a fraction, such as 0.8, unless that key is given.
    "rocketmq.broker.diskSpaceWarningLevelRatio" => disk_full_property: String = String::new(), Restart;
    /// `diskSpaceCleanForciblyRatio` as a fraction, unless that key is given.
    "rocketmq.broker.diskSpaceCleanForciblyRatio" => disk_force_property: String = String::new(), Restart;
    /// `namesrvAddr`, unless that key is given.
    "rocketmq.namesrv.addr" => namesrv_addr_property: String = String::new(), Restart;
    /// `rmqAddressServerDomain`, unless that key is given.
    "rocketmq.namesrv.domain" => address_server_property: String = String::new(), Restart;
    /// `rmqAddressServerSubGroup`, unless that key is given.
    "rocketmq.namesrv.domain.subgroup" => address_server_group_property: String = String::new(), Restart;

    ["Cores and memory (UringMQ only)"]
    /// `auto` uses io_uring and direct I/O where it can, and otherwise warns and falls back to epoll or to buffered
    /// writes. `io_uring` refuses to start without both. `epoll` never uses io_uring.
    "ioBackend" => io_backend: IoBackend = IoBackend::Auto, Restart;
    /// The executor threads. 0: one for each core of `cpuSet`, or for each usable core (one of two) up to 16, within
    /// the CPU quota, the memory ceiling and, on io_uring, the locked-memory limit.
    "shards" => shards: usize = 0, Restart, 0..=1024;
    /// The cores to run on. Empty: all that the process may use.
    "cpuSet" => cpu_set: CpuSet = CpuSet::default(), Restart;
    /// The core of the log writer. -1: the one that takes the disk's interrupts, if there is one.
    "writerCpu" => writer_cpu: i64 = -1, Restart, -1..;
    /// Whether the writer's core also serves connections: 1 yes, 0 no, -1 with at most 3 shards.
    "writerConnections" => writer_connections: i64 = -1, Restart, -1..=1;
    /// How long an idle executor spins before it sleeps. Lowers latency and costs CPU time. No effect on epoll.
    "spinBeforeParkUs" => spin_before_park_us: u64 = 0, Restart;
    /// The cache of the newest records, for the whole process. Up to the default, it is cut to an eighth of
    /// `memoryLimitBytes`. With the defaults of both keys, it also keeps [a recent backlog](limits.md#a-recent-backlog).
    "tailCacheBytes" => tail_cache_bytes: usize = CACHE_BYTES_DEFAULT, Restart;
    /// The block cache for older records, cut in the same way. The shards divide it, but each gets 4 MiB if
    /// `memoryLimitBytes` has the room.
    "readCacheBytes" => read_cache_bytes: usize = CACHE_BYTES_DEFAULT, Restart;
    /// How far ahead of the log's end a new segment is filled with zeros. 0: not at all, as on btrfs and ZFS.
    "warmAheadBytes" => warm_ahead_bytes: u64 = 256 << 20, Restart;
    /// A table in `config/` whose file and backup are both damaged is moved to `.broken` instead of stopping the start.
    "startWithoutBrokenTables" => start_without_broken_tables: bool = false, Restart;
    /// The maximum number of bytes of one log write, rounded up to a multiple of 4096. With its three extra blocks the
    /// default fills 512 KiB of a huge page.
    "batchBytesMax" => batch_bytes_max: usize = 125 * 4096, Restart;
    /// For experiments: an orderly stop writes the log writer's first million writes, syncs and acknowledgements to
    /// this file.
    "operationLogPath" => operation_log_path: String = String::new(), Restart;
}
