//! Tests runtime changes of the keys for half messages, their checks and op messages.
use super::{HOUR_MS, Key, TOPIC, allow_time, end_of, start};
use crate::common::halves::{HALF, Half, ROLLBACK, end, join, next_check, send_half, try_send_half};
use crate::faults::transactions::{DISCARD_TOPIC, OP};
use uringmq_kit::{Client, Pull, eventually};
use uringmq_proto::codes::response;

probes! { BROKER:
    reject_transactions => "rejectTransactionMessage",
    timeout => "transactionTimeOut",
    check_limit => "transactionCheckMax",
    check_interval => "transactionCheckInterval",
    op_interval => "transactionOpBatchInterval",
    op_size => "transactionOpMsgMaxSize",
}

/// There are no checks, and an op message is written only when three transactions have ended.
const OPS_OF_THREE: &str = "transactionTimeOut=3600000\ntransactionOpBatchInterval=3600000\ntransactionOpMsgMaxSize=4";

fn begin(client: &mut Client) -> Half {
    send_half(client, TOPIC, 0, "p", "id", &[])
}

fn reject_transactions(key: &Key) {
    let (_server, mut client) = start(key, "rejectTransactionMessage=false");
    begin(&mut client);
    key.set(&mut client, "true");
    assert_eq!(try_send_half(&mut client, TOPIC, 0, "p", "id", &[]).code, response::NO_PERMISSION);
}

/// Each check appends a copy of the half message to its queue.
fn timeout(key: &Key) {
    let (server, mut client) = start(key, "transactionTimeOut=3600000\ntransactionCheckInterval=20");
    let mut producer = server.client();
    join(&mut producer, "p");
    begin(&mut client);
    client.await_end(HALF, 0, 1);
    allow_time();
    assert_eq!(end_of(&mut client, HALF), 1);
    key.set(&mut client, "1");
    assert_eq!(next_check(&mut producer).0.key, "id");
}

fn check_limit(key: &Key) {
    let (server, mut client) = start(key, "transactionCheckMax=1\ntransactionTimeOut=1\ntransactionCheckInterval=20");
    let mut producer = server.client();
    join(&mut producer, "p");
    let checks_until_discarded = |client: &mut Client, offset: i64| {
        begin(client);
        assert!(eventually(|| end_of(client, DISCARD_TOPIC) > offset));
        client.pull_all(DISCARD_TOPIC, 0, offset, 1)[0].prop("TRANSACTION_CHECK_TIMES").expect("a count").to_owned()
    };
    assert_eq!(checks_until_discarded(&mut client, 0), "1");
    key.set(&mut client, "3");
    assert_eq!(checks_until_discarded(&mut client, 1), "3");
}

fn check_interval(key: &Key) {
    let settings = "transactionCheckInterval=20\ntransactionTimeOut=1\ntransactionCheckMax=1000000";
    let (server, mut client) = start(key, settings);
    let mut producer = server.client();
    join(&mut producer, "p");
    begin(&mut client);
    client.await_end(HALF, 0, 4);
    key.set(&mut client, &HOUR_MS.to_string());
    let before = end_of(&mut client, HALF);
    allow_time();
    // Two more copies are allowed: one that was still being stored, and one from the check that was already scheduled.
    let checks = end_of(&mut client, HALF) - before;
    assert!(checks <= 2, "{checks} more checks");
}

fn roll_back(client: &mut Client, count: usize) {
    for _ in 0..count {
        let half = begin(client);
        end(client, "p", &half, ROLLBACK);
    }
}

/// Waits until an op message lists the half message at `offset`, and returns the bodies of all op messages.
fn ops_up_to(client: &mut Client, offset: i64) -> Vec<String> {
    let mut ops: Vec<String> = Vec::new();
    let written = eventually(|| {
        let new = client.pull(&Pull::at(OP, 0, ops.len() as i64).now()).messages;
        ops.extend(new.into_iter().map(|op| String::from_utf8(op.body).expect("text")));
        ops.last().is_some_and(|op| op.ends_with(&format!("{offset},")))
    });
    assert!(written, "no op message for {offset}: {ops:?}");
    ops
}

/// Asserts that under `OPS_OF_THREE`, three rollbacks are batched into one op message.
fn one_op_names_three(client: &mut Client) {
    roll_back(client, 1);
    allow_time();
    roll_back(client, 2);
    assert_eq!(ops_up_to(client, 2), ["0,1,2,"]);
}

fn op_interval(key: &Key) {
    let (_server, mut client) = start(key, OPS_OF_THREE);
    one_op_names_three(&mut client);
    key.set(&mut client, "20");
    // Fill an op message, which ends the wait that began with the old interval.
    roll_back(&mut client, 3);
    ops_up_to(&mut client, 5);
    roll_back(&mut client, 1);
    assert_eq!(ops_up_to(&mut client, 6).last().expect("an op message"), "6,");
}

fn op_size(key: &Key) {
    let (_server, mut client) = start(key, OPS_OF_THREE);
    one_op_names_three(&mut client);
    key.set(&mut client, "1");
    roll_back(&mut client, 1);
    assert_eq!(ops_up_to(&mut client, 3), ["0,1,2,", "3,"]);
}
