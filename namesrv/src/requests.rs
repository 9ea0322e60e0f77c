//! Maps each request code to its handler. Any other code gets `REQUEST_CODE_NOT_SUPPORTED`.
use crate::handlers as h;
use crate::{Answer, Namesrv, NamesrvError, Request};
use uringmq_proto::codes::request as codes;
use uringmq_proto::headers::route::*;
use uringmq_proto::headers::{Header, NoHeader};

/// A supported request code and its name, for documentation and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub code: i32,
    pub name: &'static str,
}

/// The senders that are allowed to use a request code. Routes and the brokers' addresses are open to anyone, because
/// clients need them before they can reach a broker, and many do not sign these requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    Anyone,
    /// Those who may view the cluster, from any address.
    Users,
    /// Brokers and the administrator.
    Nodes,
}

macro_rules! requests {
    ($($code:ident => $who:ident, $header:ident, $handler:path;)*) => {
        pub const ROWS: &[Row] = &[$(Row { code: codes::$code, name: stringify!($code) }),*];

        pub fn who(code: i32) -> Who {
            match code {
                $(codes::$code => Who::$who,)*
                _ => Who::Anyone,
            }
        }

        /// Decodes the header of a request and hands it to its handler.
        pub(crate) fn dispatch(server: &Namesrv, req: &Request<'_>) -> Result<Answer, NamesrvError> {
            match req.cmd.code {
                $(codes::$code => $handler(server, <$header as Header>::decode(req.cmd)?, req),)*
                other => Err(NamesrvError::UnknownCode(other)),
            }
        }
    };
}

requests! {
    // Columns: request code, allowed senders, header type, handler.
    PUT_KV_CONFIG                      => Nodes,  PutKvConfig,           h::put_kv;
    GET_KV_CONFIG                      => Users,  KvKey,                 h::get_kv;
    DELETE_KV_CONFIG                   => Nodes,  KvKey,                 h::delete_kv;
    GET_KVLIST_BY_NAMESPACE            => Users,  KvNamespace,           h::list_kv;
    GET_ALL_KV_CONFIG                  => Nodes,  NoHeader,              h::all_kv;
    REGISTER_BROKER                    => Nodes,  RegisterBroker,        h::register_broker;
    UNREGISTER_BROKER                  => Nodes,  UnregisterBroker,      h::unregister_broker;
    QUERY_DATA_VERSION                 => Nodes,  QueryDataVersion,      h::query_data_version;
    BROKER_HEARTBEAT                   => Nodes,  BrokerHeartbeat,       h::broker_heartbeat;
    REGISTER_TOPIC_IN_NAMESRV          => Nodes,  RegisterTopic,         h::register_topic;
    DELETE_TOPIC_IN_NAMESRV            => Nodes,  DeleteTopicInNamesrv,  h::delete_topic;
    GET_ROUTEINFO_BY_TOPIC             => Anyone, GetRouteInfo,          h::route;
    GET_BROKER_CLUSTER_INFO            => Anyone, NoHeader,              h::cluster_info;
    GET_BROKER_MEMBER_GROUP            => Anyone, GetBrokerMemberGroup,  h::member_group;
    GET_MISSING_BROKERS                => Anyone, GetMissingBrokers,     h::missing_brokers;
    FORGET_MISSING_BROKERS             => Nodes,  BrokerNameOnly,        h::forget_missing_brokers;
    GREET_NODE                         => Nodes,  NoHeader,              h::greet_node;
    PROBE_LINKS                        => Anyone, NoHeader,              h::probe_links;
    WIPE_WRITE_PERM_OF_BROKER          => Nodes,  BrokerNameOnly,        h::wipe_write_perm;
    ADD_WRITE_PERM_OF_BROKER           => Nodes,  BrokerNameOnly,        h::add_write_perm;
    GET_ALL_TOPIC_LIST_FROM_NAMESERVER => Users,  NoHeader,              h::all_topics;
    GET_TOPICS_BY_CLUSTER              => Users,  GetTopicsByCluster,    h::topics_of_cluster;
    GET_SYSTEM_TOPIC_LIST_FROM_NS      => Users,  NoHeader,              h::system_topics;
    GET_UNIT_TOPIC_LIST                => Users,  NoHeader,              h::unit_topics;
    GET_HAS_UNIT_SUB_TOPIC_LIST        => Users,  NoHeader,              h::unit_topics;
    GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => Users,  NoHeader,              h::unit_topics;
    UPDATE_NAMESRV_CONFIG              => Nodes,  NoHeader,              h::update_config;
    GET_NAMESRV_CONFIG                 => Nodes,  NoHeader,              h::get_config;
}
