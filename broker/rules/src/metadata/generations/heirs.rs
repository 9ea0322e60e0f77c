//! The *heirs* of each deleted topic: the groups that consumed it. They consume a recreated topic from the beginning.
//! This is one field of the table of generations, whose methods call them former consumers.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_base::shared_map::NameMap;

type Groups = Arc<BTreeSet<Arc<str>>>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "NameMap<Groups>", into = "NameMap<Groups>")]
pub(super) struct Heirs {
    by_topic: NameMap<Groups>,
    /// The same pairs by group, so that a group's deletion does not search all topics.
    by_group: NameMap<NameMap<()>>,
}

impl Heirs {
    pub(crate) fn by_topic(&self) -> &NameMap<Groups> {
        &self.by_topic
    }

    pub(crate) fn topics_of<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        self.by_group.get(group).into_iter().flat_map(NameMap::keys)
    }

    /// Replaces the groups of a topic. `None` removes its row.
    pub(crate) fn set(&mut self, topic: &Arc<str>, groups: Option<Groups>) {
        let before = self.by_topic.get(topic).cloned().unwrap_or_default();
        let after = groups.clone().unwrap_or_default();
        for group in before.symmetric_difference(&after) {
            let mut topics = self.by_group.get(group).cloned().unwrap_or_default();
            topics.set(topic, after.contains(group).then_some(()));
            self.by_group.set(group, (!topics.is_empty()).then_some(topics));
        }
        self.by_topic.set(topic, groups);
    }
}

impl From<NameMap<Groups>> for Heirs {
    fn from(by_topic: NameMap<Groups>) -> Self {
        let mut heirs = Heirs::default();
        for (topic, groups) in by_topic.iter() {
            heirs.set(topic, Some(groups.clone()));
        }
        heirs
    }
}

impl From<Heirs> for NameMap<Groups> {
    fn from(heirs: Heirs) -> Self {
        heirs.by_topic
    }
}
