//! JSON that is safe to print on a terminal.
use serde::Serialize;
use std::fmt::Write;

/// Returns `value` as one line. JSON allows U+007F to U+009F unescaped, but terminals obey them as commands.
pub fn line(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("the keys of a result are strings");
    // These are the first bytes of all such characters.
    if !json.as_bytes().contains(&0x7f) && !json.as_bytes().contains(&0xc2) {
        return json + "\n";
    }
    let mut line = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control() {
            _ = write!(line, "\\u{:04x}", u32::from(c));
        } else {
            line.push(c);
        }
    }
    line + "\n"
}
