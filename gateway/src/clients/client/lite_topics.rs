//! What a lite consumer has subscribed to through this gateway. A broker forgets that when it restarts, and a new
//! master has never known it. The client repeats its list only every 30 s, so `calls/lite.rs` restores it when a
//! broker reports that it has none.
use crate::base::budget::Charge;
use crate::base::lock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Mutex;
use uringmq_proto::body::lite::{Action, SubscriptionChange};

/// The memory that is charged for each name.
const BYTES_EACH: usize = 128;

/// It also passes from a stopping gateway to its next start.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listed {
    group: String,
    topic: String,
    names: BTreeSet<String>,
    /// The names that another member of an exclusive group has taken. The Python client goes on listing them.
    evicted: BTreeSet<String>,
}

impl Listed {
    /// Forgets what `change` ends. That happens before it is sent, so that no restoration can undo it.
    fn begin(&mut self, change: &SubscriptionChange) {
        let named = BTreeSet::from_iter(&change.lite_topic_set);
        match change.action {
            Some(Action::PartialAdd) => named.iter().for_each(|name| _ = self.evicted.remove(*name)),
            Some(Action::PartialRemove) => {
                for name in named {
                    self.names.remove(name);
                    self.evicted.remove(name);
                }
            }
            Some(Action::CompleteAdd) => {
                self.names.retain(|name| named.contains(name));
                self.evicted.retain(|name| named.contains(name));
            }
            Some(Action::CompleteRemove) | None => {}
        }
    }

    fn is_of(&self, change: &SubscriptionChange) -> bool {
        self.group == change.group && self.topic == change.topic
    }
}

pub(crate) struct LiteTopics {
    listed: Mutex<Option<Listed>>,
    charge: Charge,
}

impl LiteTopics {
    pub(crate) fn new(charge: Charge) -> Self {
        LiteTopics { listed: Mutex::default(), charge }
    }

    fn edit(&self, edit: impl FnOnce(&mut Option<Listed>)) {
        let mut listed = lock(&self.listed);
        edit(&mut listed);
        self.charge.clear();
        self.charge.add(listed.as_ref().map_or(0, |listed| listed.names.len() + listed.evicted.len()) * BYTES_EACH);
    }

    /// Call before `change` is sent to the brokers. Marks the names in a full list that the client has lost.
    pub(crate) fn begin_change(&self, change: &mut SubscriptionChange) {
        self.edit(|listed| {
            listed.take_if(|listed| change.action == Some(Action::CompleteRemove) || !listed.is_of(change));
            if change.action == Some(Action::CompleteRemove) {
                return;
            }
            let new = || Listed { group: change.group.clone(), topic: change.topic.clone(), ..Listed::default() };
            let listed = listed.get_or_insert_with(new);
            listed.begin(change);
            if change.action == Some(Action::CompleteAdd) {
                change.evicted_set = listed.evicted.iter().cloned().collect();
            }
        });
    }

    /// Call once all brokers have accepted `change`.
    pub(crate) fn end_change(&self, change: SubscriptionChange) {
        self.edit(|listed| {
            let adds = matches!(change.action, Some(Action::PartialAdd | Action::CompleteAdd));
            if adds && let Some(listed) = listed.as_mut().filter(|listed| listed.is_of(&change)) {
                listed.names.extend(change.lite_topic_set);
            }
        });
    }

    pub(crate) fn record_eviction(&self, name: &str) {
        self.edit(|listed| listed.iter_mut().for_each(|listed| _ = listed.evicted.insert(name.to_owned())));
    }

    pub(crate) fn are_known(&self) -> bool {
        lock(&self.listed).is_some()
    }

    /// The change that restores the list on a broker. It removes nothing, because the client may have subscribed to
    /// more through another gateway.
    pub(crate) fn restoration(&self) -> Option<SubscriptionChange> {
        let Listed { group, topic, names, evicted } = self.save()?;
        Some(SubscriptionChange {
            action: Some(Action::CompleteAdd),
            group,
            topic,
            lite_topic_set: names.difference(&evicted).cloned().collect(),
            keeps_unlisted: true,
            ..SubscriptionChange::default()
        })
    }

    pub(crate) fn save(&self) -> Option<Listed> {
        lock(&self.listed).clone()
    }

    pub(crate) fn restore(&self, saved: Listed) {
        self.edit(|listed| *listed = Some(saved));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_lasts_until_the_client_subscribes_again_or_drops_the_name() {
        let set = |names: &str| BTreeSet::from_iter(names.split_whitespace().map(String::from));
        for (action, named, names, evicted) in [
            (Action::CompleteAdd, "x y z", "x y", "x"),
            (Action::CompleteAdd, "y", "y", ""),
            (Action::PartialAdd, "x", "x y", ""),
            (Action::PartialAdd, "z", "x y", "x"),
            (Action::PartialRemove, "x", "y", ""),
            (Action::PartialRemove, "y", "x", "x"),
        ] {
            let mut listed = Listed { names: set("x y"), evicted: set("x"), ..Listed::default() };
            let lite_topic_set = set(named).into_iter().collect();
            listed.begin(&SubscriptionChange { action: Some(action), lite_topic_set, ..Default::default() });
            assert_eq!((listed.names, listed.evicted), (set(names), set(evicted)), "{action:?} {named}");
        }
    }
}
