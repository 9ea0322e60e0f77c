//! Tests the JSON log format and the summarizing of repeated warnings.
use crate::common::{Pair, Server};
use serde_json::Value;
use uringmq_kit::eventually;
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
