//! Finds all messages with one producer's id. A query of the key index returns only the newest, so a scan adds the rest.
use super::filter::Filter;
use super::messages::{ALWAYS, COPIES_MAX, Index, Matches, Message, Span, sort_without_repeats};
use super::scan::{Budget, Order, Scan};
use super::{Broker, Cluster, Outcome};

/// The most messages that are read in search of further copies, where the key index does not help.
const COPIES_SCAN_MAX: u64 = 100_000;

impl Cluster {
    /// Returns all messages with this producer's id, oldest first, or warns that some may be missing.
    pub fn find_copies(&self, brokers: &[(Broker, i32)], topic: &str, id: &str, span: Span) -> Outcome<Vec<Message>> {
        let Matches { oldest_first: mut found, may_be_cut } =
            self.query_index(brokers, topic, (Index::Id, id), span, COPIES_MAX)?;
        if !may_be_cut {
            return Ok(found);
        }
        let is_asked = |copy: &Message| brokers.iter().any(|(broker, _)| broker.name == copy.broker);
        match self.scan_for_copies(topic, id, span) {
            Ok(copies) => found.extend(copies.into_iter().filter(is_asked)),
            Err(failure) => self.warn(format!("older copies may be left out: {}", failure.text)),
        }
        sort_without_repeats(&mut found);
        Ok(found)
    }

    fn scan_for_copies(&self, topic: &str, id: &str, (from_ms, to_ms): Span) -> Outcome<Vec<Message>> {
        let filter = Filter {
            from_ms: Some(from_ms).filter(|ms| *ms != ALWAYS.0),
            to_ms: Some(to_ms).filter(|ms| *ms != ALWAYS.1),
            keys: Some(vec![id.to_owned()]),
            ..Filter::default()
        };
        let mut scan = Scan::open(self, topic, &filter, Order::NewestFirst, None)?;
        scan.use_index(&filter)?;
        let budget = Budget { matches: usize::MAX, scanned: COPIES_SCAN_MAX, deadline: None };
        let copies = scan.page(&budget, &|message| message.id() == id && filter.matches(message))?;
        if scan.cursor().is_some() {
            let left = scan.left();
            self.warn(format!("{left} older messages were not searched for copies; uringmq admin find -k reads all"));
        }
        Ok(copies)
    }
}
