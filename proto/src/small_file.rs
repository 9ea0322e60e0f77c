//! What protects a small file: the envelopes that add a checksum to its JSON, and the choice between two copies.
//!
//! The store's table of files says which envelope and copies a file has. The rules are here because the file of users
//! needs them too, and its crate does not depend on the store.
use crate::record::body_crc;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::io;

/// Where a JSON file has its checksum. Releases have stored each of these; a new file takes one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Envelope {
    /// A line of JSON, and a line with its checksum.
    LastLine,
    /// `{"crc":1,"content":...}`.
    Wrapper,
    /// `{"checksum":"00000001",...}`, which covers the bytes after that field.
    FirstField,
    /// `{...,"crc":1}`. The field is optional, so a file that a release has stored without a checksum can gain one.
    LastField,
}

impl Envelope {
    /// Returns the contents of a file that holds `value`.
    ///
    /// # Errors
    /// Fails if `value` has no JSON form, or if the envelope adds a field and `value` has no fields.
    pub fn seal(self, value: &impl Serialize) -> io::Result<Vec<u8>> {
        let json = serde_json::to_string(value)?;
        let text = match self {
            Envelope::LastLine => with_last_line(&json),
            Envelope::Wrapper => format!(r#"{{"crc":{},"content":{json}}}"#, body_crc(json.as_bytes())),
            Envelope::FirstField | Envelope::LastField if !json.starts_with("{\"") => {
                return Err(io::Error::other("the value has no fields"));
            }
            // The new field brings the opening brace, so the value's own is left out.
            Envelope::FirstField => first_field(&json.as_bytes()[1..]) + &json[1..],
            Envelope::LastField => format!(r#"{},"crc":{}}}"#, &json[..json.len() - 1], body_crc(json.as_bytes())),
        };
        Ok(text.into_bytes())
    }

    /// Returns the value in a file.
    ///
    /// # Errors
    /// Fails if the checksum does not match, or the JSON is not a `T`.
    pub fn open<T: DeserializeOwned>(self, file: &[u8]) -> io::Result<T> {
        let json = self.verified_json(file).ok_or_else(|| io::Error::other("checksum mismatch"))?;
        Ok(serde_json::from_str(&json)?)
    }

    pub fn is_intact(self, file: &[u8]) -> bool {
        self.verified_json(file).is_some()
    }

    fn verified_json(self, file: &[u8]) -> Option<String> {
        let text = str::from_utf8(file).ok()?;
        match self {
            Envelope::LastLine => {
                let json = text.lines().next()?;
                (with_last_line(json) == text).then(|| json.to_owned())
            }
            Envelope::Wrapper => {
                let wrapper: Value = serde_json::from_str(text).ok()?;
                let json = wrapper["content"].to_string();
                (wrapper["crc"] == body_crc(json.as_bytes())).then_some(json)
            }
            Envelope::FirstField => {
                let (head, rest) = text.split_at_checked(first_field(b"").len())?;
                (head == first_field(rest.as_bytes())).then(|| format!("{{{rest}"))
            }
            Envelope::LastField => {
                let mut fields: Map<String, Value> = serde_json::from_str(text).ok()?;
                let crc = fields.shift_remove("crc").unwrap_or_default();
                let json = json!(fields).to_string();
                (crc.is_null() || crc == body_crc(json.as_bytes())).then_some(json)
            }
        }
    }
}

fn with_last_line(json: &str) -> String {
    format!("{json}\n{:08x}\n", body_crc(json.as_bytes()))
}

/// The start of a file up to its second field. `rest` is all that follows.
fn first_field(rest: &[u8]) -> String {
    format!(r#"{{"checksum":"{:08x}","#, body_crc(rest))
}

/// The copy of a file that counts.
#[derive(Debug)]
pub struct Chosen<T> {
    pub value: T,
    pub is_second: bool,
    /// The other copy, if it is usable.
    pub other: Option<T>,
}

/// Chooses between the copies of a file; `None` stands for one that is missing or damaged. If both are usable,
/// `prefers_second` gets the main copy and the second, and decides.
pub fn choose<T>(main: Option<T>, second: Option<T>, prefers_second: impl FnOnce(&T, &T) -> bool) -> Option<Chosen<T>> {
    let is_second = match (&main, &second) {
        (Some(main), Some(second)) => prefers_second(main, second),
        (main, _) => main.is_none(),
    };
    let (value, other) = if is_second { (second, main) } else { (main, second) };
    Some(Chosen { value: value?, is_second, other })
}
