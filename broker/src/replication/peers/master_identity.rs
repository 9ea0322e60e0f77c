//! Decides whether the broker at the master's address belongs to this slave's group.
//!
//! A group is identified by its cluster's name, its own name, and a random *id* that its replicas share.
//! The names must be equal. If the ids are not, the logs decide: a record holds its store host and time, so two groups
//! never share one. One group can come to have two ids, for example if a master creates an id during an upgrade and
//! dies before any slave has learned it.
use super::agree::{self, CURE, Disagreement, MasterLogClient};
use super::calls;
use crate::control::identity::{self, FINDING, OwnGroup};
use crate::control::registration::Master;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::identity::GroupIdentity;
use uringmq_proto::types::PhyOffset;

/// The most segments whose first records are compared. One is not enough, because it may be damaged.
const SAMPLES_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Logs {
    ShareRecord,
    Differ,
    NotComparable,
}

/// Asks the broker at `address` for its group.
pub(crate) async fn ask(shard: &Shard, address: &str) -> Result<Option<GroupIdentity>, Disagreement> {
    let master = Master { ha: String::new(), broker: address.to_owned() };
    let client = MasterLogClient::connect_unchecked(shard, &master).await?;
    Ok(identity::ask(&client.conn(), calls::TIMEOUT).await.map_err(calls::not_identified)?)
}

/// Fails if the broker at `address`, which has named the group `theirs`, is foreign. Otherwise adopts its id.
pub(crate) async fn check(shard: &Rc<Shard>, address: &str, theirs: &GroupIdentity) -> Result<(), Disagreement> {
    let own = OwnGroup::of(&shard.config()).identity();
    let remedy = if !own.has_names_of(theirs) {
        "Start this group's master, or correct brokerClusterName, brokerName or haMasterAddress and restart".to_owned()
    } else if !is_same_group(shard, address, &own, theirs).await? {
        format!(
            "Their logs have no record in common. To keep this log, stop that broker and {}. To give it up, {CURE}",
            promotion(shard)
        )
    } else {
        return Ok(());
    };
    let text = format!("the master at {address} belongs to {theirs}, but this slave to {own}. {remedy}");
    shard.findings.set(FINDING, Level::Fault, &text);
    Err(Disagreement::Settled(text))
}

fn promotion(shard: &Shard) -> &'static str {
    if shard.config().controller_mode {
        "let the controllers elect a replica of this group"
    } else {
        "start this group's master, or restart this slave with brokerId=0 and the master's brokerRole"
    }
}

async fn is_same_group(
    shard: &Rc<Shard>,
    address: &str,
    own: &GroupIdentity,
    theirs: &GroupIdentity,
) -> Result<bool, Disagreement> {
    if own.id.is_some() && own.id == theirs.id {
        return Ok(true);
    }
    let is_empty = shard.marks.written.load(Ordering::Acquire) == 0;
    let logs = if is_empty { Logs::NotComparable } else { compare_logs(shard, address).await? };
    let is_same = match logs {
        Logs::ShareRecord => true,
        Logs::Differ => false,
        Logs::NotComparable if theirs.contradicts(shard.config().group_ids.at_controllers.get()) => false,
        Logs::NotComparable => is_empty || !theirs.contradicts(own.id),
    };
    // A log with records takes another id only on proof.
    let may_adopt = is_same && (is_empty || logs == Logs::ShareRecord);
    if may_adopt && let Some(id) = theirs.id {
        identity::adopt(shard, id).await;
    }
    Ok(is_same)
}

async fn compare_logs(shard: &Rc<Shard>, address: &str) -> Result<Logs, Disagreement> {
    match compare_samples(shard, &Master { ha: String::new(), broker: address.to_owned() }).await {
        Err(Disagreement::Unknown(error)) if error.is_denial() => Ok(Logs::NotComparable),
        // A slave with `haMasterAddress` need not be able to reach the broker port.
        Err(Disagreement::Unknown(_)) if !shard.config().ha_master_address.is_empty() => Ok(Logs::NotComparable),
        outcome => outcome,
    }
}

async fn compare_samples(shard: &Rc<Shard>, master: &Master) -> Result<Logs, Disagreement> {
    let client = MasterLogClient::connect_unchecked(shard, master).await?;
    let there = client.bounds().await?;
    let common = there.min.max(shard.marks.min().0)..there.max.min(shard.marks.written.load(Ordering::Acquire));
    let last = Some(agree::last_record(shard).await?.0).filter(|last| common.contains(last));
    let firsts = common.step_by(shard.config().segment_bytes as usize).take(SAMPLES_MAX);
    let mut logs = Logs::NotComparable;
    for at in last.into_iter().chain(firsts) {
        let Some(record) = shard.stored_record(PhyOffset(at), 0).await? else { continue };
        if client.has(at, &record).await? {
            return Ok(Logs::ShareRecord);
        }
        logs = Logs::Differ;
    }
    Ok(logs)
}

/// Reports how far the master was checked.
pub(crate) fn report_accepted(shard: &Shard, theirs: Option<&GroupIdentity>) {
    let (level, text) = match theirs {
        Some(theirs) if theirs.id.is_some() => (Level::Fine, theirs.to_string()),
        Some(_) => {
            let text = "the master has no group id, or hides it from this slave's user, so only names and logs are \
                        compared; run UringMQ there, or give innerClientAuthenticationCredentials a super user";
            (Level::Warning, text.into())
        }
        None => {
            let text = "the master does not name its group, so this slave would follow any broker at its address; \
                        run UringMQ there, and check namesrvAddr and innerClientAuthenticationCredentials";
            (Level::Warning, text.into())
        }
    };
    shard.findings.set(FINDING, level, text);
}
