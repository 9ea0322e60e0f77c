//! What a broker has found out about itself and its group. Any shard or thread may write it. The log, `doctor`, the
//! metrics and the controller read it. Findings are not stored, so each start makes its own.
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use tracing::{debug, error, info, warn};
pub use uringmq_monitor::findings::Level;
use uringmq_monitor::findings::runtime_info_row;
use uringmq_monitor::metrics::{Metrics, names};

/// The kind of finding that reports damage to the consume queues or the key index.
pub const DERIVED_SCRUB: &str = "derivedScrub";
/// The kind of finding that reports tables which may differ from those of the group.
pub const TABLES: &str = "tables";

/// The level and text of each kind of finding. Kinds are constants, which bounds the table.
type Table = BTreeMap<&'static str, (Level, String)>;

#[derive(Debug, Default)]
pub struct Findings(ArcSwap<Table>);

impl Findings {
    /// Replaces the finding of this kind, and logs it if it has changed. The text of a problem includes its remedy.
    pub fn set(&self, kind: &'static str, level: Level, text: impl Into<String>) {
        let finding = (level, text.into());
        if self.0.load().get(kind) == Some(&finding) {
            return;
        }
        let text = finding.1.as_str();
        match level {
            Level::Fine if self.is_problem(kind) => info!(text, "finding {kind} is settled"),
            Level::Fine => debug!(text, "finding {kind}"),
            Level::Warning => warn!(text, "finding {kind}"),
            _ => error!(text, "finding {kind}"),
        }
        self.change(|table| drop(table.insert(kind, finding.clone())));
    }

    pub fn clear(&self, kind: &'static str) {
        if self.is_problem(kind) {
            info!("finding {kind} is settled");
        }
        if self.level(kind).is_some() {
            self.change(|table| drop(table.remove(kind)));
        }
    }

    pub fn level(&self, kind: &str) -> Option<Level> {
        self.0.load().get(kind).map(|(level, _)| *level)
    }

    pub fn text(&self, kind: &str) -> Option<String> {
        self.0.load().get(kind).map(|(_, text)| text.clone())
    }

    /// Says what this replica lacks that a peer may have; `None` if it is complete.
    pub fn missing(&self) -> Option<String> {
        self.0.load().values().find(|(level, _)| *level == Level::Incomplete).map(|(_, text)| text.clone())
    }

    pub fn runtime_info(&self) -> Vec<(String, String)> {
        self.0.load().iter().map(|(kind, (level, text))| runtime_info_row(kind, *level, text)).collect()
    }

    pub fn add_metrics(&self, out: &mut Metrics) {
        for (kind, (level, _)) in self.0.load().iter() {
            out.add(names::FINDING, &[kind, level.name()], 1.0);
        }
    }

    fn is_problem(&self, kind: &str) -> bool {
        self.level(kind).is_some_and(|level| level != Level::Fine)
    }

    fn change(&self, edit: impl Fn(&mut Table)) {
        self.0.rcu(|table| {
            let mut table = Table::clone(table);
            edit(&mut table);
            table
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_incomplete_replica_lacks_something() {
        let findings = Findings::default();
        findings.set(DERIVED_SCRUB, Level::Fault, "damage");
        for (level, missing) in
            [(Level::Warning, None), (Level::Incomplete, Some("text")), (Level::Fault, None), (Level::Fine, None)]
        {
            findings.set(TABLES, level, "text");
            assert_eq!(findings.missing().as_deref(), missing);
            assert_eq!(findings.runtime_info().len(), 2, "a finding replaces that of its kind");
        }
    }

    #[test]
    fn clearing_a_finding_leaves_the_others() {
        let findings = Findings::default();
        findings.set(DERIVED_SCRUB, Level::Warning, "damage");
        findings.set(TABLES, Level::Incomplete, "stale");
        findings.clear(TABLES);
        assert_eq!(findings.runtime_info(), [runtime_info_row(DERIVED_SCRUB, Level::Warning, "damage")]);
        assert_eq!(findings.missing(), None);
    }
}
