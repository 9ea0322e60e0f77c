//! Tests `uringmq admin waiting`, which lists, recalls and rechecks pending timer, delayed and half messages.
use super::*;
use crate::common::clock;
use crate::common::halves::{COMMIT, end, join, next_check, send_half};
use uringmq_kit::stays;

fn counts(server: &Server) -> [u64; 4] {
    let found = admin(server.namesrv, "waiting list -t T");
    ["timers", "delayed", "halves", "discarded"].map(|name| found[name].as_u64().unwrap())
}

#[test]
fn waiting_messages_are_counted_listed_found_and_recalled() {
    let (mut server, mut client) = start("waiting", "messageDelayLevel=1s 1h\ntransactionTimeOut=3600000");
    create(&server, &mut client, "Other", 1);
    // These timers of another topic make the listing need more than one request.
    client.send_many("Other", 0, &props(&[("TIMER_DELAY_SEC", "3600")]), 4200);
    for (id, delay) in
        [("later", ("TIMER_DELAY_SEC", "7200")), ("sooner", ("TIMER_DELAY_SEC", "600")), ("level", ("DELAY", "2"))]
    {
        client.sent("T", 0, &props(&[("UNIQ_KEY", id), delay]), id.as_bytes());
    }
    for delay in [("TIMER_DELAY_SEC", "1"), ("DELAY", "1")] {
        client.sent("T", 0, &props(&[delay]), b"due");
    }
    let committed = send_half(&mut client, "T", 0, "p", "committed", &[]);
    send_half(&mut client, "T", 0, "p", "open", &[]);
    end(&mut client, "p", &committed, COMMIT);
    assert!(eventually(|| counts(&server) == [2, 1, 1, 0]), "{:?}", counts(&server));
    let listed = admin(server.namesrv, "waiting list -t T");
    assert_eq!(column(&listed["messages"], "kind"), ["half", "timer", "delayed", "timer"]);
    let found = &admin(server.namesrv, "queryMsgById -t T -i later")[0];
    assert_eq!((&found["body"], &found["realTopic"]), (&json!("later"), &json!("T")));
    admin(server.namesrv, "updateBrokerConfig -k recallMessageEnable -v false");
    assert!(refusal(&server, "waiting recall -t T -i sooner").contains("-k recallMessageEnable -v true"));
    admin(server.namesrv, "updateBrokerConfig -k recallMessageEnable -v true");
    assert!(refusal(&server, "waiting recall -t T -i level").contains("is not a timer"));
    admin(server.namesrv, "waiting recall -t T -i sooner");
    assert_eq!(column(&admin(server.namesrv, "waiting list -t T --kind timer")["messages"], "id"), ["later"]);
    assert!(refusal(&server, "waiting recall -t T -i sooner").contains("no message sooner waits"));
    server.restart();
    await_route(&server, "T");
    assert!(eventually(|| counts(&server) == [1, 1, 1, 0]), "{:?}", counts(&server));
    server.client().delete_topic("T");
    create(&server, &mut server.client(), "T", 1);
    assert_eq!(counts(&server), [0; 4]);
}

#[test]
fn a_recalled_timer_is_not_delivered() {
    let (server, clock) = clock::start("on-call-recall", "brokerName=broker-a\nshards=2\nrecallMessageEnable=true");
    let mut client = server.client();
    create(&server, &mut client, "T", 1);
    for id in ["recalled", "kept"] {
        client.sent("T", 0, &props(&[("UNIQ_KEY", id), ("TIMER_DELAY_SEC", "600")]), id.as_bytes());
    }
    admin(server.namesrv, "waiting recall -t T -i recalled");
    clock.elapse(600).expect("set");
    assert!(eventually(|| client.bounds("T", 0).1 > 0) && stays(|| client.bounds("T", 0).1 == 1));
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].body, b"kept");
}

#[test]
fn a_discarded_transaction_is_counted_and_checked_again_only_once() {
    let (server, mut client) =
        start("discarded", "transactionTimeOut=100\ntransactionCheckInterval=100\ntransactionCheckMax=1");
    let mut silent = server.client();
    join(&mut silent, "p");
    send_half(&mut client, "T", 0, "p", "stuck", &[]);
    assert!(eventually(|| counts(&server) == [0, 0, 0, 1]), "{:?}", counts(&server));
    assert_eq!(Http::of(&server).metric("uringmq_discarded_transactions_total", &[]), Some(1.0));
    client.update_config("transactionCheckMax=10000");
    let row = admin(server.namesrv, "waiting list -t T")["messages"][0].clone();
    let recheck = format!("waiting recheck -t T -i {}", row["offsetId"].as_str().unwrap());
    admin(server.namesrv, &recheck);
    assert!(refusal(&server, &recheck).contains("is open") && counts(&server) == [0, 0, 1, 0]);
    drop(silent);
    let mut producer = server.client();
    join(&mut producer, "p");
    let (half, _) = next_check(&mut producer);
    end(&mut producer, "p", &half, COMMIT);
    assert!(eventually(|| counts(&server) == [0; 4]) && refusal(&server, &recheck).contains("no message"));
    assert_eq!(client.bounds("T", 0), (0, 1));
}
