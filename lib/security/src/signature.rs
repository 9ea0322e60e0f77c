//! The signature of a request: HMAC-SHA1 over the values of its ext fields, ordered by name, and its body.
mod order;

use crate::files::Lookalike;
use crate::yaml_depth::{self, TooDeep};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use order::{Letters, Order, sort_by_name};
use sha1::Sha1;
use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use uringmq_base::text_file;
use uringmq_proto::command::{self, Command, Value};

pub const ACCESS_KEY: &str = "AccessKey";
pub(crate) const SIGNATURE: &str = "Signature";
/// Some clients add this field after they have signed the request, so a signature is valid with or without it.
const SOMETIMES_UNSIGNED: &str = "_UNIQUE_KEY_QUERY";

/// Why a file of credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("{path}: {source}")]
    Read { path: PathBuf, source: std::io::Error },
    /// The parser's error is not kept, because it may contain the secret.
    #[error("{path} is not YAML with accessKey and secretKey")]
    Malformed { path: PathBuf },
    #[error("{path} is not YAML with accessKey and secretKey: it has neither")]
    Empty { path: PathBuf },
    #[error("{path}: accessKey or secretKey is not UTF-8; save the file as UTF-8")]
    NotUtf8 { path: PathBuf },
    #[error("{path}: {source}")]
    Lookalike { path: PathBuf, source: Lookalike },
    #[error("{path}: {source}")]
    TooDeep { path: PathBuf, source: TooDeep },
}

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

    /// Reads a YAML file with `accessKey` and `secretKey`, such as mqadmin's `tools.yml`. Blocking.
    #[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
    pub fn from_file(path: &Path) -> Result<Self, CredentialsError> {
        let text = text_file::read(path).map_err(|source| CredentialsError::Read { path: path.to_owned(), source })?;
        yaml_depth::check(&text).map_err(|source| CredentialsError::TooDeep { path: path.to_owned(), source })?;
        let malformed = || match Lookalike::find(&text) {
            Some(source) => CredentialsError::Lookalike { path: path.to_owned(), source },
            None if text.contains(char::REPLACEMENT_CHARACTER) => CredentialsError::NotUtf8 { path: path.to_owned() },
            None => CredentialsError::Malformed { path: path.to_owned() },
        };
        let keys: Option<HashMap<String, String>> = serde_norway::from_str(&text).map_err(|_| malformed())?;
        let keys = keys.unwrap_or_default();
        match (keys.get("accessKey"), keys.get("secretKey")) {
            (Some(name), Some(secret))
                if [name, secret].iter().any(|key| key.contains(char::REPLACEMENT_CHARACTER)) =>
            {
                Err(CredentialsError::NotUtf8 { path: path.to_owned() })
            }
            (Some(name), Some(secret)) => Ok(Self::new(name, secret)),
            _ if keys.is_empty() => Err(CredentialsError::Empty { path: path.to_owned() }),
            _ => Err(malformed()),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Identifies these credentials. It is truncated, so that it is not the signature of any request.
    pub(crate) fn fingerprint(&self) -> String {
        let mut mac = self.keyed.clone();
        mac.update(self.name.as_bytes());
        STANDARD.encode(&mac.finalize().into_bytes()[..9])
    }

    /// Compares the secrets in constant time.
    pub fn matches(&self, other: &Credentials) -> bool {
        let theirs = other.keyed.clone().finalize().into_bytes();
        self.keyed.clone().verify(&theirs).is_ok() & (self.name == other.name)
    }

    /// Whether these credentials signed the request. Compares in constant time. A request with a duplicate field is
    /// always rejected.
    #[inline]
    pub fn signed(&self, cmd: &Command<'_>) -> bool {
        let fields = &cmd.ext.0;
        let mut letters = Letters::default();
        if !letters.read(fields.iter().map(|field| &*field.0)) {
            return self.signed_with_any_names(cmd);
        }
        let Some(signature) = letters.signature() else { return false };
        self.signed_values(letters.signed().map(|index| &*fields[index].1), cmd.body, &fields[signature].1)
    }

    #[inline(never)]
    fn signed_with_any_names(&self, cmd: &Command<'_>) -> bool {
        let fields = &cmd.ext.0;
        let mut order = Order::new();
        let Some(signature) = cmd.ext.get(SIGNATURE) else { return false };
        if !sort_by_name(&mut order, fields.len(), |index| &fields[index].0) {
            return false;
        }
        let matches = |signs_all: bool| {
            let is_signed = |name: &str| name != SIGNATURE && (signs_all || name != SOMETIMES_UNSIGNED);
            let signed = order.iter().map(|key| &fields[key.index()]).filter(|field| is_signed(&field.0));
            self.signed_values(signed.map(|field| &*field.1), cmd.body, signature)
        };
        matches(true) || (cmd.ext.get(SOMETIMES_UNSIGNED).is_some() && matches(false))
    }

    #[inline(always)]
    fn signed_values<'a>(&self, values: impl Iterator<Item = &'a str>, body: &[u8], signature: &str) -> bool {
        let (mut mac, mut joined, mut decoded) = (self.keyed.clone(), [0; JOINED_BYTES], [0; 24]);
        let mut digest = Digest { mac: &mut mac, joined: &mut joined, length: 0 };
        values.for_each(|value| digest.push(value));
        let Ok(length) = STANDARD.decode_slice(signature, &mut decoded) else { return false };
        digest.end_with(body);
        mac.verify_slice(&decoded[..length]).is_ok()
    }

    /// Whether `signature` is this user's HMAC of `text`. Compares in constant time.
    pub fn signed_text(&self, text: &[u8], signature: &[u8]) -> bool {
        self.keyed.clone().chain_update(text).verify_slice(signature).is_ok()
    }

    pub fn sign_text(&self, text: &[u8]) -> [u8; 20] {
        self.keyed.clone().chain_update(text).finalize().into_bytes().into()
    }

    /// Returns `ext` with this user's `AccessKey` and `Signature`, replacing any existing values. For a duplicate
    /// field, the last value is kept.
    pub fn sign<'a>(&'a self, ext: &'a [(&'a str, Value<'_>)], body: &[u8]) -> Vec<(&'a str, Value<'a>)> {
        let name_of = |index: usize| ext.get(index).map_or(ACCESS_KEY, |field| field.0);
        let mut order = Order::new();
        let are_distinct = sort_by_name(&mut order, ext.len() + 1, name_of);
        let mut signed = Vec::with_capacity(order.len() + 1);
        let mut digits = itoa::Buffer::new();
        let (mut mac, mut joined) = (self.keyed.clone(), [0; JOINED_BYTES]);
        let mut digest = Digest { mac: &mut mac, joined: &mut joined, length: 0 };
        for (at, key) in order.iter().enumerate() {
            let name = name_of(key.index());
            let is_replaced = !are_distinct && order.get(at + 1).is_some_and(|next| name_of(next.index()) == name);
            if is_replaced || name == SIGNATURE {
                continue;
            }
            let value = match ext.get(key.index()) {
                Some((_, Value::Str(text))) => Value::from(&**text),
                Some((_, other)) => other.clone(),
                None => Value::from(self.name()),
            };
            digest.push(match &value {
                Value::Str(text) => text,
                Value::I64(number) => digits.format(*number),
                Value::U64(number) => digits.format(*number),
                Value::Bool(true) => "true",
                Value::Bool(false) => "false",
            });
            signed.push((name, value));
        }
        digest.end_with(body);
        signed.push((SIGNATURE, STANDARD.encode(mac.finalize().into_bytes()).into()));
        signed
    }
}

