//! The JSON readers and writers of request bodies and stored tables.
//!
//! rustc reuses a dependency's instance of a generic function that is `#[inline(never)]`. So a crate that has
//! `use uringmq_instances as _;` calls the usual functions and gets these copies. The lists affect only the build: a type that is missing
//! is compiled where it is used. POP's checkpoints and acknowledgements are left out because they are on the message path.
use std::hint::black_box;
use uringmq_proto::body::{
    controller::*, filter::*, group::*, heartbeat::*, lite::*, lock::*, mapping::*, offset::*, parse_request, pop::*,
    route::*, stats::*, timer::*, topic::*,
};
use uringmq_proto::fastjson::{from_slice, to_vec, to_vec_pretty};
use uringmq_store::journal::apply;

macro_rules! instances {
    ($($function:ident: $($type:ty),*;)*) => {
        $($(black_box($function::<$type> as *const ());)*)*
    };
}

/// Never called. Taking a function's address makes rustc compile it.
#[doc(hidden)]
#[inline(never)]
pub fn instantiate() {
    instances! {
        from_slice:
            BrokerMemberGroupBody, BrokerReplicasInfo, ClusterInfo, ConsumerFilterFile, ConsumerOffsetTable, DelayOffsetTable, Elected,
            KvTable, LockBatchResponse, MessageRequestModeTable, OrderInfoTable, SubscriptionGroupConfig, SubscriptionGroupWrapper,
            SyncStateSet, TimerMetrics, TopicConfig, TopicConfigSerializeWrapper, TopicList, TopicQueueMappingFile, TopicRouteData;
        parse_request:
            CheckClientRequest, ConsumerStatusBody, CreateTopicList, HeartbeatData, LockBatchRequest, QueryAssignmentRequest,
            SetMessageRequestMode, SubscriptionChanges, SubscriptionGroupConfig, SubscriptionGroupList, TopicQueueMappingDetail;
        to_vec:
            BrokerConsumeStats, BrokerLiteInfo, BrokerStatsData, ConsumeStats, ConsumeTimeSpanBody, ConsumerConnection,
            ConsumerFilterData, ConsumerIdList, ConsumerOffsetTable, ConsumerStatusBody, CorrectionOffsetBody, EpochCache,
            GroupForbiddenBody, GroupList, HaRuntimeInfo, HeartbeatData, KvTable, LiteClientInfo, LiteGroupInfo, LiteTopicInfo,
            LockBatchRequest, LockBatchResponse, MessageRequestModeTable, ParentTopicInfo, ProducerConnection, ProducerTable,
            QueryAssignmentResponse, QueryConsumeQueueBody, QuerySubscriptionBody, ResetOffsetBody, ResetOffsetBodyForC,
            SubscriptionChanges, SubscriptionGroupConfig, SubscriptionGroupWrapper, SyncStateSet, TimerMetrics, TopicConfigAndMapping,
            TopicConfigSerializeWrapper, TopicList, TopicStatsTable;
        to_vec_pretty:
            ConsumerFilterFile, ConsumerOffsetTable, DelayOffsetTable, MessageRequestModeTable, OrderInfoTable,
            SubscriptionGroupWrapper, TopicConfigSerializeWrapper, TopicQueueMappingFile;
        apply: SubscriptionGroupWrapper, TopicConfigSerializeWrapper;
    }
}
