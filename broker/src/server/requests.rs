//! The request table. Each row gives a request code, the shard that handles it, its admission lane, its access rule and
//! its handler.
//!
//! - `home`: `Local` is the connection's shard and `Control` is shard 0. `Owner` is the shard that owns the queue named
//!   by the header fields `topic` and `queueId`; for an unknown topic it is the connection's shard, where the handler
//!   reports the error.
//! - `form`: a `sync` handler responds before it returns, or keeps the
//!   [`Origin`](uringmq_broker_shard::clients::Origin) and responds later. A `task` handler is async and gets its own
//!   copy of the frame. An `edit` handler is a task on shard 0 that changes replicated state; its response waits for
//!   the replicas.
//! - `rule`: the rights that the request needs, from [`rules`].
use crate::access::rules::{self, Rule};
use crate::handlers as h;
use crate::handlers::forwarding;
use crate::handlers::lite::{info, pop, subscribe};
use crate::handlers::request::{Handler, Home, Lane, Request, Row};
use crate::server::succession;
use uringmq_proto::codes::request as codes;

macro_rules! requests {
    ($($code:ident => $home:ident, $lane:ident, $form:ident, $rule:ident, $handler:path $(, $main_only:ident)?;)*) => {
        pub const ROWS: &[Row] = &[$(Row {
            code: codes::$code,
            name: stringify!($code),
            home: Home::$home,
            lane: Lane::$lane,
            handler: requests!(@ $form $handler),
            fast: requests!(@fast $($main_only)?),
            is_recorded: uringmq_proto::audit::is_recorded(codes::$code),
        }),*];

        /// The access rule of each of [`ROWS`].
        pub const RULES: &[Rule] = &[$(rules::$rule),*];
    };
    (@ sync $handler:path) => { Handler::Sync($handler) };
    (@ task $handler:path) => { requests!(@spawn |services, req| $handler(services, req)) };
    (@ edit $handler:path) => { requests!(@spawn |services, req| h::replicated::change(services, $handler(services, req))) };
    (@spawn |$services:ident, $req:ident| $call:expr) => {
        Handler::Task(|services, frame, origin| Box::pin(async move {
            h::with_command(&frame, async |cmd| {
                let ($services, $req) = (services, &Request { cmd, frame: &frame, origin, retried: false });
                $call.await
            }).await
        }))
    };
    (@fast main_only) => { false };
    (@fast) => { true };
}

