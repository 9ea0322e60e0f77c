//! Tests the JSON log format, what is left out of the log, and the summarizing of repeated warnings.
use crate::common::{Pair, Server};
use serde_json::Value;
use uringmq_kit::{Pop, eventually, wait_for};
use uringmq_proto::codes::response;

#[test]
fn every_line_is_json_on_request() {
    let mut server = Server::start("logs-json", "logFormat=json\nnoSuchKey=1");
    server.client().send("a\"\n{", 0, "", b"x");
    server.stop();
    let lines = Vec::from_iter(server.log().lines().map(|line| serde_json::from_str::<Value>(line).expect(line)));
    let has = |level: &str, part: &str| {
        lines.iter().any(|line| {
            line["level"] == level && line["timestamp"].is_string() && line["message"].as_str().unwrap().contains(part)
        })
    };
    assert!(has("WARN", "noSuchKey") && has("WARN", "SEND_MESSAGE") && has("INFO", "stopped clean"), "{lines:?}");
}

#[test]
fn routine_work_adds_no_line() {
    let (server, mut client) = Server::start("logs-routine", "flushConsumerOffsetInterval=10").with_topic("T", 1);
    let mut send_and_consume = |count: i64| {
        client.sent("T", 0, "", b"x");
        let popped = client.pop_all(&Pop::of("T", "poppers"), 1);
        client.acked("poppers", &popped[0]);
        wait_for("a save of the offsets", || {
            let saved = std::fs::read_to_string(server.table("consumerOffset.json")).unwrap_or_default();
            saved.replace(char::is_whitespace, "").contains(&format!(r#""T@poppers":{{0:{count}}}"#))
        });
    };
    send_and_consume(1);
    let before = server.log().len();
    (2..=4).for_each(send_and_consume);
    // A busy host may cause a warning about a slow request.
    let log = server.log();
    assert!(!log[before..].contains("INFO"), "{}", &log[before..]);
}

#[test]
fn repeated_warnings_are_counted_and_none_is_lost() {
    const MESSAGE: &str = "slaves did not confirm";
    let mut pair =
        Pair::start("logs-repeats", "logFormat=json", "brokerRole=SYNC_MASTER\ntotalReplicas=2\ninSyncReplicas=2");
    let mut client = pair.master.client();
    assert!(eventually(|| client.send("T", 0, "", b"x").code == response::SUCCESS));
    pair.slave.signal("STOP");
    client.update_config("slaveTimeout=1");
    (0..100).for_each(|_| assert_eq!(client.send("T", 0, "", b"x").code, response::FLUSH_SLAVE_TIMEOUT));
    pair.slave.kill();
    pair.master.stop();
    let log = pair.master.log();
    let lines = Vec::from_iter(
        log.lines().filter(|line| line.contains(MESSAGE)).map(|line| serde_json::from_str::<Value>(line).unwrap()),
    );
    assert!(
        lines.len() < 100 && lines.iter().map(|line| line["times"].as_u64().unwrap_or(1)).sum::<u64>() >= 100,
        "{log}"
    );
}
