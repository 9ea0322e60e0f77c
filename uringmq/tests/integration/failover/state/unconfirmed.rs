//! Tests state changes that no slave confirms. The response reports this, and the change is either replicated later or
//! undone by truncation.
use super::{await_running_in_sync, elect_another, established, next_master, start};
use crate::common::group::{Group, NEVER_SHRINKS};
use crate::common::halves::{self, COMMIT, ROLLBACK};
use crate::common::security::{as_acl_super_user, login};
use crate::common::state::{GroupQueue, assert_not_replicated, bodies, count_in_log, queue_count, shards};
use crate::common::workloads::deliveries::miscounted;
use crate::common::workloads::tables::{self, READERS, Stage, is_admitted};
use crate::common::{End, Node};
use uringmq_kit::{Client, Pop, props, send_ext, wait_for};
use uringmq_proto::codes::request::*;
use uringmq_proto::command::OwnedCommand;

/// Stops the slave and shortens the master's `slaveTimeout`. After a clean stop, the slave can be elected without the
/// other broker.
fn stop_slave(group: &mut Group, client: &mut Client) {
    assert!(group.brokers[1].stop().success());
    client.update_config("slaveTimeout=20");
}

/// Stops or kills the master, starts the stopped slave as the new master, and waits until the former master has
/// truncated its log and rejoined as a slave. Unlike a kill, a clean stop persists all metadata and delivery progress.
fn depose(group: &mut Group, end: End) {
    let (_, epoch) = group.master();
    end.apply(&mut group.brokers[0]);
    group.brokers[1].launch();
    next_master(group, epoch);
    group.brokers[0].start();
    await_running_in_sync(group);
    assert!(group.brokers[0].log().contains("truncating this slave's commit log"));
}

fn truncation_undoes_changes(name: &str, end: End, master_shards: usize) {
    let _root = as_acl_super_user();
    let (mut group, mut client) = established(name, &(shards(master_shards) + NEVER_SHRINKS), &shards(2));
    stop_slave(&mut group, &mut client);
    tables::change(&mut client, assert_not_replicated);
    assert!(!READERS.lock(&mut client, "first"));
    depose(&mut group, end);
    tables::assert_at_master(&group.brokers[1], Stage::Established);

    let mut client = elect_another(&mut group);
    tables::assert_at_master(&group.brokers[0], Stage::Established);
    assert!(READERS.lock(&mut client, "second"));
    assert_eq!(["Deleted", "Recreated"].map(|topic| client.bounds(topic, 0)), [(0, 2), (0, 3)]);
    await_running_in_sync(&group);
    tables::await_at_slave(&group.brokers[1], Stage::Established);
    let next = ["Deleted", "Recreated", "Created"].map(|topic| client.sent(topic, 0, "", b"next").queue_offset);
    assert_eq!(next, [2, 3, 0]);
    group.no_panic();
}

#[test]
fn truncation_undoes_the_changes_of_a_killed_master() {
    truncation_undoes_changes("state-undone-kill", End::Killed, 8);
}

#[test]
fn truncation_undoes_the_changes_of_a_stopped_master() {
    truncation_undoes_changes("state-undone-stop", End::Stopped, 2);
}

fn truncated_deliveries_are_made_once(name: &str, end: End, of_slave: &str) {
    const KINDS: [(&str, (&str, &str)); 2] = [("Timers", ("TIMER_DELAY_MS", "2000")), ("Delays", ("DELAY", "1"))];
    let _root = as_acl_super_user();
    let (mut group, mut client) = established(name, &format!("{NEVER_SHRINKS}\nmessageDelayLevel=2s"), of_slave);
    let body = |topic: &str, n: usize| format!("body {n} of {topic}");
    let send = |client: &mut Client, n: usize| {
        for (topic, property) in KINDS {
            client.sent(topic, 0, &props(&[property]), body(topic, n).as_bytes());
        }
    };
    (0..3).for_each(|n| send(&mut client, n));
    let half = halves::send_half(&mut client, "Resized", 0, "producers", "half", &[]);
    stop_slave(&mut group, &mut client);
    halves::try_end(&mut client, "producers", &half, COMMIT, false);
    for (topic, _) in KINDS {
        wait_for("an unconfirmed delivery", || count_in_log(&group.brokers[0], &body(topic, 0)) > 1);
    }
    depose(&mut group, end);

    let mut client = elect_another(&mut group);
    halves::end(&mut client, "producers", &half, COMMIT);
    send(&mut client, 3);
    for (topic, _) in KINDS {
        assert_eq!(miscounted(&mut client, topic, &[0, 1, 2, 3].map(|n| body(topic, n))), None);
    }
    assert_eq!(bodies(&mut client, "Resized"), ["half"]);
    group.no_panic();
}

