//! Arranges one run, or the runs before and after a change, for the verdicts and the page.
//!
//! A run has sides, each a server with its settings. A side has loads, and a load has figures, such as its p99, with a
//! value for each round. The view pairs each side with its *baseline*, the side against which it is judged, and
//! [`Comparison::judgement`] says whether a figure is better or worse than there.
use crate::floor::Times;
use crate::noise::{RATIO_MIN, RATIO_MIN_BETWEEN_RUNS, Test};
use crate::result::{Better, Figure, LoadResult, Run, Side};

pub struct View<'r> {
    /// Each run with its label, which is empty if there is one run.
    pub(crate) runs: Vec<(&'static str, &'r Run)>,
    pub(crate) entries: Vec<Entry<'r>>,
}

/// A side of one of the runs.
pub(super) struct Entry<'r> {
    pub name: String,
    pub run: &'r Run,
    pub side: &'r Side,
    /// The index of the entry with which this one is compared.
    pub baseline: Option<usize>,
}

/// Results that share a table and a chart: the sides under one load, or the loads of a single side.
pub(super) struct Panel<'v> {
    pub title: String,
    pub rows: Vec<Row<'v>>,
}

pub(super) struct Row<'v> {
    pub name: &'v str,
    pub entry: &'v Entry<'v>,
    pub load: &'v LoadResult,
}

impl<'v> Row<'v> {
    pub(crate) fn floor(&self) -> Option<&'v Times> {
        self.load.waits_for.floor(self.entry.run.floor.as_ref()?)
    }
}

/// A figure that an entry and its baseline both have.
pub(super) struct Comparison<'r> {
    /// The baseline's, and then the entry's own. The same goes for `figures`.
    pub loads: [&'r LoadResult; 2],
    pub figures: [&'r Figure; 2],
    /// `None` if the rounds cannot be tested: see [`Test::of`].
    pub test: Option<Test>,
}

impl Comparison<'_> {
    /// How the entry compares with its baseline, or `None` unless the difference exceeds the noise.
    pub(crate) fn judgement(&self) -> Option<Judgement> {
        let test = self.test.filter(|test| test.differs())?;
        let [_, own] = self.figures;
        let change = if test.is_higher() { Better::Higher } else { Better::Lower };
        Some(if own.better? == change { Judgement::Better } else { Judgement::Worse })
    }
}

#[derive(Clone, Copy)]
pub(super) enum Judgement {
    Better,
    Worse,
}

impl Judgement {
    /// Also the name of its class in `page.css`.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Judgement::Better => "better",
            Judgement::Worse => "worse",
        }
    }
}

impl<'r> View<'r> {
    /// Each side is compared with the first.
    pub fn of(run: &'r Run) -> View<'r> {
        let first = run.sides.iter().position(|side| !side.is_yardstick);
        let entry = |(index, side): (usize, &'r Side)| {
            let is_compared = !side.is_yardstick && first != Some(index);
            Entry { name: side.name.clone(), run, side, baseline: if is_compared { first } else { None } }
        };
        View { runs: vec![("", run)], entries: run.sides.iter().enumerate().map(entry).collect() }
    }

    /// Each side is compared with the side of its name in the earlier run. Single sides are compared in any case.
    pub fn before_and_after(before: &'r Run, after: &'r Run) -> View<'r> {
        let are_single = before.sides.len() == 1 && after.sides.len() == 1;
        let entry = |label: &str, run, side: &'r Side, baseline| {
            let name = if are_single && before.sides[0].name == after.sides[0].name {
                label.to_owned()
            } else {
                format!("{label}: {}", side.name)
            };
            Entry { name, run, side, baseline }
        };
        let mut unpaired = Vec::from_iter(&after.sides);
        let mut entries = Vec::new();
        for side in &before.sides {
            entries.push(entry("before", before, side, None));
            if let Some(found) = unpaired.iter().position(|other| are_single || other.name == side.name) {
                entries.push(entry("after", after, unpaired.remove(found), Some(entries.len() - 1)));
            }
        }
        entries.extend(unpaired.into_iter().map(|side| entry("after", after, side, None)));
        View { runs: vec![("before", before), ("after", after)], entries }
    }

    pub(crate) fn baseline_of(&self, entry: &Entry<'_>) -> Option<&Entry<'r>> {
        self.entries.get(entry.baseline?)
    }

    pub(crate) fn ratio_min(&self) -> f64 {
        if self.runs.len() == 1 { RATIO_MIN } else { RATIO_MIN_BETWEEN_RUNS }
    }

    pub(crate) fn comparisons(&self, entry: &Entry<'r>) -> Vec<Comparison<'r>> {
        let Some(baseline) = self.baseline_of(entry) else { return Vec::new() };
        let mut all = Vec::new();
        for load in &entry.side.loads {
            let Some(base_load) = baseline.side.load(&load.name) else { continue };
            for figure in load.figures.iter().filter(|figure| figure.better.is_some()) {
                let Some(base_figure) = base_load.figure(&figure.name) else { continue };
                all.push(Comparison { loads: [base_load, load], figures: [base_figure, figure], test: None });
            }
        }
        let count = all.len();
        for Comparison { figures: [base, own], test, .. } in &mut all {
            *test = Test::of(&base.rounds, &own.rounds, count, self.ratio_min());
        }
        all
    }

    pub(crate) fn panels(&self) -> Vec<Panel<'_>> {
        if let [entry] = &self.entries[..] {
            let rows = entry.side.loads.iter().map(|load| Row { name: &load.name, entry, load }).collect();
            return vec![Panel { title: "Results".to_owned(), rows }];
        }
        let mut panels = Vec::<Panel<'_>>::new();
        for entry in &self.entries {
            for load in &entry.side.loads {
                let row = Row { name: &entry.name, entry, load };
                match panels.iter_mut().find(|panel| panel.title == load.name) {
                    Some(panel) => panel.rows.push(row),
                    None => panels.push(Panel { title: load.name.clone(), rows: vec![row] }),
                }
            }
        }
        panels
    }
}
