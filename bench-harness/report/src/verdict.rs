//! Says in words which differences between the sides of an experiment exceed the noise, and in which stage of a send
//! they arise.
//!
//! [`View`] pairs the sides, and decides which figures are better or worse. The terminal and the page show the same
//! paragraphs.
use crate::numbers::{grouped, median_of, rounded};
use crate::result::{LoadResult, P50, P99};
use crate::stages::STAGES;
use crate::view::{Comparison, Entry, View};

/// A stage is named if its change is at least this share of the change in latency.
const STAGE_SHARE_MIN: f64 = 0.25;
/// If a latency could differ by more than this factor without showing, "no difference" would mislead.
const NOISE_MAX: f64 = 10.0;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Paragraph {
    pub headline: String,
    pub details: Vec<String>,
}

impl Paragraph {
    fn of(headline: String) -> Paragraph {
        Paragraph { headline, details: Vec::new() }
    }

    pub(crate) fn to_text(&self) -> String {
        self.details.iter().fold(self.headline.clone(), |text, detail| format!("{text}\n  - {detail}"))
    }
}

/// The commands' own remarks, and then the verdict on each entry that is compared with another.
pub(super) fn paragraphs(view: &View<'_>) -> Vec<Paragraph> {
    let mut all = Vec::new();
    for (label, run) in &view.runs {
        let prefix = if label.is_empty() { String::new() } else { format!("{label}: ") };
        all.extend(run.remarks.iter().map(|remark| Paragraph::of(format!("{prefix}{remark}"))));
    }
    for entry in &view.entries {
        all.extend(view.baseline_of(entry).map(|baseline| against(view, entry, baseline)));
    }
    if view.runs.len() > 1 {
        let is_paired = |index: usize| {
            view.entries[index].baseline.is_some() || view.entries.iter().any(|other| other.baseline == Some(index))
        };
        let details = Vec::from_iter(
            (0..view.entries.len()).filter(|index| !is_paired(*index)).map(|index| view.entries[index].name.clone()),
        );
        if !details.is_empty() {
            all.push(Paragraph {
                headline: "These are not compared, because only one run has them:".to_owned(),
                details,
            });
        }
    }
    all.extend(failures(view));
    all
}

fn against<'r>(view: &View<'r>, entry: &Entry<'r>, baseline: &Entry<'r>) -> Paragraph {
    let pair = format!("“{}” against “{}”", entry.name, baseline.name);
    let comparisons = view.comparisons(entry);
    let has_only_failures = |load: &LoadResult| load.failed > 0 && load.curves.is_empty();
    if [entry, baseline].iter().any(|entry| entry.side.loads.iter().all(has_only_failures)) {
        return Paragraph::of(format!("{pair}: they cannot be compared, because all sends of one failed."));
    }
    if comparisons.is_empty() {
        return Paragraph::of(format!("{pair}: they have no load in common."));
    }
    let details = Vec::from_iter(comparisons.iter().filter_map(difference));
    if !details.is_empty() {
        return Paragraph {
            headline: format!("{pair}: these differences exceed the noise, and no others do."),
            details,
        };
    }
    if comparisons.iter().all(|comparison| comparison.test.is_none()) {
        return Paragraph::of(format!("{pair}: the noise is unknown. It takes at least two rounds (--rounds)."));
    }
    let details = [P50, P99].into_iter().filter_map(|figure| resolution(&comparisons, figure)).collect();
    let is_scattered = |comparison: &Comparison<'_>| {
        [P50, P99].contains(&comparison.figures[1].name.as_str())
            && comparison.test.is_some_and(|test| test.noise > NOISE_MAX)
    };
    let headline = if comparisons.iter().any(is_scattered) {
        format!("{pair}: the rounds scatter too much for a verdict on latency; no difference exceeds the noise.")
    } else {
        format!("{pair}: no difference exceeds the noise.")
    };
    Paragraph { headline, details }
}

fn difference(comparison: &Comparison<'_>) -> Option<String> {
    let judgement = comparison.judgement()?.word();
    let Comparison { loads, figures: [base, own], .. } = comparison;
    let (before, after) = (median_of(&base.rounds)?, median_of(&own.rounds)?);
    let stage = stage_sentence(*loads, &own.name, after - before).map_or_else(String::new, |text| format!(" {text}"));
    let (load, name, unit) = (&loads[1].name, &own.name, &own.unit);
    Some(format!("{load}: {name} is {judgement}, {} {unit} against {} {unit}.{stage}", rounded(after), rounded(before)))
}

/// Names the stages whose same percentile has moved with the latency, the one that moved most first.
fn stage_sentence([base, own]: [&LoadResult; 2], figure: &str, change_ms: f64) -> Option<String> {
    if ![P50, P99].contains(&figure) || base.stages.is_empty() || own.stages.is_empty() {
        return None;
    }
    let mut moved = Vec::new();
    for stage in STAGES.iter().filter(|stage| stage.delays(own)) {
        let ms = |load: &LoadResult| stage.median_ms(load, figure);
        let moved_ms = ms(own).unwrap_or_default() - ms(base).unwrap_or_default();
        if moved_ms / change_ms >= STAGE_SHARE_MIN {
            moved.push((moved_ms, stage));
        }
    }
    moved.sort_by(|(a, _), (b, _)| b.abs().total_cmp(&a.abs()));
    let named = Vec::from_iter(moved.iter().map(|(ms, stage)| format!("{} ({ms:+.2} ms)", stage.name)));
    Some(match &named[..] {
        [] => "No stage of the broker explains it: look at the network, the client and waits for a core.".to_owned(),
        [only] => format!("It comes from the stage {only}."),
        [first, others @ ..] => format!("It comes from the stage {first}, and from {}.", others.join(" and ")),
    })
}

/// Says how large a difference in this figure could have gone unseen.
fn resolution(comparisons: &[Comparison<'_>], figure: &str) -> Option<String> {
    let of_figure = comparisons.iter().filter(|comparison| comparison.figures[1].name == figure);
    let noises = of_figure.filter_map(|comparison| Some((comparison.test?.noise, &comparison.loads[1].name)));
    let (noise, load) = noises.max_by(|(a, _), (b, _)| a.total_cmp(b))?;
    Some(format!(
        "{load}: {figure} could differ by a factor of {} without showing; more rounds narrow that.",
        rounded(noise)
    ))
}

fn failures(view: &View<'_>) -> Option<Paragraph> {
    let mut details = Vec::new();
    for entry in &view.entries {
        for load in entry.side.loads.iter().filter(|load| load.failed > 0) {
            details.push(format!("“{}”, {}: {}", entry.name, load.name, grouped(load.failed as f64)));
        }
    }
    let headline =
        "Some messages were refused or got no response, so these latencies are not those of a working system:";
    (!details.is_empty()).then(|| Paragraph { headline: headline.to_owned(), details })
}
