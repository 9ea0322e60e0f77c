//! Prints a result. A list of objects becomes a table, and an object a list of names and values, followed by its lists.
use super::flags::Given;
use crate::cluster::{Broker, Cluster, Outcome};
use crate::time;
use comfy_table::{CellAlignment, Table, presets};
use serde_json::{Value, json};
use std::io::{ErrorKind, IsTerminal, Write, stdout};
use std::time::Duration;

/// The failure of a command whose reader has gone, as behind `| head`.
pub(super) const CLOSED: &str = "standard output is closed";

pub(super) fn write(bytes: &[u8]) -> Outcome<()> {
    let mut out = stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => CLOSED.into(),
        _ => format!("cannot write the result: {error}").into(),
    })
}

pub(super) fn print(value: &Value, as_json: bool) -> Outcome<()> {
    write(if as_json { format!("{value}\n") } else { text(value) }.as_bytes())
}

pub(super) fn problems(cluster: &Cluster) {
    cluster.take_problems().iter().for_each(|problem| eprintln!("warning: {}", visible(problem)));
}

/// For a deletion of what cannot be found. The name may be mistyped, or an earlier attempt may have left parts on some servers.
pub(super) fn warn_unless<T>(cluster: &Cluster, found: Outcome<T>) {
    found.err().into_iter().for_each(|failure| cluster.note(failure.text));
}

/// Prints a result once, or every `-i` seconds.
pub(super) fn repeat(given: &Given<'_>, result: &dyn Fn() -> Outcome<Value>) -> Outcome<Value> {
    let Some(seconds) = given.within("interval", 1..=86_400)? else { return result() };
    loop {
        print(&result()?, given.on("json"))?;
        std::thread::sleep(Duration::from_secs(seconds as u64));
    }
}

/// Makes a change on each server. A failure says where it was made already.
pub(super) fn on_each(targets: &[Broker], change: &dyn Fn(&str) -> Outcome<Option<String>>) -> Outcome<Value> {
    let mut done: Vec<Value> = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        let remark = change(&target.address).map_err(|mut failure| {
            targets[..index].iter().for_each(|before| failure.text += &format!("; done on {}", before.address));
            failure
        })?;
        done.push(json!({"address": target.address, "result": "success", "remark": remark}));
    }
    Ok(done.into())
}

/// Users' text must not steer the terminal.
pub(super) fn visible(text: &str) -> String {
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

/// `inRate` becomes `IN RATE`.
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

pub(super) fn text(value: &Value) -> String {
    // Such objects are too wide for a row.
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

    #[test]
    fn control_characters_of_names_and_values_are_escaped() {
        let shown = text(
            &json!({"a\u{1b}": "b\u{1b}[2J\n", "rows": [{"oldestMs": 3000, "inRate": 1.5, "none": null, "c": "\u{9b}é"}]}),
        );
        assert!(!shown.contains(['\u{1b}', '\u{9b}']) && !shown.contains("NONE"), "{shown}");
        for part in [r"b\u{1b}[2J\n", "OLDEST", "3 s", "IN RATE", "1.50", r"\u{9b}é"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}
