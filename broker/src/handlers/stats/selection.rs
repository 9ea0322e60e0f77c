//! Finds the topics, groups and offsets that a report on one topic or group can show, so that `survey.rs` copies only
//! those. It may select too many, because joining the report drops what its scope does not cover.
//!
//! Offsets are found by their index. The retry topics of a topic, its subscribers and the traffic of a group have no
//! index, so each takes one pass that only compares names.
use crate::handlers::Services;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::{Group, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::traffic::Series;
use uringmq_monitor::report::Scope;
use uringmq_monitor::survey::{Offset, Survey};
use uringmq_proto::names;
use uringmq_proto::types::TopicId;
use uringmq_runtime::yield_to_io;

pub(super) struct Selection {
    pub scope: Scope,
    /// `None` selects all topics.
    topics: Option<BTreeSet<TopicId>>,
    /// Whether the scope is a topic that has lite topics. Its groups have their offsets on those.
    has_lites: bool,
}

impl Selection {
    /// Must run on shard 0.
    pub(super) async fn of(services: &Services, scope: &Scope) -> Self {
        let mut selection = Selection { scope: scope.clone(), topics: None, has_lites: false };
        match scope {
            Scope::Node | Scope::All => {}
            Scope::Topic(name) => {
                let mut topics = topics_with_prefix(services, names::RETRY_PREFIX, |retry| retry.ends_with(name)).await;
                topics.extend(services.shard.topic_id(name));
                selection.topics = Some(topics);
                selection.has_lites = services.control.local().topics.borrow().lites_of(name).next().is_some();
            }
            Scope::Group(name) => selection.topics = Some(topics_of_group(services, name).await),
        }
        selection
    }

    /// Like the other iterators here, it holds no borrow, so the caller may wait between two items.
    pub(super) fn topics<'a>(&'a self, shard: &'a Shard) -> Box<dyn Iterator<Item = Arc<Topic>> + 'a> {
        match &self.topics {
            None => Box::new(shard.each_topic()),
            Some(ids) => Box::new(ids.iter().filter_map(|id| shard.topics.borrow().by_id(*id).cloned())),
        }
    }

    /// The rows of this shard's offsets, as `Offsets::metrics_row` returns them.
    pub(super) fn offsets<'a>(&'a self, owner: &'a Shard) -> Box<dyn Iterator<Item = (Offset, u64)> + 'a> {
        match (&self.scope, &self.topics) {
            (Scope::Group(name), _) => Box::new(owner.offsets.metrics_rows_of_group(name)),
            (_, Some(ids)) if !self.has_lites => {
                Box::new(ids.iter().flat_map(|id| owner.offsets.metrics_rows_of_topic(*id)))
            }
            _ => Box::new((0..).map_while(|index| owner.offsets.metrics_row(index))),
        }
    }

    pub(super) fn has_series(&self, series: &Series) -> bool {
        let has_topic = |id| self.topics.as_ref().is_none_or(|ids| ids.contains(&id));
        series.topic().is_none_or(has_topic) && group_of(series).is_none_or(|group| self.scope.has_group(group))
    }

    /// Call once `survey` has its offsets and its traffic.
    pub(super) async fn groups(&self, shard: &Shard, survey: &Survey) -> Vec<Arc<Group>> {
        let table = shard.groups.borrow().clone();
        let mut groups = Vec::new();
        let names = match &self.scope {
            Scope::Group(name) => BTreeSet::from([name.as_str()]),
            Scope::Topic(topic) => {
                let mut names = groups_in(survey).await;
                for (index, (name, group)) in table.by_name.iter().enumerate() {
                    yield_periodically(index, OFFSET_ROWS).await;
                    if group.online.as_ref().is_some_and(|online| online.subscriptions.contains_key(topic.as_str())) {
                        names.insert(name);
                    }
                }
                names
            }
            Scope::Node | Scope::All => {
                for (index, group) in table.by_name.values().enumerate() {
                    yield_periodically(index, OFFSET_ROWS).await;
                    groups.push(group.clone());
                }
                return groups;
            }
        };
        for (index, name) in names.into_iter().enumerate() {
            yield_periodically(index, OFFSET_ROWS).await;
            groups.extend(table.get(name).cloned());
        }
        groups
    }
}

fn group_of(series: &Series) -> Option<&str> {
    match series {
        Series::Get(_, group) | Series::SendBack(_, group) => Some(group),
        _ => None,
    }
}

/// The groups that have offsets, traffic or the lag of lite topics in `survey`.
async fn groups_in(survey: &Survey) -> BTreeSet<&str> {
    let with_offsets = survey.shards.iter().flat_map(|of_shard| &of_shard.offsets).map(|row| &*row.group);
    let with_traffic = survey.counts.iter().filter_map(|(series, _)| group_of(series));
    let with_lites = survey.report.subscriptions.iter().map(|row| &*row.group);
    let mut names = BTreeSet::new();
    for (index, name) in with_offsets.chain(with_traffic).chain(with_lites).enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        names.insert(name);
    }
    names
}

/// The wanted topics whose names are longer than `prefix` and begin with it.
async fn topics_with_prefix(services: &Services, prefix: &str, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<TopicId> {
    let mut ids = BTreeSet::new();
    let mut after = Arc::<str>::from(prefix);
    loop {
        {
            let table = services.control.local().topics.borrow();
            let longer = table.after(Some(&after)).take_while(|topic| topic.name.starts_with(prefix));
            let page = Vec::from_iter(longer.take(OFFSET_ROWS));
            ids.extend(page.iter().filter(|topic| is_wanted(&topic.name)).map(|topic| topic.id));
            let Some(last_of_full_page) = page.get(OFFSET_ROWS - 1) else { return ids };
            after = last_of_full_page.name.clone();
        }
        yield_to_io().await;
    }
}

/// The topics on which a group has retries, offsets or traffic, and those that its members or its settings name.
async fn topics_of_group(services: &Services, name: &str) -> BTreeSet<TopicId> {
    let shard = &services.shard;
    let retry_topic = names::retry_topic(name);
    let mut ids = topics_with_prefix(services, &retry_topic, |topic| names::retried_topic(name, topic).is_some()).await;
    ids.extend(shard.topic_id(&retry_topic));
    ids.extend(shard.generations.borrow().formerly_consumed_by(name).filter_map(|topic| shard.topic_id(topic)));
    if let Some(group) = shard.groups.borrow().get(name) {
        let subscribed = group.online.iter().flat_map(|online| online.subscriptions.keys()).map(|topic| &**topic);
        let forbidden = group.forbidden.iter().map(String::as_str);
        let named = subscribed.chain(forbidden).chain(attributes::lite_parent(&group.config.attributes));
        ids.extend(named.filter_map(|topic| shard.topic_id(topic)));
    }
    let group = Arc::<str>::from(name);
    ids.extend(shard.run_on_all(move |owner| topics_with_offsets(owner, group.clone())).await.into_iter().flatten());
    for (index, series) in services.admin.history.each_series().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if group_of(&series) == Some(name) {
            ids.extend(series.topic());
        }
    }
    ids
}

/// Leaves out the light queues, of which a group may have millions.
async fn topics_with_offsets(owner: Rc<Shard>, group: Arc<str>) -> BTreeSet<TopicId> {
    let mut ids = BTreeSet::new();
    for (index, (row, _)) in owner.offsets.metrics_rows_of_group(&group).enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if owner.topics.borrow().by_id(row.key.topic).is_some_and(|it| !names::is_light_queue(&it.name)) {
            ids.insert(row.key.topic);
        }
    }
    ids
}
