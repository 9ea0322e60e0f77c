//! Decides when a member of a group may start with an empty store, as after the loss of its disk. `founding.rs` asks.
//!
//! After the loss of several nodes, the others may lack acknowledged messages. The node then waits for an operator's
//! *consent*, which is the file [`CONSENT_FILE`] in its directory. If the tier may have more than the surviving
//! replicas, the file must also contain the word `tier`.
use super::backup::TierState;
use super::calls;
use super::card::{Card, Store};
use super::group::Group;
use super::waiting::{Setback, Step};
use std::fs;
use std::path::Path;
use uringmq_broker_rules::config::HostPort;
use uringmq_proto::store_files;
use uringmq_security::Transport;

pub(super) const CONSENT_FILE: &str = store_files::ACCEPT_LOSS.name();
/// With this word in it, that file also gives up what only the tier has.
const TIER_WORD: &str = "tier";

/// The host of the group's master, if the controllers have a leader and hear from it.
pub(super) fn live_master(transport: &Transport, group: &Group) -> Option<String> {
    let replicas = calls::replicas(transport, group).ok()?;
    let master =
        replicas.in_sync_replicas.iter().find(|it| it.alive && Some(it.broker_id) == replicas.master_broker_id)?;
    Some(master.broker_address.parse::<HostPort>().ok()?.host)
}

/// Holds an empty node back unless all others have their data, or one of them still serves as the master. Two replicas
/// are enough to acknowledge a message, and two of three controllers to change the SyncStateSet, so after two losses
/// nobody else can tell whether the rest is current.
///
/// `cards` are those of the voters that have responded, this node included. `obstacles` say why the others have not.
pub(super) fn check_may_start_empty(
    own: &Card,
    cards: &[Card],
    obstacles: &[String],
    consent: &Path,
    live_master: impl FnOnce() -> Option<String>,
) -> Step<()> {
    let has_served = |card: &Card| card.store == Store::Replica && card.group.is_some() && card.first_master.is_none();
    let consent_text = fs::read_to_string(consent).ok();
    // A group that has never served has nothing to lose.
    if own.store != Store::Empty || !cards.iter().any(has_served) {
        return Ok(());
    }
    if !obstacles.is_empty() && consent_text.is_none() {
        return Err(Setback::Wait(format!("an empty node needs all peers: {}", obstacles.join("; "))));
    }
    let empty = Vec::from_iter(cards.iter().filter(|card| card.store == Store::Empty).map(|card| &*card.address));
    let is_only_loss = empty.len() == 1 && obstacles.is_empty();
    let has_data = |host: String| cards.iter().any(|card| card.address == host && has_served(card));
    if is_only_loss || live_master().is_some_and(has_data) {
        return Ok(());
    }
    if consent_text.as_ref().is_some_and(|text| text.contains(TIER_WORD)) {
        return Ok(());
    }
    check_tier(cards.iter().filter(|card| has_served(card)), consent)?;
    if consent_text.is_some() {
        return Ok(());
    }
    Err(Setback::Wait(format!(
        "{} are empty or still catching up, so the other nodes may lack acknowledged messages. Check that the volumes \
         are mounted. If the disks are lost and the group has a backup, that may have more than those nodes: \
         see `uringmq store restore` in docs/operate/backup.md. To go on with only what they have, create the file {} \
         on each empty node",
        empty.join(" and "),
        consent.display()
    )))
}

/// Fails unless one of the `replicas` has all that the tier has, or none has a tier.
fn check_tier<'a>(replicas: impl Iterator<Item = &'a Card>, consent: &Path) -> Step<()> {
    let mut doubt = None;
    for card in replicas {
        match &card.tier {
            Some(TierState::NotAhead) => return Ok(()),
            Some(TierState::Unread) => doubt = Some(format!("{} is reading the tier", card.address)),
            Some(TierState::MayBeAhead(why)) => {
                doubt = Some(format!(
                    "several nodes are lost, and {} reports that {why}. Check that the volumes are mounted. If the disks \
                     are lost, run `uringmq store restore` as docs/operate/backup.md describes. To give up what only the \
                     tier has, write `{TIER_WORD}` into the file {} on each empty node",
                    card.address,
                    consent.display()
                ));
            }
            None => {}
        }
    }
    doubt.map_or(Ok(()), |why| Err(Setback::Wait(why)))
}
