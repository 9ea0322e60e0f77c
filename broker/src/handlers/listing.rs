//! Requests that list a whole table: `GET_ALL_TOPIC_CONFIG`, `GET_ALL_CONSUMER_OFFSET` and
//! `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`. Large responses are encoded on another thread, one at a time, and in a compact
//! form if they would not fit in a frame.
use crate::control::listing::{self, Range};
use crate::control::persist;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use uringmq_broker_rules::metadata::topics::page_range;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::off_shard::{INLINE_ENTRIES_MAX, run_off_shard};
use uringmq_broker_shard::base::responses;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::large::{self, AFTER, COMPRESSED, ONLY};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::frame::FRAME_BYTES_MAX;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::GetAllSubscriptionGroup;
use uringmq_proto::headers::topic::GetAllTopicConfig;
use uringmq_runtime::spawn_local;

const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;
/// The approximate encoded size of one topic or group.
const ENTRY_BYTES: usize = 512;
/// The memory reserved for a response that lists offsets. It is a fixed estimate, because only the other shards know
/// their counts.
const OFFSETS_BYTES: usize = 1 << 20;

fn range_of(req: &Request<'_>, seq: Option<i32>, max: Option<i32>) -> Range {
    let (skip, take) = page_range(seq, max);
    match req.cmd.ext.get(AFTER) {
        Some(name) => Range { after: Some(name.to_owned()), skip: 0, take },
        None => Range { after: None, skip, take },
    }
}

/// Returns a response with `text` as its body, or with `shorter()` if `text` does not fit in a frame.
fn fitting(text: Vec<u8>, shorter: impl FnOnce() -> Vec<u8>) -> Result<Response, BrokerError> {
    let text = Some(text).filter(|text| text.len() <= BODY_BYTES_MAX).unwrap_or_else(shorter);
    if text.len() <= BODY_BYTES_MAX {
        return Ok(Response::ok().body(text));
    }
    let remark =
        format!("the table takes {} bytes, and a response can have {BODY_BYTES_MAX}; ask for a part of it", text.len());
    Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
}

/// Responds with the page `range` of a table, as encoded by `make`. The table's entry count `total` goes in the header
/// field `total_field`.
fn answer(
    services: &'static Services,
    req: &Request<'_>,
    (range, total_field, total): (Range, &'static str, usize),
    make: impl AsyncFnOnce(&Services, Range) -> Result<Response, BrokerError> + 'static,
) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let entries = total.min(range.take);
    let by_name = range.after.is_some();
    let marked = move |response: Response| {
        let response = response.with(total_field, total as u64);
        if by_name { response.with(AFTER, true) } else { response }
    };
    if entries < INLINE_ENTRIES_MAX {
        let Poll::Ready(made) = pin!(make(services, range)).poll(&mut Context::from_waker(Waker::noop())) else {
            unreachable!("a small table is listed without a wait")
        };
        return made.map(|response| marked(response).into());
    }
    let (origin, code, task) = (req.origin, req.cmd.code, shard.memory.task(0));
    spawn_local(async move {
        let Ok(_reserved) = shard.reserve_response(origin, (entries * ENTRY_BYTES).min(BODY_BYTES_MAX)).await else {
            return;
        };
        let _turn = services.control.local().listing_lock.take().await;
        let response = make(services, range).await.map_or_else(|e| responses::of_error(&e), marked);
        shard.respond_or_refuse(origin, code, response);
        drop(task);
    })
    .detach();
    Ok(Answer::Later)
}

/// Handles `GET_ALL_TOPIC_CONFIG`.
pub(crate) fn all_topic_configs(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = GetAllTopicConfig::decode(req.cmd)?;
    let range = range_of(req, h.topic_seq, h.max_topic_num);
    let total = services.control.local().topics.borrow().count();
    answer(services, req, (range, "totalTopicNum", total), async |services, range| {
        let mut table = listing::topics(services.control.local(), range).await;
        {
            let mappings = services.control.local().mappings.borrow();
            table.mapping_data_version = Some(mappings.version());
            table.topic_queue_mapping_detail_map = Some(mappings.all().clone());
            table.topic_queue_mapping_info_map = Some(Default::default());
        }
        let entries = table.topic_config_table.len();
        let encode = move || {
            fitting(fastjson::to_vec(&table), || {
                let entries = std::mem::take(&mut table.topic_config_table);
                large::without_defaults(&table, "topicConfigTable", &entries)
            })
        };
        run_off_shard(entries, encode).await
    })
}

/// Handles `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`.
pub(crate) fn all_group_configs(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    if let Some(name) = req.cmd.ext.get(ONLY) {
        return Ok(Response::ok().body(fastjson::to_vec(&table_of_group(services, name))).into());
    }
    let h = GetAllSubscriptionGroup::decode(req.cmd)?;
    let total = services.control.local().groups.borrow().listed_count();
    answer(
        services,
        req,
        (range_of(req, h.group_seq, h.max_group_num), "totalGroupNum", total),
        async |services, range| {
            let mut table = listing::groups(services.control.local(), range).await;
            table.subscription_group_table.values_mut().for_each(|config| config.created_ms = None);
            let entries = table.subscription_group_table.len();
            let encode = move || {
                fitting(fastjson::to_vec(&table), || {
                    let entries = std::mem::take(&mut table.subscription_group_table);
                    large::without_defaults(&table, "subscriptionGroupTable", &entries)
                })
            };
            run_off_shard(entries, encode).await
        },
    )
}

/// A table with only the group `name`. It is empty if the whole table would not list that group.
fn table_of_group(services: &Services, name: &str) -> SubscriptionGroupWrapper {
    let groups = services.control.local().groups.borrow();
    let name = Arc::<str>::from(name);
    let mut table = groups.wrapper(groups.get(&name).map(|config| (&name, config)).into_iter());
    table.forbidden_table.retain(|group, _| **group == *name);
    table.subscription_group_table.values_mut().for_each(|config| config.created_ms = None);
    table
}

/// Handles `GET_ALL_CONSUMER_OFFSET`. An oversized response omits `groupTopicMap`, which can be derived from the
/// offsets.
pub(crate) async fn all_consumer_offsets(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let may_compress = req.cmd.ext.get(COMPRESSED) == Some("true");
    let _reserved = services.shard.reserve_response(req.origin, OFFSETS_BYTES).await?;
    let _turn = services.control.local().listing_lock.take().await;
    persist::with_offsets_table(services.control.local(), move |mut table| {
        let text = fastjson::to_vec(&table);
        if may_compress && text.len() > OFFSETS_BYTES {
            return Ok(Response::ok().with(COMPRESSED, true).body(large::compress(&text)));
        }
        fitting(text, || {
            table.group_topic_map.clear();
            fastjson::to_vec(&table)
        })
    })
    .await
}
