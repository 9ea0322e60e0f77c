//! Writes the report as one HTML page, which runs no script and fetches nothing.
use crate::charts;
use crate::differences::{self, MISSING};
use crate::noise::FALSE_ALARM_ONE_IN;
use crate::result::{Fact, Run, ServerFacts};
use crate::stages::STAGES;
use crate::tables::{self, TableRow, table};
use crate::verdict::{self, Paragraph};
use crate::view::View;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use std::collections::BTreeSet;

/// The page of a single run carries that run as JSON between these marks, so `bench report` can read a page too.
pub(super) const DATA_MARKS: [&str; 2] = ["<script type=\"application/json\" id=\"result\">", "</script>"];
/// The settings that are shown even if all sides agree on them.
const MAIN_KEYS: [&str; 9] = [
    "flushDiskType",
    "asyncFlushAck",
    "brokerRole",
    "minInSyncReplicas",
    "shards",
    "cpuSet",
    "spinBeforeParkUs",
    "ioBackend",
    "authorizationEnabled",
];

pub fn page(view: &View<'_>) -> String {
    let only_run = match view.runs[..] {
        [(_, run)] => Some(run),
        _ => None,
    };
    let title = only_run.map_or("Before and after", |run| &run.title);
    let by_load = charts::by_load(view);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width";
            meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
            title { (title) }
            style { (PreEscaped(include_str!("page.css"))) }
            main {
                h1 { (title) }
                @for Paragraph { headline, details } in verdict::paragraphs(view) {
                    p.verdict { (headline) }
                    (list(&details))
                }
                @if only_run.is_none() { (what_differed(view)) }
                @if !by_load.is_empty() {
                    h2 { "Latency by load" }
                    (charts(&by_load))
                }
                (results(view))
                (how_to_read(view))
                (settings(view))
                @for (label, run) in &view.runs { (circumstances(label, run)) }
            }
            @if let Some(run) = only_run { (embedded(run)) }
        }
    };
    page.into_string() + "\n"
}

/// The run as JSON. HTML's escapes do not apply in a script, so JSON's own keep a user's text from closing it.
fn embedded(run: &Run) -> Markup {
    let json = serde_json::to_string(run).expect("plain numbers and text").replace('<', "\\u003c");
    PreEscaped([DATA_MARKS[0], &json, DATA_MARKS[1]].concat())
}

fn list(items: &[String]) -> Markup {
    html! {
        @if !items.is_empty() {
            ul { @for item in items { li { (item) } } }
        }
    }
}

fn charts(all: &[Markup]) -> Markup {
    html! { div.charts { @for chart in all { (chart) } } }
}

fn what_differed(view: &View<'_>) -> Markup {
    let mut rows = Vec::new();
    for difference in differences::between_runs(view) {
        let cells = difference.values.iter().map(|value| html! { (value) }).collect();
        rows.push(TableRow { name: difference.subject, cells });
    }
    html! {
        h2 { "What differed" }
        @if rows.is_empty() {
            p { "The hosts, builds, settings and methods were the same." }
        } @else {
            div.texts { (table(&["before", "after"], rows)) }
        }
    }
}

fn results(view: &View<'_>) -> Markup {
    let compares_with_first = view.runs.len() == 1 && view.entries.len() > 1;
    html! {
        @for panel in view.panels() {
            h2 { (panel.title) }
            (tables::figures(view, &panel))
            (charts(&charts::by_percentile(&panel, compares_with_first)))
            @if let Some(stages) = tables::stages(&panel) {
                h3 { "The broker's time in each stage, p50 in µs" }
                (stages)
            }
        }
    }
}

