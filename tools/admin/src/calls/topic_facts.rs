//! The calls for a topic's type, size, retention and producers.
use super::form::Form;
use super::part;
use crate::cluster::topic_facts::{Producers, Size};
use crate::cluster::{Broker, Cluster, Outcome};
use serde_json::{Value, json};

/// How long `fileReservedTime=auto` keeps messages that are consumed.
const AUTO_HOURS: u64 = 72;

/// Returns a row for each broker group. Its parts need different rights, so each can fail by itself.
pub(super) fn storage(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for broker in cluster.leaders()? {
        match cluster.topic_config(&broker.address, topic) {
            Ok(found) => rows.extend(found.map(|config| {
                let size = cluster.topic_size(&broker, topic);
                let retention = retention(cluster, &broker, size.as_ref().ok());
                json!({
                    "broker": broker.name,
                    "attributes": config.attributes,
                    "droppedResends": cluster.dropped_resends(&broker, topic),
                    "size": part(size),
                    "retention": part(retention),
                })
            })),
            Err(failure) => failures.push(failure),
        }
    }
    if rows.is_empty() {
        return Err(failures.pop().unwrap_or_else(|| format!("topic {topic} does not exist").into()));
    }
    for failure in failures {
        cluster.warn_of_unseen(failure.text);
    }
    Ok(rows.into())
}

fn retention(cluster: &Cluster, broker: &Broker, size: Option<&Size>) -> Outcome<Value> {
    let config = cluster.broker_config(&broker.address)?;
    let number = |key: &str| config.get(key).and_then(|text| text.parse::<u64>().ok());
    let has_tier = config.get("tieredStoreUrl").is_some_and(|url| !url.is_empty());
    let is = |key: &str, wanted: &str| config.get(key).is_some_and(|value| value == wanted);
    let keeps_owed = is("fileReservedTime", "auto");
    Ok(json!({
        "diskHours": if keeps_owed { Some(AUTO_HOURS) } else { number("fileReservedTime") },
        "keepsOwed": keeps_owed,
        // A broker that does not report usage, such as Apache's, also ignores a topic's retention and limits on disk.
        "keepsBeyondLog": keeps_owed || size.is_some_and(|size| size.is_reported),
        "logBytesMax": number("commitLogBytesMax"),
        "deletesWhenFull": is("cleanFileForciblyEnable", "true"),
        "deletesConsumedWhenFull": is("cleanFileForciblyEnable", "auto"),
        "tierHours": if has_tier { number("tieredStoreFileReservedTime") } else { None },
    }))
}

pub(super) fn producers(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let mut all = Producers::new();
    for (broker, _) in cluster.holders(topic, None)? {
        cluster.add_producers(&broker, topic, &mut all)?;
    }
    Ok(json!(Vec::from_iter(all.values())))
}
