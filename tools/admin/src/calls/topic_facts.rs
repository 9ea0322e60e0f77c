//! The calls for a topic's type, size, retention and producers.
use super::form::Form;
use super::part;
use crate::cluster::topic_facts::Producers;
use crate::cluster::{Broker, Cluster, Outcome};
use serde_json::{Value, json};

/// Returns a row for each broker group. Its parts need different rights, so each can fail by itself.
pub(super) fn storage(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for broker in cluster.leaders()? {
        match cluster.topic_config(&broker.address, topic) {
            Ok(found) => rows.extend(found.map(|config| {
                json!({
                    "broker": broker.name,
                    "attributes": config.attributes,
                    "droppedResends": cluster.dropped_resends(&broker, topic),
                    "size": part(cluster.topic_size(&broker, topic)),
                    "retention": part(retention(cluster, &broker)),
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

fn retention(cluster: &Cluster, broker: &Broker) -> Outcome<Value> {
    let config = cluster.broker_config(&broker.address)?;
    let number = |key: &str| config.get(key).and_then(|text| text.parse::<u64>().ok());
    let has_tier = config.get("tieredStoreUrl").is_some_and(|url| !url.is_empty());
    Ok(json!({
        "diskHours": number("fileReservedTime"),
        "logBytesMax": number("commitLogBytesMax"),
        "deletesWhenFull": config.get("cleanFileForciblyEnable").is_some_and(|value| value == "true"),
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
