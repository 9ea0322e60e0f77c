//! The warning and the metrics about unconsumed messages that are about to expire.
use super::{TOPIC, start};
use crate::common::Server;
use crate::common::http::Http;
use crate::common::tool::run_admin;
use crate::immediate::Key;
use std::time::{Duration, SystemTime};
use uringmq_kit::{Client, eventually, stays};
use uringmq_proto::codes::{request, response};

probes! { BROKER:
    warning_hours => "unconsumedExpiryWarningHours",
}

const SEGMENT_BYTES: usize = 1 << 20;
const WARNING: &str = "unconsumed messages are about to expire";

/// Settings under which retention runs often and may delete expired segments at any hour.
fn settings() -> String {
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    format!(
        "mappedFileSizeCommitLog={SEGMENT_BYTES}\ncleanResourceInterval=100\nfileReservedTime=72\ndeleteWhen={hours}\n"
    )
}

/// Writes three segments, each with two messages of `TOPIC` and one of a compaction topic. The first expires in 5
/// hours, the second in 30.
fn fill(server: &Server, client: &mut Client) {
    client.create_topic_with("Compacted", "1", "+cleanup.policy=COMPACTION");
    for _ in 0..3 {
        client.sent(TOPIC, 0, "", &vec![7; SEGMENT_BYTES * 2 / 5]);
        client.sent("Compacted", 0, "KEYS\u{1}k\u{2}", b"state");
        client.sent(TOPIC, 0, "", &vec![7; SEGMENT_BYTES * 2 / 5]);
    }
    for (group, topic, offset) in [
        ("stuck", TOPIC, 1),
        ("slow", TOPIC, 2),
        ("current", TOPIC, 4),
        ("deleted", TOPIC, 0),
        ("state", "Compacted", 0),
    ] {
        client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", group)], b"");
        assert_eq!(client.commit(group, topic, 0, offset).code, response::SUCCESS);
    }
    client.delete_group("deleted");
    for (index, hours) in [(1, 42), (0, 67)] {
        let path = server.store().join(format!("commitlog/{:020}", index * SEGMENT_BYTES));
        let modified = SystemTime::now() - Duration::from_secs(hours * 3600);
        std::fs::File::open(path).and_then(|file| file.set_modified(modified)).expect("a segment");
    }
}

/// The groups that the log warns of, in order.
fn warned(server: &Server) -> Vec<String> {
    let group = |line: &str| Some(line.split_once(WARNING)?.1.split_once("group=")?.1.split(' ').next()?.to_owned());
    server.log().lines().filter_map(group).collect()
}

fn warning_hours(key: &Key) {
    let (server, mut client) =
        start(key, &format!("{}unconsumedExpiryWarningHours=4\nmetricsExporterType=DISABLE", settings()));
    fill(&server, &mut client);
    assert!(stays(|| warned(&server).is_empty()));
    key.set(&mut client, "6");
    assert!(eventually(|| warned(&server) == ["stuck"]), "{}", server.log());
    key.set(&mut client, "1000");
    assert!(eventually(|| warned(&server) == ["stuck", "slow"]), "{}", server.log());
    let doctor = run_admin(server.namesrv, "doctor").stdout;
    assert!(doctor.contains("stuck has not consumed 3 messages of Probed that expire by age"), "{doctor}");
}

#[test]
fn the_metrics_follow_the_lag_that_is_about_to_expire() {
    let server = Server::start("expiry-metrics", &format!("shards=2\n{}unconsumedExpiryWarningHours=48", settings()));
    let (http, mut client) = (Http::of(&server), server.client());
    client.create_topic(TOPIC, 1);
    fill(&server, &mut client);
    let messages = |group| http.metric("uringmq_consumer_expiring_messages", &[("consumer_group", group)]);
    assert!(eventually(|| (messages("stuck"), messages("slow")) == (Some(3.0), Some(2.0))), "{}", server.log());
    assert_eq!(["current", "deleted", "state"].map(messages), [None; 3]);
    let seconds =
        |group| http.metric("uringmq_consumer_expiry_seconds", &[("consumer_group", group), ("cause", "age")]);
    assert_eq!(
        ["stuck", "slow"].map(|group| seconds(group).map(|left| (left / 3600.0).ceil())),
        [Some(5.0), Some(30.0)]
    );
    assert_eq!(client.commit("stuck", TOPIC, 0, 4).code, response::SUCCESS);
    assert!(eventually(|| messages("stuck").is_none()));
    client.update_config("unconsumedExpiryWarningHours=0");
    assert!(eventually(|| messages("slow").is_none()));
}
