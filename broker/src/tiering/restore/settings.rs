//! Completes the group settings of a restored store: the configuration that a group's replicas share, which the restore
//! has just taken from the snapshot.
use super::tables::Tables;
use std::io;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::config::group::file;
use uringmq_broker_rules::config::group::table::Source;
use uringmq_broker_rules::metadata::attributes;
use uringmq_proto::names;
use uringmq_tier::Tier;

const HOURS: &str = "tieredStoreFileReservedTime";

/// Ties the store to `tier`, which may be a copy of the one that the snapshot names, and keeps it from expiring history
/// early.
///
/// A snapshot may have no settings, and the configuration file may lack a change of the default retention that was made
/// at run time. The manifest then shows that retention, as that of the topics without one of their own.
pub(super) fn complete(config: &mut BrokerConfig, tier: &Tier, tables: &Tables) -> io::Result<()> {
    let (mut stored, _) = file::load(&config.store_root);
    stored.table.tier = Some(tier.place().to_owned());
    let has_default = |name: &str| {
        let topic = tables.topics.topic_config_table.get(name);
        name != names::REDRIVEN_TOPIC && topic.is_some_and(|topic| attributes::reserve_hours(topic).is_none())
    };
    let rows = tier.rows().into_iter().filter(|(id, row)| !row.is_empty() && has_default(&id.topic));
    let hours = rows.filter_map(|(id, _)| tier.hours(&id.topic)).max().unwrap_or(0);
    if stored.table.value(HOURS).is_none() && hours > config.tier_hours {
        let overrules_files = true;
        stored.table.set(HOURS, &hours.to_string(), Source::Request, overrules_files);
        config.tier_hours = hours;
    }
    file::save(&config.store_root, &stored)
}
