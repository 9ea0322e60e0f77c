//! A run as text: its verdicts for a terminal, and the JSON in which it is saved.
use crate::page::DATA_MARKS;
use crate::result::{FORMAT, Run};
use crate::view::View;
use crate::{differences, verdict};

/// The verdicts on a run, as lines for a terminal.
pub fn verdicts(run: &Run) -> String {
    text_of(&View::of(run))
}

pub fn text_of(view: &View<'_>) -> String {
    let mut lines = Vec::from_iter(verdict::paragraphs(view).iter().map(verdict::Paragraph::to_text));
    let found = differences::between_runs(view);
    if !found.is_empty() {
        lines.push("What differed between the runs:".to_owned());
        lines.extend(found.iter().map(|it| format!("  - {}: {} -> {}", it.subject, it.values[0], it.values[1])));
    } else if view.runs.len() > 1 {
        lines.push("The hosts, builds, settings and methods were the same.".to_owned());
    }
    // A broker or a saved file supplies some of this text, which must not control the terminal.
    lines.join("\n").replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

pub fn to_json(run: &Run) -> String {
    serde_json::to_string_pretty(run).expect("plain numbers and text") + "\n"
}

/// Reads a run from its JSON, or from its page.
pub fn parse(text: &str) -> Result<Run, String> {
    let embedded = || Some(text.rsplit_once(DATA_MARKS[0])?.1.split_once(DATA_MARKS[1])?.0);
    let without_result = "this page holds no result; a comparison cannot be read back, so name its two results";
    let json =
        if text.starts_with('<') { embedded().filter(|json| !json.is_empty()).ok_or(without_result)? } else { text };
    let unreadable =
        |error| format!("not a file that --save or --html of sweep, ramp, group or compare has written ({error})");
    let value: serde_json::Value = serde_json::from_str(json).map_err(unreadable)?;
    match value["format"].as_u64() {
        Some(format) if format > u64::from(FORMAT) => {
            Err(format!("its format is {format}, and this release reads up to {FORMAT}"))
        }
        _ => serde_json::from_value(value).map_err(unreadable),
    }
}
