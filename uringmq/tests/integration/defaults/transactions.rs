//! No transaction is rolled back or given up by accident.
use crate::common::Server;
use crate::common::halves::{COMMIT, end_ext, next_check, producer, send_half, try_end};
use uringmq_proto::codes::{request, response};

/// Only the pauses are shorter than by default.
const QUICK: &str = "transactionTimeOut=50\ntransactionCheckInterval=200";
const ONE_WAY: i32 = 2;
const UNKNOWN: &str = "0";

#[test]
fn after_a_restart_each_check_goes_to_its_sender() {
    let (mut server, _) = Server::start("defaults-sender", "").with_topic("T", 1);
    let applications = ["shop", "bank"];
    for name in applications {
        let mut client = producer(&server, name);
        (0..5).for_each(|number| drop(send_half(&mut client, "T", 0, "p", &format!("{name}{number}"), &[])));
    }
    // Both reconnect well before the first check.
    server.settings = "transactionTimeOut=50\ntransactionCheckInterval=3000".to_owned();
    server.restart();
    for (name, mut client) in applications.map(|name| (name, producer(&server, name))) {
        for number in 0..5 {
            assert_eq!(next_check(&mut client).0.key, format!("{name}{number}"));
        }
    }
}

#[test]
fn a_member_that_never_answers_is_passed_over() {
    let (server, mut client) = Server::start("defaults-silent", QUICK).with_topic("T", 1);
    let (mut silent, mut other) = (producer(&server, "silent"), producer(&server, "other"));
    send_half(&mut silent, "T", 0, "p", "order", &[]);
    let (half, _) = next_check(&mut other);
    try_end(&mut other, "p", &half, COMMIT, true);
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].text(), "order");
}

#[test]
fn checks_go_on_until_the_producer_decides() {
    let (server, mut client) = Server::start("defaults-checks", QUICK).with_topic("T", 1);
    let mut sender = producer(&server, "shop");
    send_half(&mut sender, "T", 0, "p", "order", &[]);
    for _ in 0..17 {
        let (half, _) = next_check(&mut sender);
        let numbers = [half.offset, half.phy].map(|number| number.to_string());
        sender.ask(request::END_TRANSACTION, ONE_WAY, &end_ext("p", &half, UNKNOWN, "true", &numbers), b"");
    }
    server.await_log(r#"many checks have not decided some transactions of the producer groups \"p\" (topic \"T\")"#);
    let (half, _) = next_check(&mut sender);
    assert_eq!(try_end(&mut sender, "p", &half, COMMIT, true).code, response::SUCCESS);
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].text(), "order");
}
