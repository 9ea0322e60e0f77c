//! Selects messages by their contents, on the client.
use super::Outcome;
use super::messages::{Message, id_spellings};
use encoding_rs::Encoding;
use uringmq_config::typed;
use uringmq_filter::Expression;
use uringmq_proto::message::{parse_offset_id, prop};
use uringmq_proto::names;

#[derive(Default)]
pub struct Filter {
    /// With `to_ms`, the inclusive range of store times, in ms since the epoch.
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
    /// A text that the body contains; see [`contains`].
    pub body: Option<String>,
    /// The character set of bodies; `None` for UTF-8.
    pub charset: Option<&'static Encoding>,
    pub sql: Option<Expression>,
    /// A tag expression, such as `A || B`.
    pub tags: Option<String>,
    /// One of these is a key of the message, or its message id.
    pub keys: Option<Vec<String>>,
    /// The original topic of a dead letter.
    pub first_topic: Option<String>,
}

const JSON_PUNCTUATION: &[u8] = b"{}[],:";

pub const CHARSETS: &str = "a character set such as UTF-8, GBK, GB18030 or Big5";

pub fn charset(name: &str) -> Option<&'static Encoding> {
    Encoding::for_label_no_replacement(name.as_bytes())
}

pub fn check_range(from_ms: Option<i64>, to_ms: Option<i64>) -> Outcome<()> {
    if from_ms.zip(to_ms).is_some_and(|(from_ms, to_ms)| from_ms > to_ms) {
        return Err("from is later than to, so nothing can match; a duration counts back from now".into());
    }
    Ok(())
}

pub fn sql(text: &str) -> Outcome<Expression> {
    Ok(Expression::parse(text).map_err(|error| format!("the SQL92 expression is invalid: {error}"))?)
}

/// Turns typed tags into a tag expression. Lists such as `A,B` and `A|B` work like `A || B`. A tag may itself contain
/// a separator, so such a text also matches as a whole.
pub fn tags(text: &str) -> Outcome<String> {
    let mut all = Vec::new();
    for whole in text.split("||").map(str::trim).filter(|whole| !whole.is_empty()) {
        for tag in [whole].into_iter().chain(whole.split('|').flat_map(typed::items)) {
            if !all.contains(&tag) {
                all.push(tag);
            }
        }
    }
    if all.is_empty() {
        return Err("the list of tags is empty, so nothing can match; * matches all".into());
    }
    Ok(if all.contains(&"*") { "*".to_owned() } else { all.join("||") })
}

/// Splits typed keys at commas and spaces. A key may itself contain a comma, and an id a space, so such a text also
/// counts as a whole.
pub fn keys(text: &str) -> Vec<&str> {
    let mut all = vec![text];
    for key in text.split_whitespace().chain(typed::items(text).flat_map(str::split_whitespace)) {
        if !all.contains(&key) {
            all.push(key);
        }
    }
    all
}

/// As [`keys`], with the [`id_spellings`] of each.
pub fn owned_keys(text: &str) -> Vec<String> {
    keys(text).into_iter().flat_map(id_spellings).collect()
}

pub(super) fn has_tag(message: &Message, tags: &str) -> bool {
    tags.split("||").map(str::trim).any(|tag| tag == "*" || Some(tag) == message.property(prop::TAGS))
}

/// A body is shown with other white space than it has: collapsed in a table, and indented as JSON. So a text with
/// white space between its words also matches where only that differs.
fn contains(body: &[u8], text: &str) -> bool {
    let has = |body: &[u8], part: &[u8]| memchr::memmem::find(body, part).is_some();
    let text = text.as_bytes();
    if has(body, text) {
        return true;
    }
    let mut words = text.split(|byte| byte.is_ascii_whitespace() || JSON_PUNCTUATION.contains(byte));
    // The test of the words only spares most bodies the copy.
    text.trim_ascii().iter().any(u8::is_ascii_whitespace)
        && words.all(|word| has(body, word))
        && has(&squeezed(body), &squeezed(text))
}

