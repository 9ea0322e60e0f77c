//! Recognises a line that asks for security in a form that the server does not understand: a misspelt key, a key of
//! another product, or a setting inside JSON or a command line. Ignoring it would start an unprotected server that its
//! operator believes to be protected.
//!
//! For example, each of these lines stops a start:
//!
//! - `autenticationEnabled=true` resembles a key that protects.
//! - `tlsCertPath=/etc/mq.crt` resembles no key, but its name and value ask for TLS.
//! - `JAVA_OPT="-Xmx1g -Dtls.server.mode=enforcing"` has the setting inside its value.
//!
//! The tests are in `uringmq/tests/integration/security/misread.rs`.
use super::key::{Key, most_similar};
use super::listed::Listed;
use super::{doubt, security};

/// Values that switch a feature on, here or in other products. They are compared without regard to case.
const ON: &[&str] =
    &["true", "yes", "y", "on", "1", "enable", "enabled", "enforcing", "require", "required", "tls", "ssl", "sasl_ssl"];
/// Values that switch a feature off, or leave it unset.
const OFF: &[&str] = &["false", "no", "n", "off", "0", "disable", "disabled", "none", "null"];
/// Word prefixes in a key's name that suggest a TLS setting.
const TLS_WORDS: &[&str] = &["tls", "mtls", "ssl", "https"];
/// Word prefixes that suggest access control or encryption.
const ACCESS_WORDS: &[&str] = &["acl", "auth", "sasl", "secur", "encrypt"];
/// Word prefixes that suggest a certificate or key file. They count only in a name that also has one of `TLS_WORDS`.
const TLS_FILE_WORDS: &[&str] = &["cert", "key", "trust"];
/// Words that mark a key as enabling no protection. A NameServer may encounter such keys when it reads a broker's file.
const HARMLESS_WORDS: &[&str] = &["migrate", "cache", "hook", "disable"];
/// The fewest letters of a key's last word that an abbreviation must keep.
const ABBREVIATION_MIN: usize = 4;

/// A security setting that would have no effect.
pub struct UnrecognizedSecuritySetting {
    pub key: String,
    /// The setting's value, masked if it is a secret.
    pub value: String,
    /// The explanation that follows the value in the error message.
    pub why: String,
}

/// Searches the line of an unknown key for a security setting that would be ignored. The result quotes no other part of
/// the line, which may hold secrets.
pub fn find<C: Listed>(key: &str, value: &str) -> Option<UnrecognizedSecuritySetting> {
    // Skip lines that are comments in other file formats. U+FF03, U+FF1D and U+FF1A are the full-width forms of `#`,
    // `=` and `:`, which Chinese input methods produce.
    if key.trim_start().starts_with([';', '/', '#', '\u{ff03}']) {
        return None;
    }
    let is_separator = |c: char| c.is_whitespace() || "=:,{}\"'\u{ff1d}\u{ff1a}".contains(c);
    // Quotes are separators, so an empty string would vanish, and its name would take the next name as its value.
    // `null` keeps its place, and is in `OFF`.
    let line = format!("{key} {value}").replace("\"\"", " null ");
    let items = line.split(is_separator).filter(|item| !item.is_empty());
    let items = Vec::from_iter(items.take_while(|item| !["#", "//"].contains(item)));
    // Any two neighbours may be a name and its value.
    items.windows(2).find_map(|pair| {
        let name = pair[0].trim_start_matches("-D");
        // `bare` removes quotes, a trailing `;` and a comment.
        let text = doubt::bare(pair[1]);
        // `most_similar` ignores case and punctuation, and allows one typo for every 8 characters, up to two.
        let similar =
            most_similar(C::keys(), name).or_else(|| C::keys().iter().find(|key| abbreviates(name, key.name)));
        let meant = similar.filter(|known| protects(known));
        // If the name resembles a key that protects, ignoring it matters only if the value is not that key's default.
        // For any other name there is no default to compare with, so the words in the name decide.
        if !meant.map_or_else(|| asks_by_name(name, text), |known| changes_default::<C>(known, text)) {
            return None;
        }
        let remedy = match meant {
            _ if name != key => "this file takes one key=value a line, not JSON or Java's options".to_owned(),
            Some(known) => format!("did you mean {}?", known.name),
            None => "docs/deploy/security.md has the keys of each server".to_owned(),
        };
        Some(UnrecognizedSecuritySetting {
            key: name.escape_debug().to_string(),
            value: security::shown(meant.map_or(name, |known| known.name), text).to_owned(),
            why: format!("asks for security, but is not understood; {remedy}"),
        })
    })
}

/// Whether `name` is `key` with a shortened last word, such as `nodeAddr` or `nodeAddrs` for `nodeAddresses`.
fn abbreviates(name: &str, key: &str) -> bool {
    let last_word = key.rfind(|c: char| c.is_ascii_uppercase()).unwrap_or(key.len());
    let stem = name.strip_suffix('s').unwrap_or(name);
    stem.len() >= last_word + ABBREVIATION_MIN && key.starts_with(stem)
}

/// Whether the key restricts access. `is_guarded` marks the security settings, which only the file may change.
fn protects(key: &Key) -> bool {
    key.is_guarded || key.name.starts_with("tls.") || key.name == "bindAddress"
}

fn is_among(text: &str, list: &[&str]) -> bool {
    list.iter().any(|item| item.eq_ignore_ascii_case(text))
}

/// Whether `text` asks for something other than the key's default. Any word in `OFF` counts as the default unless that
/// is `true`, because switching off what is not on asks for no protection.
fn changes_default<C: Listed>(key: &Key, text: &str) -> bool {
    let is_default = |default: &str| default.eq_ignore_ascii_case(text) || (default != "true" && is_among(text, OFF));
    !C::default().rows().iter().any(|(name, default)| *name == key.name && is_default(default))
}

/// Whether the pair switches on access control or TLS, or names a file for TLS.
fn asks_by_name(name: &str, text: &str) -> bool {
    let is_switch = is_among(text, ON) && !has_word(name, HARMLESS_WORDS);
    let is_file = has_word(name, TLS_FILE_WORDS) && text.contains(['/', '.']);
    (is_switch && has_word(name, ACCESS_WORDS)) || ((is_switch || is_file) && has_word(name, TLS_WORDS))
}

/// Whether a word of `name` starts with one of `words`. A match inside a word does not count, so that "ssl" is not
/// found in "accessLog".
fn has_word(name: &str, words: &[&str]) -> bool {
    let lower = name.to_ascii_lowercase();
    let bytes = name.as_bytes();
    let starts_word = |at: usize| {
        at == 0
            || !bytes[at - 1].is_ascii_alphabetic()
            || (bytes[at].is_ascii_uppercase() && bytes[at - 1].is_ascii_lowercase())
            || ["enable", "use"].contains(&&lower[..at])
    };
    words.iter().any(|word| lower.match_indices(*word).any(|(at, _)| starts_word(at)))
}
