//! When an acknowledged message can be pulled.
use crate::common::{Pull, Server};

/// More shards than CI has cores, so that the writer is often preempted by a shard that it has just woken.
#[test]
fn a_pull_finds_what_was_just_acknowledged_on_its_connection() {
    const QUEUES: i32 = 4;
    for flush in ["ASYNC_FLUSH", "SYNC_FLUSH"] {
        let server = Server::start(&format!("faults-visibility-{flush}"), &format!("shards=4\nflushDiskType={flush}"));
        server.client().create_topic("Fresh", QUEUES);
        for _ in 0..16 {
            let mut client = server.client();
            for queue in (0..QUEUES).cycle().take(64) {
                let offset = client.sent("Fresh", queue, "", b"x").queue_offset;
                let pulled = client.pull(&Pull { suspend_ms: 0, ..Pull::at("Fresh", queue, offset) });
                assert_eq!((pulled.code, pulled.next), (0, offset + 1), "{flush}, queue {queue}");
            }
        }
    }
}
