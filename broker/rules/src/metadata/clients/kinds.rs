//! Sorts the members of a consumer group into *kinds*, whose subscriptions differ at most in their versions.
//!
//! Most groups have one kind, however many members they have. What `group.rs` derives after each join reads one member
//! of each kind, so a join costs the same in a group of any size.
use crate::metadata::subscriptions::Subscriptions;
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_proto::types::ConnId;

#[derive(Debug, PartialEq, Eq, Hash)]
struct Kind {
    terms: Arc<str>,
    /// The terms leave out retry topics, so this tells apart the members that name those.
    topic_count: usize,
    is_broadcasting: bool,
    is_from_gateway: bool,
}

impl Kind {
    fn of(subscriptions: &Subscriptions) -> Self {
        Kind {
            terms: subscriptions.terms.text.clone(),
            topic_count: subscriptions.topics.len(),
            is_broadcasting: subscriptions.is_broadcasting,
            is_from_gateway: subscriptions.are_from_gateway(),
        }
    }
}

/// The members of each kind that has any.
#[derive(Debug, Default)]
pub(super) struct Kinds(HashMap<Kind, BTreeSet<ConnId>>);

impl Kinds {
    pub(super) fn add(&mut self, conn: ConnId, subscriptions: &Subscriptions) {
        self.0.entry(Kind::of(subscriptions)).or_default().insert(conn);
    }

    pub(super) fn remove(&mut self, conn: ConnId, subscriptions: &Subscriptions) {
        let kind = Kind::of(subscriptions);
        let members = self.0.get_mut(&kind).expect("the member was added with these subscriptions");
        members.remove(&conn);
        if members.is_empty() {
            self.0.remove(&kind);
        }
    }

    /// The first member of each kind.
    pub(super) fn firsts(&self) -> BTreeSet<ConnId> {
        self.0.values().filter_map(BTreeSet::first).copied().collect()
    }
}
