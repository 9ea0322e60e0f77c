//! Lists what differed between two runs: their hosts, floors, methods, builds and settings.
use crate::numbers::{grouped, latency_at, rounded};
use crate::result::{Fact, Run, Side};
use crate::view::View;
use std::collections::BTreeMap;

/// A floor that has moved by less is the same, as far as half a second can tell.
const FLOOR_RATIO_MIN: f64 = 1.3;
pub(super) const MISSING: &str = "(none)";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub subject: String,
    /// Before and after.
    pub values: [String; 2],
}

/// Empty for a view of one run.
pub(super) fn between_runs(view: &View<'_>) -> Vec<Difference> {
    let [(_, before), (_, after)] = view.runs[..] else { return Vec::new() };
    let by_name =
        |facts: &[Fact]| BTreeMap::from_iter(facts.iter().map(|fact| (fact.name.clone(), fact.value.clone())));
    let mut all = of_tables("Host", [before, after].map(|run| by_name(&run.host)));
    all.extend(of_floors([before, after]));
    all.extend(of_tables("Method", [before, after].map(|run| by_name(&run.method))));
    for entry in &view.entries {
        let Some(baseline) = view.baseline_of(entry) else { continue };
        // A sweep has many pairs, which mostly differ in the same way.
        for difference in of_sides([baseline.side, entry.side]) {
            if !all.contains(&difference) {
                all.push(difference);
            }
        }
    }
    all
}

fn of_sides(sides: [&Side; 2]) -> Vec<Difference> {
    let mut all =
        of_tables("Server", sides.map(|side| BTreeMap::from([("build".to_owned(), side.server.build.clone())])));
    let [before, after] = sides.map(|side| side.server.settings.clone());
    if before.is_empty() || after.is_empty() {
        let values = [before, after].map(|all| if all.is_empty() { "unknown" } else { "known" }.to_owned());
        all.push(Difference { subject: "Settings".to_owned(), values });
        return all;
    }
    // Two products, or two releases, have hundreds of keys that the other lacks.
    let shared = |own: &BTreeMap<String, String>, other: &BTreeMap<String, String>| {
        BTreeMap::from_iter(own.clone().into_iter().filter(|(key, _)| other.contains_key(key)))
    };
    let [shared_before, shared_after] = [shared(&before, &after), shared(&after, &before)];
    let own_keys = [before.len() - shared_before.len(), after.len() - shared_after.len()];
    all.extend(of_tables("Setting", [shared_before, shared_after]));
    if own_keys != [0, 0] {
        all.push(Difference {
            subject: "Keys that the other lacks".to_owned(),
            values: own_keys.map(|count| count.to_string()),
        });
    }
    all
}

fn of_tables(kind: &str, tables: [BTreeMap<String, String>; 2]) -> Vec<Difference> {
    let names = std::collections::BTreeSet::from_iter(tables.iter().flat_map(BTreeMap::keys));
    let difference = |name: &String| Difference {
        subject: format!("{kind}: {name}"),
        values: tables.each_ref().map(|table| table.get(name).map_or(MISSING, String::as_str).to_owned()),
    };
    names.into_iter().map(difference).filter(|Difference { values: [a, b], .. }| a != b).collect()
}

fn of_floors(runs: [&Run; 2]) -> Vec<Difference> {
    let [Some(before), Some(after)] = runs.map(|run| run.floor.as_ref()) else { return Vec::new() };
    let has_moved = |[a, b]: [f64; 2]| a.max(b) > a.min(b) * FLOOR_RATIO_MIN;
    let mut all = Vec::new();
    for (name, times) in [("write", [&before.write, &after.write]), ("sync", [&before.sync, &after.sync])] {
        let medians = times.map(|times| latency_at(&times.percentiles_ms, 50.0).unwrap_or_default());
        if has_moved(medians) {
            all.push(Difference {
                subject: format!("Floor: {name}, p50"),
                values: medians.map(|ms| rounded(ms) + " ms"),
            });
        }
    }
    let rates = [before.bytes_per_s, after.bytes_per_s];
    if has_moved(rates) {
        all.push(Difference {
            subject: "Floor: the disk's rate".to_owned(),
            values: rates.map(|rate| grouped(rate / 1e6) + " MB/s"),
        });
    }
    all
}
