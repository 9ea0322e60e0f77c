//! Topic routes and cluster tables: `GET_ROUTEINFO_BY_TOPIC`, `GET_BROKER_CLUSTER_INFO`, `REGISTER_TOPIC_IN_NAMESRV`
//! and `GET_BROKER_MEMBER_GROUP`.
use super::mapping::TopicQueueMappingInfo;
use super::{BareMap, nullable};
use crate::fastjson;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Response body of `GET_ROUTEINFO_BY_TOPIC`. `filter_server_table` is always written, `order_topic_conf` only when
/// set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicRouteData {
    #[serde(deserialize_with = "nullable")]
    pub broker_datas: Vec<BrokerData>,
    #[serde(deserialize_with = "nullable")]
    pub filter_server_table: BTreeMap<String, Vec<String>>,
    /// The queue count per broker of an ordered topic, such as `brokerA:4;brokerB:4`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_topic_conf: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub queue_datas: Vec<QueueData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_queue_mapping_by_broker: Option<BTreeMap<String, TopicQueueMappingInfo>>,
}

/// The first client version (4.9.4) that receives standard JSON without sending `acceptStandardJsonOnly`.
pub(crate) const STRICT_VERSION: i32 = 401;

impl TopicRouteData {
    /// Encodes the route as standard JSON if the client's version or flag allows it, and otherwise in fastjson's
    /// dialect.
    pub fn encode(&self, version: i32, accept_standard_json_only: bool) -> Vec<u8> {
        if version >= STRICT_VERSION || accept_standard_json_only {
            fastjson::to_vec_strict(self)
        } else {
            fastjson::to_vec(self)
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerData {
    /// Addresses by broker id; 0 is the master.
    #[serde(deserialize_with = "nullable")]
    pub broker_addrs: BareMap<i64, String>,
    #[serde(deserialize_with = "nullable")]
    pub broker_name: String,
    #[serde(deserialize_with = "nullable")]
    pub cluster: String,
    #[serde(deserialize_with = "nullable")]
    pub enable_acting_master: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueData {
    #[serde(deserialize_with = "nullable")]
    pub broker_name: String,
    pub perm: i32,
    pub read_queue_nums: i32,
    /// Older peers spell it `topicSynFlag`.
    #[serde(alias = "topicSynFlag")]
    pub topic_sys_flag: i32,
    pub write_queue_nums: i32,
}

/// Response body of `GET_BROKER_CLUSTER_INFO`. It uses fastjson's dialect for all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterInfo {
    #[serde(deserialize_with = "nullable")]
    pub broker_addr_table: BTreeMap<String, BrokerData>,
    #[serde(deserialize_with = "nullable")]
    pub cluster_addr_table: BTreeMap<String, Vec<String>>,
}

/// Response body of `GET_BROKER_MEMBER_GROUP`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerMemberGroupBody {
    pub broker_member_group: BrokerMemberGroup,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerMemberGroup {
    #[serde(deserialize_with = "nullable")]
    pub broker_addrs: BareMap<i64, String>,
    #[serde(deserialize_with = "nullable")]
    pub broker_name: String,
    #[serde(deserialize_with = "nullable")]
    pub cluster: String,
}
