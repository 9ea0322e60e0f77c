//! Applies changes of the topics and groups to a shard's copy of them, and to what depends on it.
use crate::metadata::snapshot::{Group, TopicChange};
use crate::shard::Shard;
use std::rc::Rc;
use std::sync::Arc;

/// What the queues have to follow.
#[derive(Clone, Copy, Default)]
pub(crate) struct Aftermath {
    deleted: bool,
    /// A topic has the other kind of queues now.
    reformed: bool,
}

impl Shard {
    /// From now on requests on this shard see the changes. [`Shard::follow_topics`] is the second step.
    pub(crate) fn change_topics(&self, changes: &[TopicChange]) -> Aftermath {
        let (mut topics, mut aftermath) = (self.topics.borrow_mut(), Aftermath::default());
        let topics = Arc::make_mut(&mut topics);
        for change in changes {
            match (topics.change(change), &change.topic) {
                (_, None) => aftermath.deleted = true,
                (Some(old), Some(new)) => aftermath.reformed |= old.form() != new.form(),
                (None, Some(_)) => {}
            }
        }
        aftermath
    }

    pub(crate) fn follow_topics(self: &Rc<Self>, changes: &[TopicChange], aftermath: Aftermath) {
        let topics = self.topics.borrow().clone();
        let gone = if aftermath.deleted { self.queues.drop_deleted(&topics) } else { Vec::new() };
        if aftermath.deleted {
            self.offsets.drop_deleted(&topics);
        }
        if aftermath.reformed && self.follows() {
            let holding = self.queues.all_holding();
            if self.queues.drop_changed(&topics) {
                self.dispatch_again();
            }
            let is_dropped = |queue: &&Rc<_>| self.queues.has_replaced(queue);
            holding.iter().filter(is_dropped).for_each(|queue| self.release_held(queue));
        }
        // A topic made anew starts at 0, and this tells whoever waits for the old one (known fault F05).
        gone.iter().for_each(|queue| self.release_held(queue));
        for change in changes {
            if let Some(topic) = change.topic.as_ref().filter(|_| change.visible) {
                self.offsets.drop_unknown(&topic.name);
            }
            self.events.topic_changed(self, change.id, change.topic.as_deref());
        }
    }

    /// A name without a group is deleted.
    pub(crate) fn change_groups(&self, changes: &[(Arc<str>, Option<Arc<Group>>)]) {
        let mut groups = self.groups.borrow_mut();
        let by_name = &mut Arc::make_mut(&mut groups).by_name;
        for (name, group) in changes {
            match group {
                Some(group) => by_name.insert(name.clone(), group.clone()),
                None => by_name.remove(name),
            };
        }
    }
}
