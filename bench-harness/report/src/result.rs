//! What an experiment has measured. The field names are those of a saved result, which later releases must read.
//!
//! A [`Run`] has *sides*, each a server with its settings. A side has a [`LoadResult`] for each load, and that has
//! *figures*, such as the p99, with a value for each round. The *floor* is what the disk allows without a broker
//! ([`crate::floor`]).
use crate::floor::{Floor, Times};
use crate::numbers::{Curve, grouped, latency_at, median_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const FORMAT: u32 = 1;

/// The names of the figures that the report itself looks for.
pub const RATE: &str = "Rate";
pub const P50: &str = "p50";
pub const P99: &str = "p99";
pub const P999: &str = "p99.9";
pub const CPU: &str = "CPU time a message";
pub const LATENESS: &str = "Generator's own delay, p99";

/// One run of a command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub format: u32,
    pub title: String,
    /// The command line that repeats the run.
    pub command: String,
    pub started: String,
    /// The options that shape the loads.
    pub method: Vec<Fact>,
    /// The host of the load generator.
    pub host: Vec<Fact>,
    pub floor: Option<Floor>,
    pub goal_p99_ms: Option<f64>,
    /// What the command itself has concluded, or must warn of.
    pub remarks: Vec<String>,
    pub sides: Vec<Side>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Fact {
    pub name: String,
    pub value: String,
    /// For a property of the host that costs latency: why, and the command that changes it.
    pub cost: Option<(String, String)>,
}

impl Fact {
    pub fn new(name: &str, value: impl ToString) -> Fact {
        Fact { name: name.to_owned(), value: value.to_string(), cost: None }
    }
}

/// A server with its settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Side {
    pub name: String,
    pub server: ServerFacts,
    /// Whether it only shows a limit of the machine, as the null server does. No verdict is given on it.
    pub is_yardstick: bool,
    pub loads: Vec<LoadResult>,
}

impl Side {
    pub fn load(&self, name: &str) -> Option<&LoadResult> {
        self.loads.iter().find(|load| load.name == name)
    }
}

/// What a broker says about itself. Both parts are empty if it does not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerFacts {
    pub build: String,
    /// Its running configuration, with secrets masked.
    pub settings: BTreeMap<String, String>,
}

/// What a send waits for on the disk, which selects its floor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskWait {
    /// The server responds from memory, or it is not known what it does.
    #[default]
    Nothing,
    Write,
    Sync,
}

impl DiskWait {
    pub fn of(server: &ServerFacts) -> DiskWait {
        let setting = |key: &str| server.settings.get(key).map(String::as_str);
        match (setting("flushDiskType"), setting("asyncFlushAck")) {
            (Some("SYNC_FLUSH"), _) => DiskWait::Sync,
            (_, Some("WRITE")) => DiskWait::Write,
            _ => DiskWait::Nothing,
        }
    }

    pub fn floor(self, floor: &Floor) -> Option<&Times> {
        match self {
            DiskWait::Nothing => None,
            DiskWait::Write => Some(&floor.write),
            DiskWait::Sync => Some(&floor.sync),
        }
    }
}

/// All rounds of one load on one side.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadResult {
    /// Loads of one name are compared with each other.
    pub name: String,
    /// The rate of an open loop.
    pub offered_per_s: Option<f64>,
    /// Whether it differs from the side's other such loads only in its rate, so that a chart can join them.
    pub is_on_load_curve: bool,
    pub ends_at_receipt: bool,
    pub waits_for: DiskWait,
    /// The rounds in which the whole machine paused.
    pub paused_rounds: usize,
    /// The messages of all rounds that were refused, or got no response.
    pub failed: u64,
    pub figures: Vec<Figure>,
    /// The latencies of each round.
    pub curves: Vec<Curve>,
    /// By the broker's name for the stage.
    pub stages: BTreeMap<String, StageTimes>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    pub name: String,
    pub unit: String,
    /// `None` for a figure that gets no verdict.
    pub better: Option<Better>,
    pub rounds: Vec<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    Higher,
    Lower,
}

/// A value for each round in which the stage occurred.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StageTimes {
    pub p50_ms: Vec<f64>,
    pub p99_ms: Vec<f64>,
}

/// The time of a stage in one round.
#[derive(Clone, Debug, PartialEq)]
pub struct StageTime {
    pub key: String,
    /// How often it occurred.
    pub count: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl LoadResult {
    pub fn open(rate: f64) -> LoadResult {
        let name = format!("{} msg/s", if rate < 10.0 { rate.to_string() } else { grouped(rate) });
        LoadResult { name, offered_per_s: Some(rate), is_on_load_curve: true, ..LoadResult::default() }
    }

    pub fn figure(&self, name: &str) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.name == name)
    }

    pub fn median(&self, figure: &str) -> Option<f64> {
        median_of(&self.figure(figure)?.rounds)
    }

    /// The median over the rounds of each percentile.
    pub fn median_curve(&self) -> Curve {
        let at = |&(percentile, _): &(f64, f64)| {
            let rounds = Vec::from_iter(self.curves.iter().filter_map(|curve| latency_at(curve, percentile)));
            Some((percentile, median_of(&rounds)?))
        };
        self.curves.first().into_iter().flatten().filter_map(at).collect()
    }

    pub fn rounds(&self) -> usize {
        self.figures.iter().map(|figure| figure.rounds.len()).max().unwrap_or_default()
    }

    /// Adds a round's value to a figure.
    pub fn record(&mut self, name: &str, unit: &str, better: Option<Better>, value: f64) {
        if !value.is_finite() {
            return;
        }
        match self.figures.iter_mut().find(|figure| figure.name == name) {
            Some(figure) => figure.rounds.push(value),
            None => {
                self.figures.push(Figure { name: name.to_owned(), unit: unit.to_owned(), better, rounds: vec![value] })
            }
        }
    }

    pub fn record_stages(&mut self, stages: &[StageTime]) {
        for StageTime { key, p50_ms, p99_ms, .. } in stages {
            let times = self.stages.entry(key.clone()).or_default();
            times.p50_ms.push(*p50_ms);
            times.p99_ms.push(*p99_ms);
        }
    }
}
