//! The handle with which a producer recalls a timer message. It is the padded, URL-safe base64 encoding of
//! `v1 <topic> <broker> <time> <UNIQ_KEY>`, with single spaces between the fields.
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

const VERSION: &str = "v1";
/// Writes padding. Reads with or without it, and ignores unused bits of the last digit, as Java does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The decoded fields of a recall handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recall {
    pub topic: String,
    pub broker_name: String,
    /// The message's scheduled time in the timer wheel plus 1, in milliseconds, as text.
    pub time: String,
    pub uniq_key: String,
}

pub fn handle(topic: &str, broker_name: &str, time_ms: i64, uniq_key: &str) -> String {
    BASE64.encode(format!("{VERSION} {topic} {broker_name} {time_ms} {uniq_key}"))
}

/// Decodes a recall handle. Returns `None` if it is malformed or its version is not `v1`.
pub fn parse(handle: &str) -> Option<Recall> {
    let text = String::from_utf8(decode(handle)?).ok()?;
    let mut parts = text.split(' ').map(str::to_owned);
    if parts.next()? != VERSION {
        return None;
    }
    let recall =
        Recall { topic: parts.next()?, broker_name: parts.next()?, time: parts.next()?, uniq_key: parts.next()? };
    parts.next().is_none().then_some(recall)
}

/// Decodes URL-safe base64, with or without padding. Returns `None` for invalid or empty input.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok().filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected handle comes from the Apache broker 5.5.0.
    #[test]
    fn handles_match_apache() {
        let golden = "djEgVCBicm9rZXItYSAxNzk2MDQ0MjQyMDAxIEZEMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAyMUQ1NjFEQkQxNkE2OTgyQzUw\
                      NDYwMDAx";
        let key = "FD0000000000000000000000000000021D561DBD16A6982C50460001";
        assert_eq!(handle("T", "broker-a", 1_796_044_242_001, key), golden);
        let parsed = parse(golden).unwrap();
        assert_eq!((parsed.topic.as_str(), parsed.broker_name.as_str()), ("T", "broker-a"));
        assert_eq!((parsed.time.as_str(), parsed.uniq_key.as_str()), ("1796044242001", key));
    }

    #[test]
    fn handles_of_each_length_round_trip_and_invalid_ones_are_rejected() {
        for bytes in 0..7 {
            let handle = handle("T", "b", 1, &"k".repeat(bytes));
            assert_eq!(handle.len() % 4, 0);
            assert_eq!(parse(&handle).map(|recall| recall.uniq_key.len()), Some(bytes));
        }
        for odd in ["", "=", "====", "x", "djE", "dj Eg", "djEgVCBi+/", "/w==", &handle("T T", "b", 1, "k"), "\u{e9}"] {
            assert_eq!(parse(odd), None, "{odd}");
        }
        assert_eq!(parse("djIgVCBiIDEgaw=="), None, "v2");
    }
}