fn how_to_read(view: &View<'_>) -> Markup {
    let mut notes = vec![
        "A bold figure is the median of the rounds. Below it, each dot is a round, on a scale that the column shares.".to_owned(),
        "A load that is named by a rate is an open loop. Its latency counts from the intended send time, so it includes the generator's own delay.".to_owned(),
        "A closed loop sends as fast as responses arrive. It shows the highest rate, and its latency is mostly queueing.".to_owned(),
        "The floor is the time of one write or sync on the same disk, measured once before the rounds. A server that responds from memory has none.".to_owned(),
        "“Paused” counts the rounds in which the whole machine stood still for at least 5 ms.".to_owned(),
    ];
    if view.entries.iter().any(|entry| entry.baseline.is_some()) {
        notes.push(format!(
            "“Better” and “worse” mark a difference of at least {:.0} % that exceeds the noise, by a t-test on the logarithms of the rounds. \
             Equal settings get such a mark in about one comparison of {FALSE_ALARM_ONE_IN}.",
            (view.ratio_min() - 1.0) * 100.0
        ));
    }
    let has_stages = view.entries.iter().flat_map(|entry| &entry.side.loads).any(|load| !load.stages.is_empty());
    html! {
        h2 { "How to read this" }
        (list(&notes))
        @if has_stages {
            p {
                "The broker times its stages for each batch of messages, so they add up only roughly. "
                "The rest of the latency is outside the broker: in the network, the gRPC gateway, the client and waits for a core."
            }
            (list(&STAGES.map(|stage| format!("{}: {}", stage.name, stage.meaning))))
        }
    }
}

fn settings(view: &View<'_>) -> Markup {
    let servers = Vec::from_iter(view.entries.iter().filter(|entry| !entry.side.is_yardstick));
    let keys = BTreeSet::from_iter(servers.iter().flat_map(|entry| entry.side.server.settings.keys()));
    let differs = |key: &String| {
        let values = BTreeSet::from_iter(servers.iter().filter_map(|entry| entry.side.server.settings.get(key)));
        values.len() > 1
    };
    let shown = Vec::from_iter(keys.into_iter().filter(|key| MAIN_KEYS.contains(&key.as_str()) || differs(key)));
    let mut rows = Vec::new();
    for entry in &servers {
        let server = &entry.side.server;
        let build = if server.build.is_empty() { MISSING } else { &server.build };
        rows.push(TableRow { name: entry.name.clone(), cells: vec![html! { (build) }, settings_of(server, &shown)] });
    }
    html! {
        h2 { "Settings" }
        div.texts { (table(&["Build", "Main and differing settings"], rows)) }
    }
}

/// A server's values of the keys in `shown`, and all its settings folded away.
fn settings_of(server: &ServerFacts, shown: &[&String]) -> Markup {
    if server.settings.is_empty() {
        return html! { "The server did not report them." };
    }
    html! {
        @for key in shown {
            @if let Some(value) = server.settings.get(*key) { code { (key) "=" (value) } " " }
        }
        details {
            summary { "All settings" }
            pre { @for (key, value) in &server.settings { (key) "=" (value) "\n" } }
        }
    }
}

/// The floor, the host and the method of one run.
fn circumstances(label: &str, run: &Run) -> Markup {
    let suffix = if label.is_empty() { String::new() } else { format!(", {label}") };
    html! {
        h2 { "The floor" (suffix) }
        @if let Some(floor) = &run.floor {
            (list(&floor.sentences()))
        } @else {
            p { "It was not measured. That needs --dir, with a directory on the broker's disk." }
        }
        h2 { "The load generator's host" (suffix) }
        (facts(&run.host))
        h2 { "Method" (suffix) }
        (facts(&run.method))
        p { "The run started at " (run.started) ". This command repeats it:" }
        pre { (run.command) }
    }
}

fn facts(all: &[Fact]) -> Markup {
    html! {
        dl {
            @for Fact { name, value, cost } in all {
                dt { (name) }
                dd {
                    (value)
                    @if let Some((why, command)) = cost { span.cost { (why) " As root: " code { (command) } } }
                }
            }
        }
    }
}
