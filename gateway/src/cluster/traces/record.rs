//! One event of a message's trace, in the text format of Apache's `TraceDataEncoder`. The byte 1 separates the fields
//! of a record, and the byte 2 ends it. `tools/admin/src/cluster/traces.rs` reads the format.
use crate::api::{MessageType, TransactionResolution};
use std::fmt::{Display, Write};
use std::net::IpAddr;
use uringmq_proto::message::{NAME_END, VALUE_END};

const ID_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 256;
/// No record is longer. None has more than seven texts besides the id.
pub(super) const RECORD_BYTES_MAX: usize = 8 * TEXT_BYTES_MAX;
/// What Apache's clients write for a missing text. Its decoder fails on a record whose last field is empty.
const MISSING: &str = "null";

// The ordinals of Apache's `MessageType`. A FIFO message counts as normal, because readers of 4.9 know no other type.
const NORMAL: u8 = 0;
const HALF: u8 = 1;
const COMMITTED: u8 = 2;
const DELAYED: u8 = 3;
// The ordinals of Apache's `ConsumeReturnType`.
const CONSUMED: u8 = 0;
const FAILED: u8 = 4;

/// How a delivery has ended.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Ending {
    Success,
    Failure,
    DeadLetter,
}

pub(crate) struct Record<'a> {
    pub time_ms: i64,
    pub topic: &'a str,
    /// The consumer group, or for a producer its topic.
    pub group: &'a str,
    pub id: &'a str,
    pub event: Event<'a>,
}

/// A delivery's `pop_ms` fills the field `requestId`, by which readers pair it with its end.
pub(crate) enum Event<'a> {
    Sent(Sent<'a>),
    Delivered { pop_ms: i64, failures: i32, keys: &'a str, client: IpAddr },
    Settled { pop_ms: i64, ending: Ending },
    TransactionEnded { broker: &'a str, resolution: TransactionResolution, is_from_check: bool },
    Recalled { is_success: bool },
}

pub(crate) struct Sent<'a> {
    pub kind: MessageType,
    pub tag: &'a str,
    pub keys: &'a str,
    pub body_bytes: usize,
    pub took_ms: i64,
    /// The broker's address and its offset id of the message, if it was stored.
    pub stored: Option<(&'a str, &'a str)>,
    pub client: IpAddr,
}

/// Appends a message id as it stands in records, and in the keys of a trace message, which spaces separate.
pub(super) fn push_id(out: &mut String, id: &str) {
    push_cleaned(out, id, ID_BYTES_MAX, b' ');
}

/// Appends at most `bytes_max` of `text`, with `?` for each character up to `last_forbidden`.
fn push_cleaned(out: &mut String, text: &str, bytes_max: usize, last_forbidden: u8) {
    let text = &text[..text.floor_char_boundary(bytes_max)];
    match text.bytes().min() {
        None => out.push_str(MISSING),
        Some(lowest) if lowest > last_forbidden => out.push_str(text),
        Some(_) => out.extend(text.chars().map(|found| if found <= char::from(last_forbidden) { '?' } else { found })),
    }
}

/// Appends the fields of a record.
struct Fields<'a>(&'a mut String);

impl<'a> Fields<'a> {
    fn begin(out: &'a mut String, kind: &str) -> Self {
        out.push_str(kind);
        Fields(out)
    }

    fn text(self, text: &str) -> Self {
        self.0.push(NAME_END);
        push_cleaned(self.0, text, TEXT_BYTES_MAX, b' ' - 1);
        self
    }

    fn id(self, id: &str) -> Self {
        self.0.push(NAME_END);
        push_id(self.0, id);
        self
    }

    /// For a value that no user has written.
    fn value(self, value: impl Display) -> Self {
        self.0.push(NAME_END);
        write!(self.0, "{value}").expect("a string takes any text");
        self
    }
}

/// Apache's readers parse a duration as a 32-bit integer. One between two clocks can be negative.
fn duration(ms: i64) -> i64 {
    ms.clamp(0, i32::MAX.into())
}