requests! {
    // code                     home     lane   form  rule  handler
    SEND_MESSAGE             => Local,   Write, sync, SEND, h::send::send_message;
    SEND_MESSAGE_V2          => Local,   Write, sync, SEND, h::send::send_message;
    SEND_BATCH_MESSAGE       => Local,   Write, sync, SEND, h::send::send_message;
    SEND_COPIES              => Local,   Write, sync, SEND, h::send::send_message;
    CREATE_TOPIC_FOR_SEND    => Local,   Write, sync, PUBLISH, h::create::typed::create_for_send;
    SEND_REPLY_MESSAGE       => Control, Write, task, REPLY, h::reply::send_reply;
    SEND_REPLY_MESSAGE_V2    => Control, Write, task, REPLY, h::reply::send_reply;
    PULL_MESSAGE             => Local,   Read,  sync, PULL, h::pull::pull_message, main_only;
    LITE_PULL_MESSAGE        => Local,   Read,  sync, RECEIVE, h::pull::pull_message, main_only;
    HEART_BEAT               => Control, Light, sync, HEARTBEAT, h::client::heart_beat;
    UNREGISTER_CLIENT        => Control, Light, sync, LEAVE, h::client::unregister_client;
    GET_CONSUMER_LIST_BY_GROUP => Control, Light, sync, MEMBERS, h::client::consumer_list;
    CHECK_CLIENT_CONFIG      => Control, Light, sync, CHECK_FILTER, h::client::check_client_config;
    GET_CONSUMER_CONNECTION_LIST => Control, Light, sync, GET_CONSUMERS, h::client::consumer_connections;
    GET_PRODUCER_CONNECTION_LIST => Control, Light, sync, INSPECT, h::client::producer_connections;
    GET_ALL_PRODUCER_INFO    => Control, Light, sync, INSPECT, h::client::all_producers;
    QUERY_ASSIGNMENT         => Control, Light, task, ASSIGN, h::balance::query_assignment;
    SET_MESSAGE_REQUEST_MODE => Control, Light, edit, SET_MODE, h::balance::set_request_mode;
    GET_ALL_MESSAGE_REQUEST_MODE => Control, Light, sync, INSPECT, h::balance::all_request_modes;
    LOCK_BATCH_MQ            => Control, Light, task, LOCK, h::lock::lock_batch;
    UNLOCK_BATCH_MQ          => Control, Light, task, LOCK, h::lock::unlock_batch;
    UPDATE_AND_CREATE_TOPIC  => Control, Light, edit, CREATE_TOPIC, h::topic::create_topic;
    UPDATE_AND_CREATE_TOPIC_LIST => Control, Light, edit, CREATE_TOPICS, h::topic::create_topics;
    UPDATE_AND_CREATE_STATIC_TOPIC => Control, Light, edit, OPERATE, h::static_topic::create;
    DELETE_TOPIC_IN_BROKER   => Control, Light, edit, DELETE_TOPIC, h::topic::delete_topic;
    DELETE_TOPIC_IN_BROKER_LIST => Control, Light, edit, DELETE_TOPICS, h::topic::delete_topics;
    PURGE_TOPIC              => Control, Light, task, DELETE_TOPIC, h::purge::purge_topic;
    GET_TOPIC_CONFIG         => Control, Light, sync, GET_TOPIC, h::topic::topic_config;
    GET_ALL_TOPIC_CONFIG     => Control, Light, sync, INSPECT, h::listing::all_topic_configs;
    GET_SYSTEM_TOPIC_LIST_FROM_BROKER => Control, Light, sync, INSPECT, h::topic::system_topics;
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => Control, Light, edit, CREATE_GROUP, h::group::create_group;
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => Control, Light, edit, CREATE_GROUPS, h::group::create_groups;
    DELETE_SUBSCRIPTIONGROUP => Control, Light, edit, DELETE_GROUP, h::group::delete_group;
    DELETE_SUBSCRIPTION_GROUP_LIST => Control, Light, edit, DELETE_GROUPS, h::group::delete_groups;
    GET_SUBSCRIPTIONGROUP_CONFIG => Control, Light, sync, GET_GROUP, h::group::group_config;
    GET_ALL_SUBSCRIPTIONGROUP_CONFIG => Control, Light, sync, LIST_GROUPS, h::listing::all_group_configs;
    UPDATE_AND_GET_GROUP_FORBIDDEN => Control, Light, task, UPDATE_BOTH, h::group::group_forbidden;
    CONSUMER_SEND_MSG_BACK   => Local,   Write, sync, SEND_BACK, h::send_back::send_back;

    POP_MESSAGE              => Local,   Write, sync, POP, h::pop::pop_message, main_only;
    PEEK_MESSAGE             => Local,   Read,  sync, CONSUME, h::pop::peek_message, main_only;
    ACK_MESSAGE              => Local,   Write, task, CONSUME, h::ack::ack_message;
    BATCH_ACK_MESSAGE        => Local,   Write, task, BATCH_ACK, h::ack::batch_ack;
    CHANGE_MESSAGE_INVISIBLETIME => Local, Write, task, CONSUME, h::ack::change_invisible_time;
    NOTIFICATION             => Local,   Read,  sync, RECEIVE, h::pop::notification, main_only;
    POLLING_INFO             => Local,   Light, task, GET_POLLING, h::pop::polling_info;

    POP_LITE_MESSAGE         => Control, Write, task, RECEIVE, pop::pop_lite_message, main_only;
    LITE_SUBSCRIPTION_CTL    => Control, Light, task, SUBSCRIBE_LITE, subscribe::change_subscriptions;
    GET_BROKER_LITE_INFO     => Control, Read,  task, INSPECT, info::broker_info;
    GET_PARENT_TOPIC_INFO    => Control, Read,  task, GET_TOPIC, info::parent_info;
    GET_LITE_TOPIC_INFO      => Control, Read,  task, GET_PARENT, info::topic_info;
    GET_LITE_CLIENT_INFO     => Control, Light, sync, GET_GROUP, info::client_info;
    GET_LITE_GROUP_INFO      => Control, Read,  task, GET_GROUP, info::group_info;
    TRIGGER_LITE_DISPATCH    => Control, Light, sync, UPDATE_GROUP, info::trigger_dispatch;

    END_TRANSACTION          => Local,   Light, sync, END, h::transaction::end_transaction;
    RESUME_CHECK_HALF_MESSAGE => Control, Light, edit, RESUME, h::transaction::resume_check;

    QUERY_CONSUMER_OFFSET    => Owner,   Light, task, READ_OFFSET, h::offset::query_consumer_offset;
    UPDATE_CONSUMER_OFFSET   => Owner,   Light, sync, COMMIT, h::offset::update_consumer_offset;
    SEARCH_OFFSET_BY_TIMESTAMP => Owner, Read,  task, QUEUE_BOUNDS, h::offset::search_offset;
    GET_MAX_OFFSET           => Owner,   Light, sync, QUEUE_BOUNDS, h::offset::max_offset;
    GET_MIN_OFFSET           => Owner,   Light, sync, QUEUE_BOUNDS, h::offset::min_offset;
    GET_EARLIEST_MSG_STORETIME => Owner, Read,  task, QUEUE_BOUNDS, h::offset::earliest_store_time;
    GET_ALL_CONSUMER_OFFSET  => Control, Read,  task, INSPECT, h::replicas::all_consumer_offsets;
    INVOKE_BROKER_TO_RESET_OFFSET => Control, Light, edit, UPDATE_BOTH, h::offset::reset_offset;
    QUERY_CORRECTION_OFFSET  => Control, Light, task, COMPARE, h::offset::query_correction_offset;
    CLONE_GROUP_OFFSET       => Control, Light, edit, CLONE, h::offset::clone_group_offset;

    QUERY_MESSAGE            => Control, Read,  task, QUERY, h::query::query_message;
    VIEW_MESSAGE_BY_ID       => Local,   Read,  task, VIEW, h::query::view_message;
    QUERY_CONSUME_QUEUE      => Owner,   Read,  task, ENTRIES, h::query::query_consume_queue;

    GET_TOPIC_STATS_INFO     => Local,   Read,  task, GET_TOPIC, h::stats::topic_stats;
    GET_CONSUME_STATS        => Local,   Read,  task, GET_PROGRESS, h::stats::consume_stats;
    GET_BROKER_CONSUME_STATS => Local,   Read,  task, INSPECT, h::stats::broker_consume_stats;
    QUERY_CONSUME_TIME_SPAN  => Local,   Read,  task, GET_BOTH, h::stats::consume_time_span;
    QUERY_TOPIC_CONSUME_BY_WHO => Local, Light, task, GET_TOPIC, h::stats::consumed_by_whom;
    QUERY_TOPICS_BY_CONSUMER => Local,   Light, task, GET_GROUP, h::stats::topics_by_consumer;
    QUERY_SUBSCRIPTION_BY_CONSUMER => Local, Light, task, GET_SUBSCRIPTION, h::stats::subscription_by_consumer;
    VIEW_BROKER_STATS_DATA   => Control, Light, task, STATISTICS, h::stats::broker_stats;
    GET_BROKER_REPORT        => Control, Read,  task, REPORT, h::stats::report::report;

    UPDATE_BROKER_CONFIG     => Control, Light, task, CONFIGURE, h::configuration::update_config;
    GET_BROKER_CONFIG        => Control, Light, sync, INSPECT, h::configuration::get_config;
    GET_BROKER_RUNTIME_INFO  => Control, Light, task, INSPECT, h::admin::runtime_info;
    CLEAN_EXPIRED_CONSUMEQUEUE => Control, Light, task, OPERATE, h::admin::clean_expired_queues;
    CLEAN_UNUSED_TOPIC       => Control, Light, task, OPERATE, h::admin::clean_unused_topics;
    DELETE_EXPIRED_COMMITLOG => Control, Light, task, OPERATE, h::admin::delete_expired_log;
    GET_BROKER_HA_STATUS     => Control, Light, task, INSPECT, h::admin::ha_status;
    RESET_MASTER_FLUSH_OFFSET => Control, Light, sync, OPERATE, h::admin::reset_master_flush_offset;
    GET_BROKER_EPOCH_CACHE   => Control, Light, task, INSPECT, h::replicas::epochs;
    NOTIFY_BROKER_ROLE_CHANGED => Local, Light, sync, NODE, h::replicas::role_changed;
    NOTIFY_MIN_BROKER_ID_CHANGE => Control, Light, sync, NODE, h::replicas::smallest_id_changed;
    EXCHANGE_BROKER_HA_INFO  => Control, Light, sync, NODE, h::replicas::exchange_ha_info;
    FOLLOW_STATE_LOG         => Control, Light, task, NODE, h::replicas::follow_state_log;
    FORWARD_FOR_CLIENT       => Local,   Light, sync, SUPER, forwarding::accept_link;
    PREPARE_HAND_OVER        => Control, Light, task, NODE, succession::prepare;
    GET_GROUP_IDENTITY       => Local,   Light, sync, NODE, h::identity::group_identity;
    READ_COMPACTED           => Control, Light, task, NODE, h::compacted::read_compacted;
    LIST_KEPT                => Control, Light, task, NODE, h::compacted::list_kept;
    READ_COMMIT_LOG          => Control, Light, task, NODE, h::replicas::read_commit_log;
    END_POPS                 => Local,   Light, task, LEAVE, forwarding::pops::end;
    DRAIN_BROKER             => Control, Light, task, OPERATE, h::drain::drain;
    PROBE_SERVERS            => Control, Light, task, INSPECT, h::probe::probe_servers;
    GET_TIER_STATUS          => Control, Light, sync, INSPECT, h::tier::tier_status;
    MANAGE_TIER              => Control, Light, task, OPERATE, h::tier::manage_tier;
    UNDELETE_TOPIC           => Control, Light, edit, OPERATE, h::undelete::undelete_topic;
    PURGE_TIER               => Control, Light, task, OPERATE, h::undelete::purge_tier;
    GET_WAITING_MESSAGES     => Control, Read,  task, QUERY, h::waiting::waiting_messages;
    GET_GROUP_POSITION       => Owner,   Read,  task, READ_OFFSET, h::stats::position::group_position;
    LOCATE_MESSAGES          => Control, Read,  task, QUERY, h::locate::locate_messages;
    GET_REDRIVEN             => Control, Read,  task, GET_REDRIVEN, h::redriven::list;
    MARK_REDRIVEN            => Control, Light, task, MARK_REDRIVEN, h::redriven::mark;
    GET_TRAFFIC_HISTORY      => Control, Light, task, STATISTICS, h::stats::traffic_history;
    ACT_FOR_ADDRESS          => Local,   Light, sync, SUPER, h::replicas::act_for_address;
    UPDATE_COLD_DATA_FLOW_CTR_CONFIG => Control, Light, sync, OPERATE, h::cold::update_thresholds;
    REMOVE_COLD_DATA_FLOW_CTR_CONFIG => Control, Light, sync, OPERATE, h::cold::remove_threshold;
    GET_COLD_DATA_FLOW_CTR_INFO => Control, Light, sync, INSPECT, h::cold::thresholds;
    SET_COMMITLOG_READ_MODE  => Control, Light, sync, OPERATE, h::cold::set_read_ahead_mode;
    CHECK_ROCKSDB_CQ_WRITE_PROGRESS => Control, Light, sync, INSPECT, h::rocksdb::check_progress;
    EXPORT_ROCKSDB_CONFIG_TO_JSON => Control, Light, task, OPERATE, h::rocksdb::export_config;
    POP_ROLLBACK             => Control, Light, sync, OPERATE, h::rocksdb::roll_back_pops;
    GET_ALL_DELAY_OFFSET     => Control, Light, task, INSPECT, h::admin::all_delay_offsets;
    GET_TIMER_CHECK_POINT    => Control, Light, sync, INSPECT, h::timer::check_point;
    GET_TIMER_METRICS        => Control, Light, sync, INSPECT, h::timer::metrics;
    RECALL_MESSAGE           => Local,   Write, task, PUBLISH, h::timer::recall_message;

    GET_CONSUMER_RUNNING_INFO => Control, Light, task, GET_CONSUMERS, h::relay::consumer_running_info;
    CONSUME_MESSAGE_DIRECTLY => Control, Light, task, DELIVER, h::relay::consume_directly;
    INVOKE_BROKER_TO_GET_CONSUMER_STATUS => Control, Light, task, GET_BOTH, h::relay::consumer_status;

    AUTH_CREATE_USER         => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_UPDATE_USER         => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_DELETE_USER         => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_GET_USER            => Control, Light, task, READ_USERS, h::users::read;
    AUTH_LIST_USER           => Control, Light, task, READ_USERS, h::users::read;
    AUTH_CREATE_ACL          => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_UPDATE_ACL          => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_DELETE_ACL          => Control, Light, task, CHANGE_USERS, h::users::change;
    AUTH_GET_ACL             => Control, Light, task, READ_USERS, h::users::read;
    AUTH_LIST_ACL            => Control, Light, task, READ_USERS, h::users::read;
    UPDATE_AND_CREATE_ACL_CONFIG => Control, Light, task, SUPER, h::users::change_accounts;
    DELETE_ACL_CONFIG        => Control, Light, task, SUPER, h::users::change_accounts;
    GET_BROKER_CLUSTER_ACL_INFO => Control, Light, task, READ_USERS, h::users::account_versions;
    UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => Control, Light, task, SUPER, h::users::change_accounts;

    ANNOUNCE_ACTION          => Control, Light, sync, ANNOUNCE, h::audit::announce;
    RELAY_AUDIT_RECORDS      => Control, Light, task, SUPER, h::audit::take_relayed;
}

pub(crate) fn row(code: i32) -> Option<&'static Row> {
    ROWS.iter().find(|r| r.code == code)
}

pub(super) fn row_and_rule(code: i32) -> Option<(&'static Row, &'static Rule)> {
    ROWS.iter().zip(RULES).find(|(row, _)| row.code == code)
}
