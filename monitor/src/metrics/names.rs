//! The definitions of all metrics. The `rocketmq_` metrics have the same names and units as in Apache RocketMQ 5. The
//! table in `docs/reference/monitoring.md` is generated from this list.
use super::{Kind, Metric};

macro_rules! metrics {
    ($($id:ident = $kind:ident $name:literal [$($label:ident)*] $help:literal;)*) => {
        $(pub const $id: &Metric = &Metric { name: $name, kind: Kind::$kind, labels: &[$(stringify!($label)),*], help: $help };)*

        pub const ALL: &[&Metric] = &[$($id),*];
    };
}

metrics! {
    MESSAGES_IN = Counter "rocketmq_messages_in_total" [topic message_type is_system] "Messages stored";
    BYTES_IN = Counter "rocketmq_throughput_in_total" [topic message_type is_system] "Bytes stored";
    MESSAGES_OUT = Counter "rocketmq_messages_out_total" [topic consumer_group is_retry is_system] "Messages given to pulls and pops";
    BYTES_OUT = Counter "rocketmq_throughput_out_total" [topic consumer_group is_retry is_system] "Bytes given to pulls and pops";
    MESSAGE_SIZE = Histogram "rocketmq_message_size" [] "Stored bytes of each message sent";
    SEND_FAILURES = Counter "uringmq_send_failures_total" [] "Sends that were invalid or could not be stored";
    DEDUP_DUPLICATES = Counter "uringmq_dedup_duplicates_total" [topic] "Resent messages that were not stored again";
    DEDUP_CONFLICTS = Counter "uringmq_dedup_conflicts_total" [topic] "Messages stored with a known DEDUP_KEY, because their body or tag differed";
    DEDUP_WINDOW = Gauge "uringmq_dedup_window_seconds" [topic] "The topic's dedup.window";
    DEDUP_COVERED = Gauge "uringmq_dedup_covered_seconds" [topic] "The part of that window in which the master recognises every resend";
    LAG = Gauge "rocketmq_consumer_lag_messages" [topic consumer_group is_retry is_system] "Messages stored and neither committed nor acknowledged";
    IN_FLIGHT = Gauge "rocketmq_consumer_inflight_messages" [topic consumer_group is_retry is_system] "The part of the lag that was pulled or popped";
    READY_MESSAGES = Gauge "rocketmq_consumer_ready_messages" [topic consumer_group is_retry is_system] "The part of the lag that was not yet pulled or popped";
    LAG_AGE = Gauge "rocketmq_consumer_lag_latency" [topic consumer_group is_retry is_system] "Age of the oldest message of the lag, in ms";
    LAG_AGE_MS = Gauge "rocketmq_consumer_lag_latency_milliseconds" [topic consumer_group is_retry is_system] "rocketmq_consumer_lag_latency, as Apache 5.5.0 names it";
    QUEUE_LAG = Gauge "uringmq_consumer_queue_lag_messages" [topic consumer_group queue_id] "Lag of each queue that has one";
    EXPIRING = Gauge "uringmq_consumer_expiring_messages" [topic consumer_group] "The part of the lag that expires within unconsumedExpiryWarningHours";
    EXPIRES_IN = Gauge "uringmq_consumer_expiry_seconds" [topic consumer_group cause] "Time until retention removes the first expiring message, by cause: age, size or disk";
    EXPIRED = Counter "uringmq_consumer_expired_messages_total" [topic consumer_group] "Messages that retention removed before the group had consumed them";
    MEMBER_CONFLICTS = Gauge "uringmq_consumer_member_conflicts" [consumer_group cause] "1 while a group's members disagree, by cause: subscriptions, client_id or refused";
    SKIPPED = Counter "uringmq_consumer_skipped_messages_total" [topic consumer_group] "Messages that one member's filter skipped although another member subscribes to them";
    WAITING_CARRIED = Counter "uringmq_waiting_messages_carried_total" [kind] "Waiting messages stored again before their segment was deleted: timer, delay, half or pop";
    WAITING_DROPPED = Counter "uringmq_waiting_messages_dropped_total" [kind] "Waiting messages deleted with their segment because the disk was full";
    SENT_BACK = Counter "uringmq_send_back_messages_total" [topic consumer_group is_retry is_system] "Messages that consumers sent back, or popped and did not acknowledge in time";
    DEAD_LETTERS = Counter "rocketmq_send_to_dlq_messages_total" [consumer_group] "Messages stored as dead letters";
    COMMITS = Counter "rocketmq_commit_messages_total" [topic] "Transactions committed";
    ROLLBACKS = Counter "rocketmq_rollback_messages_total" [topic] "Transactions rolled back";
    DISCARDED = Counter "uringmq_discarded_transactions_total" [] "Half messages that were set aside, mostly after transactionCheckMax checks";
    TIMERS = Gauge "rocketmq_timing_messages" [] "Timer messages that wait";
    TIMERS_IN = Counter "rocketmq_timer_enqueue_total" [] "Timer messages put on the wheel";
    TIMERS_OUT = Counter "rocketmq_timer_dequeue_total" [] "Timer messages delivered";
    TIMERS_BEHIND = Gauge "rocketmq_timer_enqueue_lag" [] "Timer messages not yet on the wheel";
    TIMERS_LATE = Gauge "rocketmq_timer_dequeue_latency" [] "How late timer messages are delivered, in seconds";
    TIMERS_LATE_MS = Gauge "rocketmq_timer_dequeue_latency_milliseconds" [] "rocketmq_timer_dequeue_latency in ms, as Apache 5.5.0 names it";
    TOPICS = Gauge "rocketmq_topic_number" [] "Topics";
    GROUPS = Gauge "rocketmq_consumer_group_number" [] "Consumer groups";
    PERMISSION = Gauge "rocketmq_broker_permission" [] "The value of brokerPermission";
    PRODUCERS = Gauge "rocketmq_producer_connections" [language version protocol_type] "Producer connections";
    CONSUMERS = Gauge "rocketmq_consumer_connections" [consumer_group language version consume_mode protocol_type is_system] "Members of consumer groups";
    RPC_LATENCY = Histogram "rocketmq_rpc_latency" [request_code protocol_type] "Time to respond to sends and to requests that run as tasks, in ms";
    RPC_LATENCY_MS = Histogram "rocketmq_rpc_latency_milliseconds" [request_code protocol_type] "rocketmq_rpc_latency, as Apache 5.5.0 names it";
    STAGES = Histogram "uringmq_stage_duration_seconds" [stage] "Time that batches of sends spend in each stage";
    LOG_SIZE = Gauge "rocketmq_storage_size" [] "Bytes in the commit log";
    LOG_SIZE_BYTES = Gauge "rocketmq_storage_size_bytes" [] "rocketmq_storage_size, as Apache 5.5.0 names it";
    UNFLUSHED = Gauge "rocketmq_storage_flush_behind_bytes" [] "Bytes written and not synced";
    UNDISPATCHED = Gauge "rocketmq_storage_dispatch_behind_bytes" [] "Bytes that the slowest shard has not put into its queues";
    RESERVE_TIME = Gauge "rocketmq_storage_message_reserve_time" [] "Age of the oldest message, in ms";
    RESERVE_TIME_MS = Gauge "rocketmq_storage_message_reserve_time_milliseconds" [] "rocketmq_storage_message_reserve_time, as Apache 5.5.0 names it";
    DISK_SIZE = Gauge "uringmq_disk_size_bytes" [path] "Size of each filesystem of the store";
    DISK_USED = Gauge "uringmq_disk_used_ratio" [path] "Used fraction of each filesystem of the store";
    DISK_FULL = Gauge "uringmq_disk_refuses_writes" [] "1 while sends are refused for lack of space";
    READS = Counter "uringmq_pull_reads_total" [source] "Pulls served from the tail cache, the block cache, the page cache or the disk";
    MEMORY = Gauge "uringmq_memory_used_bytes" [pool] "Memory that counts against uringmq_memory_limit_bytes, not including the caches";
    MEMORY_LIMIT = Gauge "uringmq_memory_limit_bytes" [] "The limit on uringmq_memory_used_bytes";
    TABLE_ROWS = Gauge "uringmq_table_rows" [table] "Rows of the tables in memory: topics, series, consumer_offsets, offset_groups or next_offsets";
    MASTER = Gauge "uringmq_replication_master" [] "1 on a master, 0 on a slave";
    FOLLOWING = Gauge "uringmq_replication_following" [] "On a slave, 1 while its master feeds it";
    SLAVES = Gauge "uringmq_replication_slaves" [] "On a master, the connected slaves";
    SYNCED_REPLICAS = Gauge "uringmq_replication_in_sync_replicas" [] "On a master, itself and the connected slaves that are within haMaxGapNotInSync";
    WANTED_REPLICAS = Gauge "uringmq_replication_wanted_replicas" [] "On a master, the replicas that its role, totalReplicas, inSyncReplicas and minInSyncReplicas call for";
    FORWARDED = Counter "uringmq_replication_forwarded_requests_total" [] "Requests that this broker has passed on to its master";
    REPAIRED = Counter "uringmq_replication_repaired_total" [] "Damaged records and blocks that were repaired from other replicas";
    UNREPAIRED = Counter "uringmq_replication_repair_failures_total" [] "Damaged places in the commit log that could not be repaired when they were found";
    SCRUBBED = Counter "uringmq_replication_scrubbed_bytes_total" [] "Bytes of the commit log that the scrub has verified";
    LOGS_SET_ASIDE = Gauge "uringmq_replication_logs_set_aside" [] "Old commit logs of fresh starts that were still on disk at this start";
    FINDING = Gauge "uringmq_finding" [finding level] "1 for each finding of a broker about itself and its group; `doctor` shows the text";
    CLUSTER_PROBLEMS = Gauge "uringmq_cluster_problems" [area state] "On a master, the checks of `doctor` that fail, warn or are unchecked";
    DRAINING = Gauge "uringmq_draining" [] "1 while `admin drain` has stopped new sends";
    SLAVE_LAG = Gauge "uringmq_replication_lag_bytes" [] "On a master, what its slowest slave has not confirmed";
    TIER_UP = Gauge "uringmq_tier_up" [] "1 unless the last attempt to upload, or to read the tier's manifest, failed";
    TIER_LAG = Gauge "uringmq_tier_lag_bytes" [] "The part of the commit log that is not in the tier";
    TIER_LAG_AGE = Gauge "uringmq_tier_lag_seconds" [] "Age of the oldest record that is not in the tier";
    TIER_STORED = Gauge "uringmq_tier_stored_bytes" [] "Size of the objects that the tier's manifest names";
    TIER_REQUESTS = Counter "uringmq_tier_requests_total" [operation] "Requests to the bucket: put, get, list, or delete (by objects)";
    TIER_FAILURES = Counter "uringmq_tier_failed_requests_total" [] "Requests to the bucket that failed or timed out";
    TIER_UPLOADED = Counter "uringmq_tier_uploaded_bytes_total" [] "Bytes written to the bucket";
    TIER_FETCHED = Counter "uringmq_tier_fetched_bytes_total" [] "Bytes read from the bucket";
    TIER_SKIPPED = Counter "uringmq_tier_skipped_records_total" [] "Records that were not uploaded because they are damaged or repeat a queue offset";
    TIER_GAPS = Counter "uringmq_tier_gap_bytes_total" [] "Bytes of the commit log that were deleted before their upload";
    IO_BACKEND = Gauge "uringmq_io_backend" [io_backend] "1 for the back end that a broker or NameServer uses: io_uring or epoll";
    BUFFERED_WRITES = Gauge "uringmq_buffered_writes" [] "1 if a filesystem of the store has no direct I/O";
    CORE_CPU = Counter "uringmq_core_cpu_seconds_total" [core] "CPU time of each shard";
    CORE_CONNECTIONS = Gauge "uringmq_core_connections" [core] "Connections of each shard";
    PROXY_UP = Gauge "rocketmq_proxy_up" [] "1 while the gRPC port is open";
    GRPC_CALLS = Counter "uringmq_grpc_calls_total" [method code] "gRPC calls, by the status code of their response";
    GRPC_CONNECTIONS = Gauge "uringmq_grpc_connections" [] "Connections to the gRPC port";
    GRPC_CLIENTS = Gauge "uringmq_grpc_clients" [client_type] "gRPC clients";
    GRPC_RENEWED = Gauge "uringmq_grpc_renewed_messages" [] "Messages of push consumers whose invisible time the gateway renews";
    GRPC_MEMORY = Gauge "uringmq_grpc_memory_bytes" [pool] "The gateway's part of uringmq_memory_used_bytes";
    CERTIFICATE_EXPIRY = Gauge "uringmq_tls_certificate_expiry_timestamp_seconds" [tls_setting] "When the certificates of each TLS file expire, in Unix time";
    NAMESRV_BROKERS = Gauge "uringmq_namesrv_brokers" [] "Brokers registered with a NameServer";
    NAMESRV_MISSING = Gauge "uringmq_namesrv_missing_broker" [broker_name address] "1 for each broker that was registered and has not come back";
    NAMESRV_TOPICS = Gauge "uringmq_namesrv_topics" [] "Topics that have a route";
    NAMESRV_CONNECTIONS = Gauge "uringmq_namesrv_connections" [] "Connections of a NameServer";
    NAMESRV_REQUESTS = Counter "uringmq_namesrv_requests_total" [] "Requests to a NameServer";
    LEADER = Gauge "uringmq_controller_leader" [] "1 on the controller that leads";
    TERM = Gauge "uringmq_controller_term" [] "The Raft term";
    HAS_MASTER = Gauge "uringmq_controller_has_master" [broker_name] "1 if the broker group has a master";
    EPOCH = Gauge "uringmq_controller_master_epoch" [broker_name] "Grows with each change of master";
    IN_SYNC = Gauge "uringmq_controller_in_sync_replicas" [broker_name] "Size of the SyncStateSet";
    REPLICAS = Gauge "uringmq_controller_replicas" [broker_name] "Brokers registered in the group";
    READY = Gauge "uringmq_ready" [] "1 while /readyz succeeds";
    DROPPED = Gauge "uringmq_dropped_series" [] "Series left out by metricsOtelCardinalityLimit";
}
