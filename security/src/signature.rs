//! The signature of a request: HMAC-SHA1 over the values of its ext fields, ordered by name, and its body.
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use uringmq_proto::command::{self, Command, Value};

pub const ACCESS_KEY: &str = "AccessKey";
pub const SIGNATURE: &str = "Signature";
/// Some clients add this field after they have signed.
const SOMETIMES_UNSIGNED: &str = "_UNIQUE_KEY_QUERY";

/// A user's name and secret.
#[derive(Clone)]
pub struct Credentials {
    name: String,
    secret: String,
    keyed: Hmac<Sha1>,
}

impl Credentials {
    pub fn new(name: &str, secret: &str) -> Self {
        let keyed = Hmac::new_from_slice(secret.as_bytes()).expect("HMAC takes a key of any length");
        Credentials { name: name.to_owned(), secret: secret.to_owned(), keyed }
    }

    /// From a YAML file with `accessKey` and `secretKey`, like mqadmin's `tools.yml`. Blocking.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let keys: HashMap<String, String> = serde_norway::from_str(&text).unwrap_or_default();
        let found = keys.get("accessKey").zip(keys.get("secretKey")).map(|(name, secret)| Self::new(name, secret));
        found.ok_or_else(|| format!("{} is not YAML with accessKey and secretKey", path.display()))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn secret(&self) -> &str {
        &self.secret
    }

    fn mac(&self, values: &[u8], body: &[u8]) -> Hmac<Sha1> {
        let mut mac = self.keyed.clone();
        mac.update(values);
        mac.update(body);
        mac
    }

    /// Whether these credentials signed the request. Compares in constant time. A request with a field twice is never accepted.
    #[inline]
    pub fn signed(&self, cmd: &Command<'_>) -> bool {
        let mut signature = [0; 24];
        let Some(Ok(length)) = cmd.ext.get(SIGNATURE).map(|text| STANDARD.decode_slice(text, &mut signature)) else {
            return false;
        };
        let fields = &cmd.ext.0;
        let order = by_name(fields.iter().map(|field| &*field.0));
        if order.windows(2).any(|pair| pair[0].has_name_of(&pair[1])) {
            return false;
        }
        let matches_without = |unsigned: &str| {
            let mut values = Values::new();
            for field in order.iter().filter(|field| field.name != SIGNATURE && field.name != unsigned) {
                values.extend_from_slice(fields[field.index].1.as_bytes());
            }
            self.mac(&values, cmd.body).verify_slice(&signature[..length]).is_ok()
        };
        matches_without(SIGNATURE) || (cmd.ext.get(SOMETIMES_UNSIGNED).is_some() && matches_without(SOMETIMES_UNSIGNED))
    }

    /// `ext` with this user's name and signature in place of any other's. Of a field that is given twice, the later value counts.
    pub fn sign<'a>(&'a self, ext: &'a [(&'a str, Value<'_>)], body: &[u8]) -> Vec<(&'a str, Value<'a>)> {
        let order = by_name(ext.iter().map(|field| field.0).chain([ACCESS_KEY]));
        let (mut signed, mut values) = (Vec::with_capacity(order.len() + 1), Values::new());
        for (at, field) in order.iter().enumerate() {
            if field.name == SIGNATURE || order.get(at + 1).is_some_and(|next| next.has_name_of(field)) {
                continue;
            }
            let value = ext.get(field.index).map_or(Value::from(self.name()), |given| given.1.clone());
            let mut digits = itoa::Buffer::new();
            let text = match &value {
                Value::Str(text) => text,
                Value::I64(number) => digits.format(*number),
                Value::U64(number) => digits.format(*number),
                Value::Bool(true) => "true",
                Value::Bool(false) => "false",
            };
            values.extend_from_slice(text.as_bytes());
            signed.push((field.name, value));
        }
        signed.push((SIGNATURE, STANDARD.encode(self.mac(&values, body).finalize().into_bytes()).into()));
        signed
    }
}

type Values = SmallVec<[u8; 512]>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Field<'a> {
    /// The name's first two bytes, which decide most comparisons without a call.
    start: u16,
    name: &'a str,
    index: usize,
}

impl Field<'_> {
    #[inline]
    fn has_name_of(&self, other: &Self) -> bool {
        self.start == other.start && self.name == other.name
    }
}

#[inline]
fn by_name<'a>(names: impl Iterator<Item = &'a str>) -> SmallVec<[Field<'a>; 24]> {
    let mut fields = SmallVec::new();
    for (index, name) in names.enumerate() {
        let byte = |at| name.as_bytes().get(at).copied().unwrap_or(0);
        fields.push(Field { start: u16::from_be_bytes([byte(0), byte(1)]), name, index });
    }
    fields.sort_unstable();
    fields
}

/// As [`command::write_request`], signed if there are credentials.
pub fn write_request(
    credentials: Option<&Credentials>,
    out: &mut Vec<u8>,
    (code, opaque, oneway): (i32, i32, bool),
    ext: &[(&str, Value<'_>)],
    body: &[u8],
) {
    let signed = credentials.map(|credentials| credentials.sign(ext, body));
    command::write_request(out, code, opaque, oneway, signed.as_deref().unwrap_or(ext), body);
}

impl PartialEq for Credentials {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.secret) == (&other.name, &other.secret)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({:?})", self.name)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use uringmq_proto::frame::{Split, split};

    pub(crate) fn with_request<T>(
        code: i32,
        ext: &[(&str, Value<'_>)],
        body: &[u8],
        f: impl FnOnce(&Command<'_>) -> T,
    ) -> T {
        let mut bytes = Vec::new();
        command::write_request(&mut bytes, code, 1, false, ext, body);
        let Ok(Split::Whole { frame, .. }) = split(&bytes, false) else { panic!("not whole") };
        f(&Command::decode(frame).unwrap())
    }

    #[test]
    fn the_signature_is_that_of_rfc_2202() {
        let ext = [("b", " for ".into()), ("a", " ya want".into())];
        let jefe = Credentials::new("what do", "Jefe");
        let signed = jefe.sign(&ext, b"nothing?");
        assert_eq!(signed.last(), Some(&(SIGNATURE, "7/zfauXrL6LSdBbV8YTfnCWafHk=".into())));
    }

    #[test]
    fn a_changed_request_is_not_signed() {
        let user = Credentials::new("user", "secret");
        let ext = [
            ("topic", "earlier".into()),
            ("topic", "T".into()),
            ("queueId", 3.into()),
            (SIGNATURE, "another's".into()),
        ];
        let signed = user.sign(&ext, b"body");
        let is_signed = |more: &[(&str, Value<'_>)], body: &[u8]| {
            with_request(10, &[&signed[..], more].concat(), body, |cmd| user.signed(cmd))
        };
        assert!(is_signed(&[], b"body") && signed.contains(&("topic", "T".into())));
        assert!(is_signed(&[(SOMETIMES_UNSIGNED, true.into())], b"body"));
        assert!(!is_signed(&[], b"bodY"));
        assert!(!is_signed(&[("x", "1".into())], b"body"));
        assert!(!is_signed(&[("topic", "".into())], b"body"));
        assert!(!with_request(10, &signed, b"body", |cmd| Credentials::new("user", "other").signed(cmd)));
        for short in ["", "7w==", "?"] {
            assert!(!with_request(10, &[(SIGNATURE, short.into())], b"", |cmd| user.signed(cmd)), "{short}");
        }
    }
}