#[test]
fn truncated_deliveries_are_made_once_by_the_next_master() {
    truncated_deliveries_are_made_once("state-redelivered-next", End::Killed, "");
}

#[test]
fn truncated_deliveries_are_made_once_by_the_same_broker_when_it_leads_again() {
    truncated_deliveries_are_made_once("state-redelivered-same", End::Stopped, "timerStopDequeue=true");
}

#[test]
fn consumers_and_producers_learn_that_their_progress_is_not_replicated() {
    let (mut group, mut client) = start("state-unconfirmed", 2, &format!("{NEVER_SHRINKS}\nrecallMessageEnable=true"));
    let (client, GroupQueue { group: readers, topic, .. }) = (&mut client, READERS);
    client.create_topic(topic, 1);
    client.send_many(topic, 0, "", 3);
    let popped = client.pop_all(&Pop { invisible_ms: 600_000, ..Pop::of(topic, readers) }, 3);
    let halves = [COMMIT, ROLLBACK].map(|how| (how, halves::send_half(client, topic, 0, "producers", how, &[])));
    let properties = props(&[("UNIQ_KEY", "timer"), ("TIMER_DELAY_MS", "600000")]);
    let timer = client.ok(SEND_MESSAGE_V2, &send_ext(topic, "0", &properties, "0"), b"timer");
    stop_slave(&mut group, client);

    assert_not_replicated("ack", client.ack(readers, &popped[0]));
    let fields = [("extraInfo", &*popped[1].handle), ("offset", "1"), ("invisibleTime", "500000")];
    let opaque = READERS.ask(client, CHANGE_MESSAGE_INVISIBLETIME, 0, &fields);
    assert_not_replicated("change of the invisible time", client.answer_to(opaque));
    let offset = popped[2].message.phy_offset.to_string();
    let fields = [("group", readers), ("offset", &offset), ("delayLevel", "0"), ("unitMode", "false")];
    assert_not_replicated("send-back", client.call(CONSUMER_SEND_MSG_BACK, &fields, b""));
    let fields = [("topic", topic), ("recallHandle", timer.get("recallHandle").expect("a handle"))];
    assert_not_replicated("recall", client.call(RECALL_MESSAGE, &fields, b""));
    let opaque = client.ask_pop(&Pop { attempt: "first", ..Pop::of(topic, "orderly") });
    assert_not_replicated("ordered pop", client.answer_to(opaque));
    // A retry finds nothing left to change, but the first attempt is still unconfirmed.
    for attempt in ["first", "repeated"] {
        let check = |what: &str, response| assert_not_replicated(&format!("{attempt} {what}"), response);
        for (how, half) in &halves {
            check("end of a transaction", halves::try_end(client, "producers", half, how, false));
        }
        check("ack", client.ack(readers, &popped[2]));
        check("commit", READERS.commit(client, 1));
        check("creation of a topic", client.try_create_topic("Created", 1));
        assert!(!READERS.lock(client, "first"), "{attempt} lock");
    }
    group.no_panic();
}

/// Deletes a user and a topic of [`Stage::Established`] on a master that rejects sends. The consumer `first`, which
/// holds the lock of [`READERS`], must still be able to pull and to renew its lock.
pub(crate) fn revoke(master: &Node, mut check: impl FnMut(&str, OwnedCommand)) {
    let mut client = master.client();
    check("delete a user", tables::delete_user(&mut client, "deleted"));
    check("delete a topic", tables::delete_topic(&mut client, "Deleted"));
    assert!(is_revoked(master));
    let opaque = READERS.ask_committing_pull(&mut client, 3, 0);
    assert_eq!(client.pulled(opaque).messages.len(), 2);
    assert_eq!(["first", "second"].map(|holder| READERS.lock(&mut client, holder)), [true, false]);
}

pub(crate) fn is_revoked(broker: &Node) -> bool {
    let admitted = ["deleted", "demoted"].map(|user| is_admitted(login(broker.addr, user)));
    admitted == [false, true] && queue_count(&mut broker.client(), "Deleted").is_none()
}

#[test]
fn with_too_few_replicas_operators_and_consumers_go_on() {
    let _root = as_acl_super_user();
    let (mut group, mut client) = established("state-too-few", "checkSyncStateSetPeriod=100", "");
    assert!(READERS.lock(&mut client, "first"));
    client.update_config("minInSyncReplicas=2");
    stop_slave(&mut group, &mut client);
    wait_for("a refusal", || client.send("Resized", 0, "", b"x").remark.contains("minInSyncReplicas"));
    revoke(&group.brokers[0], assert_not_replicated);

    group.brokers[1].start();
    wait_for("the deletions at the slave", || is_revoked(&group.brokers[1]));
    let mut slave = group.brokers[1].client();
    wait_for("the commit at the slave", || READERS.offset(&mut slave) == Some(3));
    group.no_panic();
}
