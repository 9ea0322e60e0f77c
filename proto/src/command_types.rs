//! The values that both header encodings read and write. [`crate::command`] exports them.
use crate::frame::Serialize;
use std::borrow::Cow;
use thiserror::Error;

/// The protocol version that UringMQ sends: `V5_5_0`.
pub const VERSION: i32 = 513;
pub const FLAG_RESPONSE: i32 = 1;
pub const FLAG_ONEWAY: i32 = 2;

/// Language names, indexed by language code.
pub(crate) const LANGUAGE_NAMES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP", "OMS", "RUST",
    "NODE_JS",
];
pub(crate) const LANGUAGE_OTHER: u8 = 7;

/// Returns the code of a language given by name or number, or `LANGUAGE_OTHER` if it is unknown.
pub fn language_code(text: &str) -> u8 {
    let named = LANGUAGE_NAMES.iter().position(|name| *name == text);
    let known = |code: &usize| *code < LANGUAGE_NAMES.len();
    named.or_else(|| text.parse().ok().filter(known)).map_or(LANGUAGE_OTHER, |code| code as u8)
}

/// Returns the name of a language code, or `OTHER` if it is unknown.
pub fn language_name(code: u8) -> &'static str {
    LANGUAGE_NAMES.get(code as usize).copied().unwrap_or("OTHER")
}

#[derive(Debug, Error)]
pub enum DecodeError {
    #[error("header: {0}")]
    Header(&'static str),
}

/// A decoded header with its body. `language` is an index into [`LANGUAGE_NAMES`] (0 JAVA, 9 GO, 7 OTHER for unknown).
#[derive(Debug)]
pub struct Command<'a> {
    pub code: i32,
    pub language: u8,
    pub version: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: Option<Cow<'a, str>>,
    pub ext: Ext<'a>,
    pub serialize: Serialize,
    pub body: &'a [u8],
}

/// The maximum number of ext fields in a header. Each takes 48 bytes, and lookups scan them linearly.
pub(crate) const EXT_FIELDS_MAX: usize = 10_000;
pub(crate) const TOO_MANY_FIELDS: &str = "more than 10000 extFields";

/// extFields in the order received; a later duplicate wins on look-up.
#[derive(Debug, Default)]
pub struct Ext<'a>(pub Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Ext<'a> {
    /// Returns the value of `key`. The list is short, so a linear scan suffices. Scanning from the end makes the last
    /// duplicate win.
    #[inline]
    pub fn get(&self, key: &str) -> Option<&str> {
        // Comparing the first byte avoids a `memcmp` call for nearly all other names of the same length.
        let is_key = |name: &str| name.as_bytes().first() == key.as_bytes().first() && name == key;
        self.0.iter().rev().find(|(name, _)| is_key(name)).map(|(_, value)| value.as_ref())
    }
}

impl<'a> Command<'a> {
    pub fn is_response(&self) -> bool {
        self.flag & FLAG_RESPONSE != 0
    }
    pub fn is_oneway(&self) -> bool {
        self.flag & FLAG_ONEWAY != 0
    }
}

/// An ext-field value; numbers and booleans travel as text.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Str(Cow<'a, str>),
    I64(i64),
    U64(u64),
    Bool(bool),
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(v: &'a str) -> Self {
        Value::Str(Cow::Borrowed(v))
    }
}
impl From<String> for Value<'_> {
    fn from(v: String) -> Self {
        Value::Str(Cow::Owned(v))
    }
}
impl From<i64> for Value<'_> {
    fn from(v: i64) -> Self {
        Value::I64(v)
    }
}
impl From<i32> for Value<'_> {
    fn from(v: i32) -> Self {
        Value::I64(v as i64)
    }
}
impl From<u64> for Value<'_> {
    fn from(v: u64) -> Self {
        Value::U64(v)
    }
}
impl From<u32> for Value<'_> {
    fn from(v: u32) -> Self {
        Value::U64(v as u64)
    }
}
impl From<bool> for Value<'_> {
    fn from(v: bool) -> Self {
        Value::Bool(v)
    }
}
