//! `--loads` of a comparison: the names of loads and scenarios, and the named sets of them.
use super::rows::{IN_SYNC, PAIRINGS, PROTOCOLS};
use crate::runner::load::{Load, Protocol, Servers};
use crate::runner::table::{self, LOADS};
use uringmq_config::typed;

const SHORT: &[&str] = &["closed", "open-10k", "sync-1x1", "sync-32x1", "drain", "memory", "start"];
/// The loads of `--loads manual` that precede those with backlogs.
const MANUAL: &[&str] = &["closed", "closed-100b", "batch", "large", "one", "open-10k", "open-30k", "drain"];
/// The scenarios that share the server of the plain loads.
pub(super) const BESIDE_PLAIN_LOADS: [&str; 3] = ["first", "idle", "memory"];
const OTHER_SCENARIOS: [&str; 4] = ["cold", "start", "start-large", "start-queues"];
/// `bench group` has these names for `one` and `closed`.
const DUPLICATES: [&str; 2] = ["round", "send"];

/// The value of `--loads`.
#[derive(Clone, Debug)]
pub(super) struct Chosen {
    pub(super) names: Vec<&'static str>,
    pub(super) schedule: Schedule,
}

/// How the servers are scheduled. The sets `manual` and `protocols` keep all servers running at once, and have their
/// own tables.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Schedule {
    OneSideAtATime,
    Manual,
    Protocols,
}

fn names_of(is_wanted: impl Fn(&Load) -> bool) -> Vec<&'static str> {
    LOADS.iter().filter(|load| is_wanted(load)).map(|load| load.name).collect()
}

fn lone_scenarios() -> Vec<&'static str> {
    [&BESIDE_PLAIN_LOADS[..], &OTHER_SCENARIOS].concat()
}

fn pairs() -> Vec<&'static str> {
    PAIRINGS.iter().map(|pairing| pairing.key).chain([IN_SYNC.name]).collect()
}

/// Parses `--loads`: comma-separated names, or one of the sets `short`, `manual`, `protocols`, `all` and `pairs`. `all`
/// leaves out what needs a second broker, or Apache's proxy.
pub(super) fn chosen(text: &str) -> Result<Chosen, String> {
    let is_in_all = |load: &Load| load.protocol == Protocol::Remoting && !DUPLICATES.contains(&load.name);
    let names = match text {
        "short" => SHORT.to_vec(),
        "manual" => [MANUAL, &names_of(|load| load.servers.have_backlogs())].concat(),
        "protocols" => {
            let mut names = PROTOCOLS.map(|load| load.name).to_vec();
            names.dedup();
            names
        }
        "all" => [names_of(is_in_all), lone_scenarios()].concat(),
        "pairs" => pairs(),
        list => listed(list)?,
    };
    let schedule = match text {
        "manual" => Schedule::Manual,
        "protocols" => Schedule::Protocols,
        _ => Schedule::OneSideAtATime,
    };
    Ok(Chosen { names, schedule })
}

fn listed(list: &str) -> Result<Vec<&'static str>, String> {
    let known = [names_of(|_| true), lone_scenarios(), pairs()].concat();
    let mut names = Vec::new();
    for item in typed::list(list).map_err(|why| why.to_string())? {
        match known.iter().find(|known| **known == item) {
            Some(name) => names.push(*name),
            None if item == "topics" => names.extend(names_of(|load| load.servers == Servers::WithManyTopics)),
            None => {
                let sets = "short, manual, protocols, all, pairs";
                let known = known.join(", ");
                return Err(format!("unknown load '{item}'; give one set ({sets}) or a list of: topics, {known}"));
            }
        }
    }
    // The drain reads what the closed loop has sent.
    if names.contains(&"drain") && !names.contains(&"closed") {
        names.push("closed");
    }
    Ok(names)
}

impl Chosen {
    /// The chosen rows of the table of loads, in its order.
    pub(super) fn loads(&self) -> impl Iterator<Item = Load> {
        LOADS.iter().copied().filter(|load| self.names.contains(&load.name))
    }

    pub(super) fn first_scenario(&self) -> Option<&'static str> {
        self.names.iter().copied().find(|name| table::find(name).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(text: &str) -> Result<Vec<&'static str>, String> {
        super::chosen(text).map(|chosen| chosen.names)
    }

    #[test]
    fn loads_are_chosen_by_name() {
        assert_eq!(chosen("one,drain").unwrap(), ["one", "drain", "closed"]);
        assert_eq!(chosen("short").unwrap(), SHORT);
        assert_eq!(
            chosen("pairs").unwrap(),
            ["pair-sync", "pair-sync-flush", "pair-async", "pair-async-flush", "catch-up"]
        );
        assert_eq!(chosen("closed,pair-sync,grpc-e2e").unwrap(), ["closed", "pair-sync", "grpc-e2e"]);
        assert_eq!(chosen("topics").unwrap().len(), 4);
        assert!(SHORT.iter().all(|name| chosen("all").unwrap().contains(name)));
        let refused = chosen("one,two").unwrap_err();
        assert!(refused.contains("'two'") && refused.contains("open-30k"), "{refused}");
    }
}
