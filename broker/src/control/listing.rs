//! Copies the topic or group table page by page, so that the shard can serve requests in between. A copy carries the
//! data version from when copying began, and may include later changes.
use crate::control::Control;
use std::collections::BTreeMap;
use uringmq_broker_shard::base::off_shard::INLINE_ENTRIES_MAX;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_runtime::yield_to_io;

/// The number of entries copied between yields. A smaller table is copied without yielding.
const STEP_ENTRIES: usize = INLINE_ENTRIES_MAX;

/// Selects a page of table entries in name order.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub(crate) after: Option<String>,
    pub(crate) skip: usize,
    pub(crate) take: usize,
}

impl Range {
    pub(crate) const ALL: Range = Range { after: None, skip: 0, take: usize::MAX };
}

async fn fill<T>(table: &mut BTreeMap<String, T>, mut range: Range, page: impl Fn(&Range) -> Vec<(String, T)>) {
    let take = range.take;
    loop {
        range.take = STEP_ENTRIES.min(take - table.len());
        let page = page(&range);
        let is_last = page.len() < STEP_ENTRIES;
        (range.after, range.skip) = (page.last().map(|(name, _)| name.clone()), 0);
        table.extend(page);
        if is_last {
            return;
        }
        yield_to_io().await;
    }
}

pub(crate) async fn topics(control: &Control, range: Range) -> TopicConfigSerializeWrapper {
    let topics = &control.topics;
    let mut table = topics.borrow().wrapper(std::iter::empty());
    let page = |range: &Range| {
        let topics = topics.borrow();
        let page = topics.after(range.after.as_deref()).skip(range.skip).take(range.take);
        page.map(|topic| (topic.name.to_string(), topic.config.clone())).collect()
    };
    fill(&mut table.topic_config_table, range, page).await;
    table
}

pub(crate) async fn groups(control: &Control, range: Range) -> SubscriptionGroupWrapper {
    let groups = &control.groups;
    let mut table = groups.borrow().wrapper(std::iter::empty());
    let page = |range: &Range| {
        let groups = groups.borrow();
        let page = groups.after(range.after.as_deref()).skip(range.skip).take(range.take);
        page.map(|(name, config)| (name.to_string(), config.clone())).collect()
    };
    fill(&mut table.subscription_group_table, range, page).await;
    table
}
