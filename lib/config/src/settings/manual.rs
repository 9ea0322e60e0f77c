//! Renders a server's table of keys as Markdown, for `docs/reference/configuration.md`.
use super::ignored;
use super::key::Effect;
use super::listed::{Settings, home};
use std::collections::BTreeMap;

/// Renders one server's chapter, with its supported, refused and ignored keys.
pub fn chapter<C: Settings>(server: &str) -> String {
    format!("## {server}\n{}{}{}", honoured::<C>(), refused::<C>(), ignored::<C>())
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn honoured<C: Settings>() -> String {
    let mut text = String::new();
    let defaults = C::default().values(1);
    for key in C::keys() {
        if !key.section.is_empty() {
            text += &format!("\n### {}\n\n| Key | Default | Values | In force | Description |\n", key.section);
            text += "| --- | --- | --- | --- | --- |\n";
        }
        if key.effect == Effect::Inert {
            continue;
        }
        let default = match std::path::Path::new(&defaults[key.name]).strip_prefix(home()) {
            Ok(below) => format!("<home>/{}", below.display()),
            Err(_) => defaults[key.name].clone(),
        };
        let when = match key.effect {
            _ if key.is_guarded || C::NEVER_UPDATED.contains(&key.name) || super::key::names_path(key.name) => {
                "file only"
            }
            Effect::AtOnce => "at once",
            Effect::Restart | Effect::Inert => "at restart",
        };
        let scope = if key.keeps.is_some() { ", in the [group](replication.md#group-settings)" } else { "" };
        text += &format!(
            "| `{}` | {} | {} | {when}{scope} | {} |\n",
            key.name,
            code(&default),
            key.values(),
            key.description
        );
    }
    text
}

fn refused<C: Settings>() -> String {
    let head = "\n### Refused keys\n\n| Key | Refused | Reason |\n| --- | --- | --- |\n".to_owned();
    let rows = C::refused().filter(|row| C::key(row.key).is_none());
    rows.fold(head, |text, row| text + &format!("| `{}` | {} | {} |\n", row.key, row.values(), row.why))
}

fn ignored<C: Settings>() -> String {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (key, default) in C::default().values(1) {
        if C::key(&key).is_none() && C::refused().all(|refused| refused.key != key) {
            let default = match C::ignored_default(&key, 64) {
                Some(other) if other != default => "number, by cores".to_owned(),
                _ if default.is_empty() => "empty".to_owned(),
                _ => default,
            };
            by_reason.entry(ignored::reason(&key)).or_default().push(format!("`{key}` ({default})"));
        }
    }
    let head = "\n### Ignored keys\n\n| Reason | Keys (default) |\n| --- | --- |\n".to_owned();
    by_reason.iter().fold(head, |text, (reason, keys)| text + &format!("| {reason} | {} |\n", keys.join(", ")))
}