const JOINED_BYTES: usize = 256;

/// Buffers field values before hashing them, since most are only a few bytes long. The HMAC state and the buffer are
/// borrowed, so that they are never copied.
struct Digest<'a> {
    mac: &'a mut Hmac<Sha1>,
    joined: &'a mut [u8; JOINED_BYTES],
    length: usize,
}

impl Digest<'_> {
    #[inline(always)]
    fn push(&mut self, value: &str) {
        if let Some(free) = self.joined.get_mut(self.length..self.length + value.len()) {
            match (free, value.as_bytes()) {
                // Half of a send's values are one byte long, and this is cheaper than calling `memcpy`.
                ([to], [from]) => *to = *from,
                (free, value) => free.copy_from_slice(value),
            }
            self.length += value.len();
        } else {
            self.mac.update(&self.joined[..std::mem::take(&mut self.length)]);
            self.mac.update(value.as_bytes());
        }
    }

    #[inline(always)]
    fn end_with(self, body: &[u8]) {
        self.mac.update(&self.joined[..self.length]);
        self.mac.update(body);
    }
}

/// Like [`command::write_request`], but signs the request if `credentials` are given.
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
    fn long_values_and_alike_names_are_hashed_in_the_order_of_the_names() {
        let user = Credentials::new("user", "secret");
        let names = ["top", "a", "topic", "to", "", "t", "tp", "to\0", "topi", "t\0", "Ac", "Ad"];
        for length in [0, 1, 21, 22, 100, JOINED_BYTES, JOINED_BYTES + 1] {
            let values =
                (b'a'..).zip(names).map(|(letter, name)| (name, char::from(letter).to_string().repeat(length)));
            let mut fields: Vec<_> = values.collect();
            let ext: Vec<_> = fields.iter().map(|(name, value)| (*name, Value::from(value.clone()))).collect();
            fields.push((ACCESS_KEY, "user".to_owned()));
            fields.sort();
            let text: String = fields.into_iter().map(|field| field.1).collect();
            let expected = STANDARD.encode(user.keyed.clone().chain_update(text + "body").finalize().into_bytes());
            assert_eq!(user.sign(&ext, b"body").last(), Some(&(SIGNATURE, expected.as_str().into())), "{length}");
            let unordered = [&ext[..], &[(SIGNATURE, expected.into()), (ACCESS_KEY, "user".into())]].concat();
            assert!(with_request(10, &unordered, b"body", |cmd| user.signed(cmd)), "{length}");
        }
    }

    #[test]
    fn fields_with_names_of_one_letter_are_all_signed_in_any_order() {
        let user = Credentials::new("user", "secret");
        let names: Vec<String> = ('a'..='z').map(String::from).collect();
        let ext: Vec<_> = names.iter().map(|name| (&**name, Value::from(&**name))).collect();
        let mut signed = user.sign(&ext, b"body");
        let is_signed = |fields: &[(&str, Value<'_>)]| with_request(310, fields, b"body", |cmd| user.signed(cmd));
        for _ in 0..signed.len() {
            signed.rotate_left(1);
            assert!(is_signed(&signed));
            assert!(!is_signed(&signed[1..]), "without {}", signed[0].0);
            assert!(!is_signed(&[&signed[..], &signed[..1]].concat()), "{} twice", signed[0].0);
            assert!(!is_signed(&[&[(signed[0].0, "other".into())], &signed[1..]].concat()), "another {}", signed[0].0);
        }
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
