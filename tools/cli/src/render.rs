//! Renders any serialized result as text. A list of objects becomes a table. An object becomes a list of names and
//! values, followed by its lists. Fields whose names end in `Time` or `Ms` are shown as times or durations.
use comfy_table::{CellAlignment, Table, presets};
use serde_json::Value;
use std::io::{IsTerminal, stdout};
use uringmq_admin::time;

/// Escapes control characters, so that text from users cannot control the terminal.
pub(crate) fn visible(text: &str) -> String {
    text.chars()
        .flat_map(|c| {
            c.is_control().then(|| c.escape_default()).into_iter().flatten().chain((!c.is_control()).then_some(c))
        })
        .collect()
}

fn cell(name: &str, value: &Value) -> String {
    match (value, value.as_i64()) {
        (Value::Null, _) => "-".to_owned(),
        (_, Some(ms)) if name.ends_with("Time") => time::show(ms),
        (_, Some(ms)) if name.ends_with("Ms") => time::show_span(ms),
        (Value::Number(number), _) if number.is_f64() => format!("{:.2}", number.as_f64().unwrap_or_default()),
        (Value::String(text), _) => visible(text),
        (Value::Array(items), _) => Vec::from_iter(items.iter().map(|item| cell("", item))).join(", "),
        (Value::Object(members), _) => {
            Vec::from_iter(members.iter().map(|(name, value)| format!("{}={}", visible(name), cell(name, value))))
                .join(", ")
        }
        (other, _) => other.to_string(),
    }
}

/// Converts a field name to a column heading: `inRate` becomes `IN RATE`.
fn heading(name: &str) -> String {
    name.trim_end_matches("Ms")
        .chars()
        .flat_map(|c| c.is_ascii_uppercase().then_some(' ').into_iter().chain([c.to_ascii_uppercase()]))
        .collect()
}

fn table(rows: &[Value]) -> String {
    let Some(first) = rows.first().and_then(Value::as_object) else {
        return if rows.is_empty() {
            "(none)\n".to_owned()
        } else {
            rows.iter().map(|item| cell("", item) + "\n").collect()
        };
    };
    let names = Vec::from_iter(first.keys().filter(|name| rows.iter().any(|row| !row[name].is_null())));
    let mut table = Table::new();
    table.load_style(if stdout().is_terminal() { presets::UTF8_BORDERS_ONLY } else { presets::NOTHING });
    table.set_header(names.iter().map(|name| heading(name)));
    table.add_rows(rows.iter().map(|row| names.iter().map(|name| cell(name, &row[name]))));
    for (column, name) in table.column_iter_mut().zip(&names) {
        if rows.iter().any(|row| row[name].is_number()) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt() + "\n"
}

pub(crate) fn text(value: &Value) -> String {
    // Objects with a remedy text or a nested object are too wide for a table row.
    let is_wide = |row: &Value| {
        row.as_object().is_some_and(|row| row.contains_key("remedy") || row.values().any(Value::is_object))
    };
    match value {
        Value::Array(rows) if rows.iter().any(is_wide) => Vec::from_iter(rows.iter().map(text)).join("\n"),
        Value::Array(rows) => table(rows),
        Value::Object(members) => {
            let is_part = |value: &Value| {
                value.is_object() || value.as_array().is_some_and(|rows| rows.iter().all(Value::is_object))
            };
            let (parts, plain): (Vec<_>, Vec<_>) = members.iter().partition(|(_, value)| is_part(value));
            let width = plain.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
            let lines = plain.iter().map(|(name, value)| format!("{:width$}  {}\n", visible(name), cell(name, value)));
            let parts = parts.iter().map(|(name, part)| {
                format!(
                    "{}:\n{}",
                    visible(name),
                    String::from_iter(text(part).lines().map(|line| format!("  {line}\n")))
                )
            });
            lines.chain(parts).collect()
        }
        other => cell("", other) + "\n",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn control_characters_of_names_and_values_are_escaped() {
        let row = json!({"oldestMs": 3000, "inRate": 1.5, "none": null, "c": "\u{9b}é"});
        let shown = text(&json!({"a\u{1b}": "b\u{1b}[2J\n", "rows": [row]}));
        assert!(!shown.contains(['\u{1b}', '\u{9b}']) && !shown.contains("NONE"), "{shown}");
        for part in [r"b\u{1b}[2J\n", "OLDEST", "3 s", "IN RATE", "1.50", r"\u{9b}é"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}
