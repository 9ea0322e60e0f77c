//! Gives an empty node the settings that the nodes of its group share, since its `node.conf` may be lost with its disk.
//! `founding.rs` calls this before the node starts a controller or a broker.
//!
//! The values come from a running broker, if possible the master. Otherwise they come from the [`Card`] of a peer,
//! which has them as of that node's start. They are written into this node's file, where they stay like any other line.
//! A key that the operator has set here is kept, because a change may be rolling through the group. But a node with
//! another size of segments cannot copy the log, so it waits.
use super::args::NodeArgs;
use super::backup::TierState;
use super::calls;
use super::card::{Card, Store};
use super::group::Group;
use super::settings::{Assignment, NodeSettings, Shared};
use super::waiting::{Setback, Step};
use tracing::info;
use uringmq_admin::cluster::agreement::SEGMENT_SIZE;
use uringmq_config::settings::file;
use uringmq_config::settings::listed::Settings;
use uringmq_proto::body::nodes::host_of;
use uringmq_security::Transport;

/// Succeeds unless the empty node `own` is set to another size of segments than `peer` has.
pub(super) fn check(args: &NodeArgs, own: &Card, peer: &Card) -> Step<()> {
    if own.store != Store::Empty {
        return Ok(());
    }
    lacking(&load(args)?, &peer.settings).map(drop)
}

/// Saves the settings of `group` that an empty node lacks, and returns its card with them.
pub(super) fn take(args: &NodeArgs, own: Card, peer: &Card, group: &Group, transport: &Transport) -> Step<Card> {
    if own.store != Store::Empty {
        return Ok(own);
    }
    let mut settings = load(args)?;
    let running = of_running_broker(transport, group, &peer.address);
    let rows = lacking(&settings, running.as_ref().unwrap_or(&peer.settings))?;
    if !rows.is_empty() {
        let lines = Vec::from_iter(rows.iter().map(|(key, value)| format!("{key}={value}"))).join(", ");
        let path = settings.path().to_owned();
        let not_taken = |why: &dyn std::fmt::Display| {
            Setback::Wait(format!("its group has {lines}, which cannot be added to {}: {why}", path.display()))
        };
        settings = settings.with_rows(args, &rows).map_err(|error| not_taken(&error))?;
        file::save(&path, &rows).map_err(|error| not_taken(&format!("{error}. Add those lines yourself")))?;
        info!(path = %path.display(), "took the settings of its group: {lines}");
    }
    Ok(Card { settings: settings.shared(), tier: TierState::unread(&settings.broker.config), ..own })
}

/// Reads the file again, so that a waiting node goes on once the operator has corrected it.
fn load(args: &NodeArgs) -> Step<NodeSettings> {
    NodeSettings::load(args, &Assignment::default()).map_err(|error| Setback::Wait(error.to_string()))
}

/// The running values include the changes since a node's start. The NameServer of `peer` finds them even while the
/// controllers have no leader, as just after the loss of a host.
fn of_running_broker(transport: &Transport, group: &Group, peer: &str) -> Option<Shared> {
    let mut brokers = calls::registered_brokers(transport, peer, &group.name)?;
    brokers.retain(|address| !group.is_adding(host_of(address)));
    let config = brokers.iter().find_map(|address| calls::broker_config(transport, address).ok())?;
    // A default may follow from the host or the release, so it is not copied.
    let is_set = |key: &str| config.get(&format!("{key}.source")).is_some_and(|it| !it.ends_with("the default"));
    Some(Shared::select(&config, is_set))
}

/// The values of `group` that differ from this node's, and that its operator has not set.
fn lacking(own: &NodeSettings, group: &Shared) -> Step<Vec<(String, String)>> {
    let values = own.broker.config.values(1);
    let mut rows = Vec::new();
    for (key, value) in group.rows() {
        let Some(present) = values.get(key).filter(|present| *present != value) else { continue };
        if !own.given.keys.contains(key.as_str()) {
            rows.push((key.clone(), value.clone()));
        } else if key == SEGMENT_SIZE {
            return Err(Setback::Wait(format!(
                "{key} is {present} in this node's settings, but {value} in its group, so it could not copy the \
                 commit log. Remove that key, or give it the group's value"
            )));
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::settings::tests::of_text;

    /// The lines that a node with the file `own` takes from a peer with the file `peer`.
    fn taken(own: &str, peer: &str) -> Option<String> {
        let rows = lacking(&of_text(own), &of_text(peer).shared()).ok()?;
        Some(Vec::from_iter(rows.iter().map(|(key, value)| format!("{key}={value}"))).join(" "))
    }

    #[test]
    fn an_empty_node_takes_the_shared_keys_that_it_does_not_set() {
        for line in ["mappedFileSizeCommitLog=8388608", "flushDiskType=ASYNC_FLUSH", "tieredStoreUrl=file:///tier"] {
            assert_eq!(taken("", line).unwrap(), line);
        }
        assert_eq!(taken("", "").unwrap(), "");
        assert_eq!(taken("maxMessageSize=5000", "maxMessageSize=6000").unwrap(), "");
    }

    #[test]
    fn secrets_and_the_keys_of_a_host_or_of_the_state_log_are_not_shared() {
        let peer = "metricsToken=secret\nshards=1\nlistenPort=20911\nstorePathCommitLog=/log\nfileReservedTime=999\n\
                    brokerName=other\ntotalReplicas=7\ntls.server.mode=disabled";
        assert_eq!(of_text(peer).shared(), of_text("").shared());
    }

    #[test]
    fn a_node_that_sets_another_size_of_segments_waits() {
        assert_eq!(taken("mappedFileSizeCommitLog=8388608", ""), None);
        assert_eq!(taken("mappedFileSizeCommitLog=8388608", "mappedFileSizeCommitLog=1048576"), None);
        assert_eq!(taken("mappedFileSizeCommitLog=8388608", "mappedFileSizeCommitLog=8388608").unwrap(), "");
    }
}
