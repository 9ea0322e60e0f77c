//! The changes that replace packs and summaries, and that record the progress of erasures and late uploads.
//!
//! An *erasure* uploads packs again without some records. A *late upload* adds the earlier records of a topic that had
//! opted out with a retention of 0; the tier has *omitted* those. The jobs in `write/rewrite/` do the uploads, and
//! commit these changes. `rewrites.rs` holds what is left to do.
use super::rewrites::Place;
use super::state::{Span, State, Topic};
use crate::format::object::ObjectId;
use crate::format::pack::PackRef;
use crate::format::row::{PackSet, QueueId, Row};
use crate::host::Retention;
use hashbrown::{HashMap, HashSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_proto::names;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Rewrite {
    /// A round that begins at this commit log offset has records of these topics, which have these retentions in hours.
    /// Those with 0 become omitted, and the others get an entry in the state.
    Met(u64, Vec<(Arc<str>, u32)>),
    /// Starts the late upload of omitted topics.
    OptedIn(Vec<Arc<str>>),
    /// These topics no longer exist. They were omitted, or have no row, as when a round had only a waiting message that
    /// the broker stored again after its topic's deletion.
    Vanished(Vec<Arc<str>>),
    /// The late upload has reached this commit log offset.
    Filled(u64),
    /// The late upload cannot proceed, so retention stops waiting for it. The next `Filled` ends that.
    Stalled,
    /// These packs have nothing to erase as of the commit with this number.
    Checked(Vec<Place>, u64),
    Replaced(Box<Replacement>),
}

/// The result of a job. One commit exchanges all its objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Replacement {
    /// The summaries of the replaced spans, and the replaced restore packs.
    pub removed: Vec<ObjectId>,
    pub spans: Vec<Span>,
    pub restore_packs: Vec<PackRef>,
    /// The queues that now begin earlier.
    pub firsts: BTreeMap<QueueId, First>,
    /// The rows of the last summary whose end has changed.
    pub ends: Vec<(QueueId, Row)>,
}

/// The first record that a late upload adds to a queue.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct First {
    pub phy: u64,
    pub offset: u64,
    pub hours: u32,
}

impl State {
    /// The change that records what is new about the topics of a round, which begins at the commit log offset `from`.
    pub(crate) fn record_topics(&self, from: u64, retentions: &HashMap<Arc<str>, Retention>) -> Option<Rewrite> {
        let is_omitted = |topic: &str| self.rewrites.omitted.get(topic).is_some_and(|known| *known <= from);
        let topics = Vec::from_iter(retentions.iter().filter_map(|(topic, retention)| match *retention {
            Retention::Hours(0) => (!is_omitted(topic)).then(|| (topic.clone(), 0)),
            Retention::Hours(hours) => (!self.topics.contains_key(topic)).then(|| (topic.clone(), hours)),
            // A compaction topic can opt out too.
            Retention::ForRestore if !names::is_system_topic(topic) => {
                (!self.topics.contains_key(topic)).then(|| (topic.clone(), Topic::COMPACTION_HOURS))
            }
            _ => None,
        }));
        (!topics.is_empty()).then_some(Rewrite::Met(from, topics))
    }

    pub(super) fn apply_rewrite(&mut self, change: &Rewrite) {
        let rewrites = Arc::make_mut(&mut self.rewrites);
        match change {
            Rewrite::Met(from, topics) => {
                for (name, hours) in topics {
                    if *hours == 0 {
                        rewrites.omit(name, *from);
                    } else {
                        // A topic whose messages all still wait has no row, but its opt-out must be noticed too.
                        let topic = Topic { hours: *hours, expired_to: *from, ..Topic::default() };
                        self.topics.entry(name.clone()).or_insert(topic.into());
                    }
                }
            }
            Rewrite::OptedIn(topics) => {
                // A late upload that is unfinished becomes part of the new one.
                let mut from = if rewrites.late.is_empty() { self.log_end } else { rewrites.late.start };
                for topic in topics {
                    if let Some(omitted_from) = rewrites.omitted.remove(topic) {
                        from = from.min(omitted_from);
                    }
                }
                rewrites.late = from..self.log_end;
                rewrites.opted_out.retain(|topic| rewrites.omitted.contains_key(topic));
            }
            Rewrite::Vanished(topics) => {
                for topic in topics {
                    _ = rewrites.omitted.remove(topic);
                    if self.topics.get(topic).is_some_and(|of| of.rows.is_empty()) {
                        self.topics.remove(topic);
                    }
                }
                rewrites.opted_out.retain(|topic| rewrites.omitted.contains_key(topic));
            }
            Rewrite::Filled(to) => {
                rewrites.late.start = *to;
                rewrites.is_late_stalled = false;
            }
            Rewrite::Stalled => rewrites.is_late_stalled = true,
            Rewrite::Checked(places, as_of) => {
                rewrites.unchecked.retain(|place, check| check.commit > *as_of || !places.contains(place));
            }
            Rewrite::Replaced(replacement) => self.replace(replacement),
        }
    }

    /// Makes each queue begin at or before its record in `firsts`.
    pub(crate) fn extend_back(&mut self, firsts: &BTreeMap<QueueId, First>) {
        for (id, first) in firsts {
            let topic = Topic { hours: first.hours, expired_to: first.phy, ..Topic::default() };
            let topic = Arc::make_mut(self.topics.entry(id.topic.clone()).or_insert(topic.into()));
            topic.expired_to = topic.expired_to.min(first.phy);
            let fresh = Row { begins: first.phy, min: 0, end: 0, last_ms: 0, packs: PackSet::default() };
            let row = topic.rows.entry(id.queue).or_insert(fresh);
            row.begins = row.begins.min(first.phy);
            row.min = if row.is_empty() { first.offset } else { row.min.min(first.offset) };
        }
    }

    fn replace(&mut self, replacement: &Replacement) {
        let removed: HashSet<&ObjectId> = replacement.removed.iter().collect();
        let packs = Arc::make_mut(&mut self.restore_packs);
        packs.retain(|pack| !removed.contains(&pack.object.id));
        packs.extend(&replacement.restore_packs);
        packs.sort_by_key(|pack| pack.log_end);
        self.replace_spans(&removed, &replacement.spans);
        self.extend_back(&replacement.firsts);
        for (id, last) in &replacement.ends {
            let row = self.topics.get_mut(&id.topic).and_then(|topic| Arc::make_mut(topic).rows.get_mut(&id.queue));
            // A queue with records in the open span ends there, not in the last summary.
            if let Some(row) = row.filter(|row| row.begins == last.begins && row.packs.is_empty()) {
                row.end = last.end.max(row.min);
                row.last_ms = last.last_ms;
            }
        }
    }

    fn replace_spans(&mut self, removed: &HashSet<&ObjectId>, added: &[Span]) {
        // The parts of a split span inherit its check.
        for span in added {
            let former = self.spans_after(span.log_start()).first();
            if let Some(check) = former.and_then(|of| self.rewrites.unchecked.get(&Place::Span(of.log_end)).copied()) {
                Arc::make_mut(&mut self.rewrites).add_check(Place::Span(span.log_end), check);
            }
        }
        let spans = Arc::make_mut(&mut self.spans);
        spans.retain(|span| !removed.contains(&span.summary.id));
        spans.extend(added);
        spans.sort_by_key(|span| span.log_end);
        // Searches by time need `last_ms` to ascend from span to span.
        let mut last_ms = i64::MIN;
        for span in spans {
            last_ms = last_ms.max(span.last_ms);
            span.last_ms = last_ms;
        }
    }
}
