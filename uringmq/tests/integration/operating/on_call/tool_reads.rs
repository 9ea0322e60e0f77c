//! What tools read is not consumption.
use super::{Http, admin, run, start};
use crate::common::http::PROM;
use uringmq_kit::Pull;
use uringmq_proto::codes::request;

#[test]
fn searches_and_exports_do_not_count_as_deliveries() {
    let (server, mut client) = start("tool-reads", PROM);
    client.send_many("T", 0, "", 128);
    assert_eq!(admin(server.namesrv, "find -t T --body 127")["messages"][0]["body"], "127");
    run(&server, "export -t T -o all.jsonl").succeeds();
    assert_eq!(client.pull(&Pull { count: 5, ..Pull::at("T", 0, 0) }).messages.len(), 5);

    let report = client.json(request::GET_BROKER_REPORT, &[]);
    assert_eq!(report["node"]["delivered"]["messages"], 5);
    let http = Http::of(&server);
    let delivered_to = |group| http.metric("rocketmq_messages_out_total", &[("consumer_group", group)]);
    assert_eq!(["test-group", "TOOLS_CONSUMER"].map(delivered_to), [Some(5.0), None]);
    assert!(!admin(server.namesrv, "lag").to_string().contains("TOOLS_CONSUMER"));
}
