//! The format of an op message, which lists the half queue offsets of ended transactions.
use uringmq_proto::message::{self, prop};

/// The tag of every op message.
const OP_TAG: &str = "d";

/// Parses an op message's body, a comma-separated list of half queue offsets. Invalid items are ignored.
pub fn parse_op_body(body: &[u8]) -> Vec<u64> {
    let text = std::str::from_utf8(body).unwrap_or_default();
    text.split(',').filter_map(|number| number.trim().parse().ok()).collect()
}

pub fn op_body(offsets: &[u64]) -> String {
    offsets.iter().fold(String::new(), |text, offset| text + &offset.to_string() + ",")
}

pub fn op_properties() -> String {
    let mut properties = String::new();
    message::push_property(&mut properties, prop::TAGS, OP_TAG);
    properties
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn op_messages_are_read_as_they_are_written() {
        assert_eq!(op_body(&[0, 7, 12]), "0,7,12,");
        assert_eq!(parse_op_body(b"0,7,12,"), [0, 7, 12]);
        assert_eq!(parse_op_body(b"7, 8,,x,-1,9"), [7, 8, 9]);
        assert!(parse_op_body(b"\xff").is_empty());
    }
}
