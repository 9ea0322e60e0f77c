//! Ties a broker group to its tier. A master without it would move consumers past all messages that only the tier has.
//!
//! Once a master has uploaded, [`watch`] records the tier's *place*, `URL/CLUSTER/BROKER_NAME`, in the group's
//! replicated settings. A replica that is configured for another place, or for none, then refuses to start
//! ([`objection`]). To leave a tier on purpose, the operator names its place in `tieredStoreLeave`.
use crate::control::settings;
use crate::tiering::Tiering;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_runtime::until_tick;
use uringmq_tier::Tier;

const FINDING: &str = "tierLocation";
const PERIOD: Duration = Duration::from_secs(1);

fn mismatch(of_group: &str, own: Option<&str>) -> String {
    let own = own.map_or("has no tieredStoreUrl".to_owned(), |place| format!("is configured for {place}"));
    format!("the group's history is in the tier {of_group}, but this broker {own}")
}

/// Whether the group has uploaded to this tier, and this broker has seen none of it. One URL can mean two places, as
/// with a directory that is not mounted.
pub(super) fn misses_history(config: &BrokerConfig, tier: &Tier) -> bool {
    tier.lacks_commits() && config.group.stored.load().table.tier.as_deref() == Some(tier.place())
}

pub(super) fn missing_history(tier: &Tier) -> String {
    let place = tier.place();
    format!(
        "the group has uploaded to the tier {place}, but this broker finds nothing there; mount its directory, or \
         correct the endpoint. If the objects are gone for good, set tieredStoreUrl to a new prefix, and \
         tieredStoreLeave={place}"
    )
}

/// Says why a broker whose tier is at `own` must not start. Blocks.
pub(super) fn objection(config: &BrokerConfig, own: Option<&str>) -> Option<String> {
    if own == Some(&config.tier.leave) {
        return Some("tieredStoreLeave names the tier of tieredStoreUrl; remove one of the two keys".to_owned());
    }
    let table = &config.group.stored.load_full().table;
    let last_used = || Tier::last_used(&config.store_root, config.group_ids.known());
    let of_group = match &table.tier {
        Some(place) => place.clone(),
        // A group can have used a tier without recording it. The store's copy of the manifest then names it.
        None => {
            let (place, _) = last_used()?;
            if table.has_left_tier {
                return None;
            }
            place
        }
    };
    if own == Some(&of_group) {
        return None;
    }
    let known = last_used().filter(|(place, _)| *place == of_group);
    let contents = known.map_or("messages".to_owned(), |(_, contents)| contents.to_string());
    if config.tier.leave == of_group {
        warn!(tier = of_group, contents, "leaving the tier; its objects stay in the bucket");
        return None;
    }
    Some(format!(
        "{}. That tier has {contents}, and consumers would skip those that are no longer on disk. Correct \
         tieredStoreUrl, brokerClusterName or brokerName. To go on without that tier, or with a copy of it, set \
         tieredStoreLeave={of_group}",
        mismatch(&of_group, own)
    ))
}

/// Records a master's tier and its grace period in the group's settings, and reports a replica that lacks that tier.
/// Runs on shard 0.
pub(super) async fn watch(tiering: &Tiering) {
    let shard = &tiering.shard;
    while !shard.stopping.is_closed() {
        if !shard.is_slave() {
            record(tiering).await;
        }
        match find_fault(shard).await {
            Some((level, text)) => shard.findings.set(FINDING, level, text),
            None => shard.findings.clear(FINDING),
        }
        shard.sleep(until_tick(PERIOD)).await;
    }
}

/// Returns the finding if this broker lacks the group's tier. One that could not start again is `Incomplete`, because
/// an election restarts the winner.
async fn find_fault(shard: &Shard) -> Option<(Level, String)> {
    let own = shard.tier().map(Tier::place);
    if let Some(of_group) = settings::stored(shard).table.tier.as_deref().filter(|of_group| own != Some(of_group)) {
        let level = if shard.config().tier.leave == of_group { Level::Fault } else { Level::Incomplete };
        let text = format!("{}; give all replicas the same tieredStoreUrl, and restart it", mismatch(of_group, own));
        return Some((level, text));
    }
    let tier = shard.tier().filter(|tier| misses_history(&shard.config(), tier))?;
    // The settings can arrive before a slave's next poll. The tier's status reports a failed request.
    tier.refresh().await.ok()?;
    tier.lacks_commits().then(|| (Level::Incomplete, missing_history(tier)))
}

/// Updates the tier and its grace period, the time for which a removal can be undone, in the group's settings.
async fn record(tiering: &Tiering) {
    let shard = &tiering.shard;
    let leave = &shard.config().tier.leave;
    let table = &settings::stored(shard).table;
    let uploaded_to = shard.tier().filter(|tier| tier.is_writer() && tier.committed_end() > 0);
    // The recorded tier stays until it is left. Only then can the one that this master has written to replace it.
    let kept_place = table.tier.as_deref().filter(|place| place != leave);
    let place = kept_place.or(uploaded_to.map(Tier::place));
    let has_left_tier = table.has_left_tier || !leave.is_empty();

    let wanted_hours = shard.config().tier_grace_hours;
    let grace = match uploaded_to {
        Some(tier) => Some(table.tier_grace.unwrap_or_default().follow(wanted_hours, tier.elapsed_ms())),
        None => table.tier_grace,
    };
    let has_grace_changed = grace != table.tier_grace;
    if has_grace_changed
        && let Some(grace) = grace
        && grace.lowered.is_some()
    {
        warn!(from = grace.hours, to = wanted_hours, "a lower tieredStoreGraceHours applies after the former period");
    }

    if place != table.tier.as_deref() || has_left_tier != table.has_left_tier || has_grace_changed {
        settings::change(tiering.control.local(), |stored| {
            stored.table.tier = place.map(str::to_owned);
            stored.table.has_left_tier = has_left_tier;
            stored.table.tier_grace = grace;
            stored.table.version += 1;
        });
        settings::save(shard).await;
    }
}
