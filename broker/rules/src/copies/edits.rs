//! The changes to the properties of a message that is stored again. The service that copies the message builds them,
//! and the broker's `NewCopy` applies them.
//!
//! A producer may have filled the properties to their limit, and the copy must still be stored. So properties are
//! dropped until the rest fits: first the [`INFORMATIONAL`] ones, then those that the service has marked as optional.
use smallvec::SmallVec;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::PROPERTIES_BYTES_MAX;

/// Properties that are valid for one record only, so that every copy loses them.
const OF_ONE_RECORD: [&str; 2] = [prop::CRC32, prop::INNER_MULTI_QUEUE_OFFSET];
/// Properties that the broker adds for information only. They are the first to give way.
const INFORMATIONAL: &[&str] = &[
    prop::TIMER_DEQUEUE_MS,
    prop::TIMER_ENQUEUE_MS,
    prop::TRANSACTION_ID,
    prop::CLUSTER,
    prop::TRACE_ON,
    prop::MSG_REGION,
];

pub struct Edits {
    removed: SmallVec<&'static str, 12>,
    /// The new properties, encoded.
    added: String,
    /// The properties that the copy can do without, the most useful first.
    optional: SmallVec<&'static str, 6>,
}

impl Edits {
    pub fn removing(names: &[&'static str]) -> Self {
        let removed = OF_ONE_RECORD.iter().chain(names).copied().collect();
        Edits { removed, added: String::new(), optional: SmallVec::new() }
    }

    pub fn remove(&mut self, names: &[&'static str]) {
        self.removed.extend(names);
    }

    /// Replaces a property of the source. Call at most once for a name.
    pub fn set(&mut self, name: &'static str, value: &str) {
        self.removed.push(name);
        message::push_property(&mut self.added, name, value);
    }

    pub fn set_if_it_fits(&mut self, name: &'static str, value: &str) {
        self.set(name, value);
        self.keep_if_they_fit(&[name]);
    }

    /// Makes properties optional. Those that are named later give way first.
    pub fn keep_if_they_fit(&mut self, names: &[&'static str]) {
        self.optional.extend(names);
    }

    pub fn apply(&self, properties: &str) -> String {
        self.apply_within(properties, PROPERTIES_BYTES_MAX, 0)
    }

    /// Returns the edited properties. They exceed `room` bytes only if nothing optional is left. Informational
    /// ones also give way to leave `spare` bytes of that room for checksums.
    pub fn apply_within(&self, properties: &str, room: usize, spare: usize) -> String {
        let mut text = message::without(properties, &self.removed) + &self.added;
        for name in INFORMATIONAL {
            if text.len() + spare <= room {
                return text;
            }
            text = message::without(&text, &[name]);
        }
        for name in self.optional.iter().rev() {
            if text.len() <= room {
                return text;
            }
            text = message::without(&text, &[name]);
        }
        // The last separator is optional too, and the source may lack it.
        if text.len() == room + 1 {
            text.pop();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_give_way_from_the_least_useful_and_the_producers_stay() {
        let source = "own=1,CLUSTER=c,__CRC32#=7,gone=1,needed=old".replace('=', "\u{1}").replace(',', "\u{2}");
        let mut edits = Edits::removing(&["gone"]);
        edits.set("needed", "new");
        edits.set_if_it_fits("a", "1");
        edits.set_if_it_fits("b", "2");
        for (room, want) in [
            (35, "own=1,CLUSTER=c,needed=new,a=1,b=2,"),
            (34, "own=1,needed=new,a=1,b=2,"),
            (24, "own=1,needed=new,a=1,"),
            (20, "own=1,needed=new,"),
            (16, "own=1,needed=new"),
            (0, "own=1,needed=new,"),
        ] {
            assert_eq!(edits.apply_within(&source, room, 0).replace('\u{1}', "=").replace('\u{2}', ","), want);
        }
    }
}