/// Turns each run of white space into one space, or into none beside JSON's punctuation.
fn squeezed(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 1);
    for run in text.chunk_by(|a, b| a.is_ascii_whitespace() == b.is_ascii_whitespace()) {
        if !run[0].is_ascii_whitespace() {
            out.pop_if(|last| *last == b' ' && JSON_PUNCTUATION.contains(&run[0]));
            out.extend(run);
        } else if out.last().is_none_or(|last| !JSON_PUNCTUATION.contains(last)) {
            out.push(b' ');
        }
    }
    out
}

impl Message {
    pub(super) fn has_key(&self, key: &str) -> bool {
        self.id() == key
            || parse_offset_id(key) == Some((self.store_host, self.position))
            || self.property(prop::KEYS).is_some_and(|keys| keys.split(' ').any(|word| word == key))
    }

    /// Returns the original topic of a dead letter. The Apache broker records the POP retry topic of the last attempt
    /// instead, which is mapped back here.
    pub fn first_topic(&self) -> Option<&str> {
        let topic = self.property(prop::RETRY_TOPIC)?;
        let group = self.topic.strip_prefix(names::DLQ_PREFIX)?;
        Some(names::retried_topic(group, topic).unwrap_or(topic))
    }
}

impl Filter {
    /// A cursor replaces the start time. A relative time would move on with each page, and skip messages.
    pub fn resumed_at(self, cursor: Option<&str>) -> Self {
        if cursor.is_some() { Filter { from_ms: None, ..self } } else { self }
    }

    pub fn matches(&self, message: &Message) -> bool {
        let is_in_body = |text: &str| match self.charset {
            Some(charset) => contains(charset.decode_without_bom_handling(&message.body()).0.as_bytes(), text),
            None => contains(&message.body(), text),
        };
        (self.from_ms.unwrap_or(i64::MIN)..=self.to_ms.unwrap_or(i64::MAX)).contains(&message.stored_ms)
            && self.tags.as_deref().is_none_or(|tags| has_tag(message, tags))
            && self.keys.as_ref().is_none_or(|keys| keys.iter().any(|key| message.has_key(key)))
            && self.first_topic.as_deref().is_none_or(|topic| message.first_topic() == Some(topic))
            && self.sql.as_ref().is_none_or(|sql| sql.matches(|name| message.property(name)))
            && self.body.as_deref().is_none_or(is_in_body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_keys_means_each_and_the_whole() {
        assert_eq!(keys("a"), ["a"]);
        assert_eq!(keys("a,b"), ["a,b", "a", "b"]);
        assert_eq!(keys("a,b c"), ["a,b c", "a,b", "c", "a", "b"]);
    }

    #[test]
    fn a_body_contains_a_text_whatever_white_space_it_was_shown_with() {
        for (body, text, is_found) in [
            (r#"{"id":7,"to":["a b"]}"#, r#""id": 7,   "to": [     "a b""#, true),
            (r#"{ "id" : 7 }"#, r#""id": 7"#, true),
            ("paid\n\tin  full", "paid in full", true),
            (r#"{"id":8}"#, r#""id": 7"#, false),
            ("paidin full", "paid in", false),
            ("in paid", "paid in", false),
            ("order 70", "order 7 ", false),
            ("a, b", "a,b", false),
        ] {
            assert_eq!(contains(body.as_bytes(), text), is_found, "{text} in {body}");
        }
    }

    #[test]
    fn only_an_id_is_also_looked_for_in_its_other_case() {
        let id = "7f000001".repeat(4);
        assert_eq!(owned_keys(&id), [id.clone(), id.to_uppercase()]);
        assert_eq!(owned_keys("cafe"), ["cafe"]);
    }

    #[test]
    fn every_way_to_list_tags_means_any_of_them() {
        let expression = |text| tags(text).ok();
        assert_eq!(expression("a || b c").unwrap(), "a||b c");
        assert_eq!(expression("a, b").unwrap(), "a, b||a||b");
        assert_eq!(expression("a|b，c").unwrap(), "a|b，c||a||b||c");
        assert_eq!(expression("a || *").unwrap(), "*");
        assert_eq!([expression(""), expression(" || ")], [None, None]);
    }
}
