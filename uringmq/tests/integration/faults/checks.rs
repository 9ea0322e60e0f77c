//! A transaction's check goes to a producer that can answer it, and a transaction that has none is reported.
use crate::common::Server;
use crate::common::halves::{COMMIT, end, next_check, producer, send_half};
use uringmq_kit::wait_for;
use uringmq_proto::codes::request::GET_BROKER_RUNTIME_INFO;

const OFTEN: &str = "shards=2\ntransactionTimeOut=100\ntransactionCheckInterval=100\ntransactionCheckMax=100000";

#[test]
fn an_application_is_not_asked_about_the_transactions_of_another_in_its_group() {
    let (server, mut operator) = Server::start("checks-shared-group", OFTEN).with_topic("Orders", 1);
    operator.create_topic("Bills", 1);
    let (mut orders, mut bills) = (producer(&server, "orders"), producer(&server, "bills"));
    let own = send_half(&mut bills, "Bills", 0, "p", "bill", &[]);
    end(&mut bills, "p", &own, COMMIT);
    for number in 0..10 {
        send_half(&mut orders, "Orders", 0, "p", &format!("order-{number}"), &[]);
    }
    (0..20).for_each(|_| drop(next_check(&mut orders)));
    drop(orders);
    server.await_log(r#"in the producer groups \"p\" (topic \"Orders\")"#);
    send_half(&mut bills, "Bills", 0, "p", "first to be checked", &[]);
    assert_eq!(next_check(&mut bills).0.key, "first to be checked");

    let mut restarted = producer(&server, "restarted");
    assert_eq!(next_check(&mut restarted).1.topic, "Orders");
    wait_for("the finding to go", || !operator.text(GET_BROKER_RUNTIME_INFO, &[]).contains("producer groups"));
}