impl Record<'_> {
    pub(super) fn write(&self, region: &str, out: &mut String) {
        let Record { time_ms, topic, group, id, .. } = *self;
        let head = |out, kind| Fields::begin(out, kind).value(time_ms).text(region).text(group);
        let fields = match self.event {
            Event::Sent(Sent { kind, tag, keys, body_bytes, took_ms, stored, client }) => {
                let (address, offset_id) = stored.unwrap_or_default();
                let kind = match kind {
                    MessageType::Transaction => HALF,
                    MessageType::Delay => DELAYED,
                    _ => NORMAL,
                };
                let message = head(out, "Pub").text(topic).id(id).text(tag).text(keys).text(address).value(body_bytes);
                message.value(duration(took_ms)).value(kind).text(offset_id).value(stored.is_some()).value(client)
            }
            Event::Delivered { pop_ms, failures, keys, client } => {
                head(out, "SubBefore").value(pop_ms).id(id).value(failures).text(keys).value(client)
            }
            Event::Settled { pop_ms, ending } => {
                let is_success = ending == Ending::Success;
                let took_ms = duration(time_ms.saturating_sub(pop_ms));
                let fields = Fields::begin(out, "SubAfter").value(pop_ms).id(id).value(took_ms).value(is_success);
                let code = if is_success { CONSUMED } else { FAILED };
                let fields = fields.text(MISSING).value(code).value(time_ms).text(group);
                // Apache's format has no dead letters. Its readers ignore this further field, and show a failure.
                if ending == Ending::DeadLetter { fields.text("dead letter") } else { fields }
            }
            Event::TransactionEnded { broker, resolution, is_from_check } => {
                let state = match resolution {
                    TransactionResolution::Commit => "COMMIT_MESSAGE",
                    TransactionResolution::Rollback => "ROLLBACK_MESSAGE",
                    TransactionResolution::Unspecified => "UNKNOW",
                };
                let message = head(out, "EndTransaction").text(topic).id(id).text(MISSING).text(MISSING).text(broker);
                message.value(COMMITTED).id(id).text(state).value(is_from_check)
            }
            Event::Recalled { is_success } => head(out, "Recall").text(topic).id(id).value(is_success),
        };
        fields.0.push(VALUE_END);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    fn shown(id: &str, event: Event<'_>) -> String {
        let mut out = String::new();
        Record { time_ms: 500, topic: "t", group: "g", id, event }.write("r", &mut out);
        out.replace(NAME_END, "|").replace(VALUE_END, ";")
    }

    fn sent<'a>(kind: MessageType, text: &'a str, stored: Option<(&'a str, &'a str)>) -> Event<'a> {
        Event::Sent(Sent { kind, tag: text, keys: text, body_bytes: 9, took_ms: 3, stored, client: CLIENT })
    }

    #[test]
    fn each_event_has_the_fields_of_apaches_record() {
        let stored = Some(("b:1", "7F"));
        let settled = |pop_ms, ending| Event::Settled { pop_ms, ending };
        let resolution = TransactionResolution::Rollback;
        for (event, wanted) in [
            (sent(MessageType::Fifo, "x", stored), "Pub|500|r|g|t|ID|x|x|b:1|9|3|0|7F|true|10.0.0.7;"),
            (sent(MessageType::Transaction, "", stored), "Pub|500|r|g|t|ID|null|null|b:1|9|3|1|7F|true|10.0.0.7;"),
            (sent(MessageType::Delay, "x", None), "Pub|500|r|g|t|ID|x|x|null|9|3|3|null|false|10.0.0.7;"),
            (
                Event::Delivered { pop_ms: 400, failures: 2, keys: "a b", client: CLIENT },
                "SubBefore|500|r|g|400|ID|2|a b|10.0.0.7;",
            ),
            (settled(400, Ending::Success), "SubAfter|400|ID|100|true|null|0|500|g;"),
            (settled(600, Ending::Failure), "SubAfter|600|ID|0|false|null|4|500|g;"),
            (settled(-1 << 40, Ending::Failure), "SubAfter|-1099511627776|ID|2147483647|false|null|4|500|g;"),
            (settled(400, Ending::DeadLetter), "SubAfter|400|ID|100|false|null|4|500|g|dead letter;"),
            (
                Event::TransactionEnded { broker: "b", resolution, is_from_check: true },
                "EndTransaction|500|r|g|t|ID|null|null|b|2|ID|ROLLBACK_MESSAGE|true;",
            ),
            (Event::Recalled { is_success: true }, "Recall|500|r|g|t|ID|true;"),
        ] {
            assert_eq!(shown("ID", event), wanted);
        }
    }

    #[test]
    fn a_users_text_stays_in_its_field() {
        let text = "ä \u{1}b\u{2}Pub\n";
        assert_eq!(shown(text, sent(MessageType::Normal, text, None)).split('|').nth(5), Some("ä??b?Pub?"));
        assert_eq!(shown("ID", sent(MessageType::Normal, text, None)).split('|').nth(6), Some("ä ?b?Pub?"));
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let long = "中".repeat(6000);
        let mut out = String::new();
        let event = sent(MessageType::Normal, &long, Some((&long, &long)));
        Record { time_ms: i64::MAX, topic: &long, group: &long, id: &long, event }.write(&long, &mut out);
        assert!(out.len() <= RECORD_BYTES_MAX, "{}", out.len());
        assert_eq!(out.split(NAME_END).count(), 15);
    }
}
