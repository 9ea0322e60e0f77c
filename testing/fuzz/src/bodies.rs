//! Fuzzes the parsers of JSON bodies in fastjson's dialect, and of compressed bodies. The first byte of an input
//! selects the type.
use super::seeds::{Seeds, goldens, texts};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uringmq_proto::body::{
    self, controller, group, heartbeat, large, lite, lock, mapping, offset, pop, register, route, stats, topic,
};
use uringmq_proto::fastjson;

/// One parser per body type. Each returns whether it accepted the input.
const TYPES: &[fn(&[u8]) -> bool] = &[
    json::<controller::SyncStateSet>,
    json::<group::SubscriptionGroupConfig>,
    json::<group::SubscriptionGroupList>,
    json::<heartbeat::CheckClientRequest>,
    json::<heartbeat::HeartbeatData>,
    json::<lite::SubscriptionChanges>,
    json::<lock::LockBatchRequest>,
    json::<mapping::TopicQueueMappingDetail>,
    json::<offset::ConsumerOffsetTable>,
    json::<offset::ConsumerStatusBody>,
    json::<offset::ResetOffsetBody>,
    json::<pop::QueryAssignmentRequest>,
    json::<pop::SetMessageRequestMode>,
    json::<register::RegisterBrokerBody>,
    json::<route::ClusterInfo>,
    json::<route::TopicRouteData>,
    json::<stats::KvTable>,
    json::<topic::CreateTopicList>,
    |text| body::parse_request_list::<String>(text).is_ok(),
    |text| {
        body::parse_request::<pop::BatchAckRequest>(text)
            .is_ok_and(|batch| batch.acks.iter().all(|ack| ack.bits().is_some()))
    },
    |text| {
        body::parse::<pop::CheckPoint>(text).map(|point| (point.offsets().take(64).last(), point.visible_ms())).is_ok()
    },
    |text| register::RegisterBrokerBody::decode_compressed(text, register::MAPPING_VERSION).is_ok(),
    |text| register::RegisterBrokerBody::decode_compressed(&large::compress(text), register::MAPPING_VERSION).is_ok(),
];

pub fn seeds() -> Seeds {
    let mut bodies = goldens(&["body-"]);
    bodies.extend(goldens(&["body-register-zlib"]).iter().flat_map(|body| large::decompress(body)));
    bodies.extend(texts(&[
        r#"{/*c*/'ClientID':'a\x41\ud800',"syncStateSet":[1L,"2",],"topicConfigList":[{"topicName":"T","perm":"6"}],}"#,
        r#"{"acks":[{"c":"g","t":"T","r":"0","so":1,"q":0,"rq":1,"pt":2,"it":3,"b":"Aw=="}],"so":9,"n":2,"d":[0,3],"it":5}"#,
        r#"{"subscriptionSet":[{"action":"PARTIAL_ADD","liteTopicSet":["a"],"offsetOption":{"type":"tail_n","value":3}}]}"#,
        r#"{"topic":"T","bname":"b","epoch":1,"totalQueues":1,"hostedQueues":{0:[{"gen":0,"queueId":0,"bname":"b"}]}}"#,
        r#"["a",1,null]"#,
    ]));
    let accepted = |(kind, read): (u8, &fn(&[u8]) -> bool)| {
        bodies.iter().filter(|body| read(body)).map(|body| [&[kind], body.as_slice()].concat()).collect::<Seeds>()
    };
    (0..).zip(TYPES).flat_map(accepted).collect()
}

pub fn check(input: &[u8]) {
    if let Some((kind, text)) = input.split_first() {
        TYPES[usize::from(*kind) % TYPES.len()](text);
    }
}

fn json<T: Serialize + DeserializeOwned>(text: &[u8]) -> bool {
    let read = [body::parse_request::<T>(text), body::parse::<T>(text)];
    for written in read.iter().flatten().map(fastjson::to_vec) {
        let again = body::parse::<T>(&written).unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(&written)));
        assert_eq!(String::from_utf8(fastjson::to_vec(&again)), String::from_utf8(written));
    }
    read[0].is_ok()
}
