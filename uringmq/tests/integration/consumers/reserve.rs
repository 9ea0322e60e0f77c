//! On a nearly full disk, producers stop first, and consuming goes on from the remaining space.
use crate::common::disk::Disk;
use crate::common::grpc::{Grpc, ON, ask, body, message};
use crate::common::halves::{self, COMMIT, send_half};
use crate::common::state::bodies;
use crate::common::{clock, test_dir};
use uringmq_gateway::api::Code;
use uringmq_kit::{Pull, eventually, props};
use uringmq_proto::codes::response;

#[test]
fn consumers_outlast_producers_on_a_disk_that_fills_up() {
    let Some(disk) = Disk::mount(&test_dir("reserve-disk")) else { return };
    let store = disk.0.join("store");
    let settings =
        format!("{ON}storePathRootDir={}\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=100", store.display());
    let (server, clock) = clock::start("reserve", &settings);
    let mut client = server.client();
    let grpc = Grpc::connect(&server);
    for topic in ["t", "Later", "Filler"] {
        client.create_topic(topic, 1);
    }
    grpc.await_route("t", 1);
    assert!(grpc.receive(&ask("g", "t")).is_empty());
    for text in ["done", "failed"] {
        grpc.send(&message("t", text, |_| {}));
    }
    // Level 14 is 10 minutes.
    client.sent("Later", 0, &props(&[("DELAY", "14")]), b"level");
    client.sent("Later", 0, &props(&[("TIMER_DELAY_SEC", "600")]), b"timer");
    let half = send_half(&mut client, "Later", 0, "p", "half", &[]);

    disk.fill_to(92);
    assert!(eventually(|| client.send("Filler", 0, "", b"refused").code == response::SERVICE_NOT_AVAILABLE));
    let received = grpc.receive_all(&ask("g", "t"), 2);
    assert_eq!(grpc.ack("g", &received[0]), Code::Ok);
    halves::end(&mut client, "p", &half, COMMIT);
    let pulled = client.pull(&Pull::at("t", 0, 1)).messages.remove(0);
    client.dead_letter(&pulled, "pullers");
    assert_eq!(client.bounds("%DLQ%pullers", 0), (0, 1));
    clock.elapse(610).unwrap();
    let again = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!(body(&again), "failed");
    assert!(eventually(|| bodies(&mut client, "Later").len() == 3), "{:?}", bodies(&mut client, "Later"));

    disk.fill_to(99);
    server.await_log("disk full: pops, retries");
    assert_eq!(client.send("%DLQ%pullers", 0, "", b"refused").code, response::SERVICE_NOT_AVAILABLE);
    disk.fill_to(0);
    assert!(eventually(|| client.send("Filler", 0, "", b"taken").code == response::SUCCESS));
    assert_eq!(grpc.ack("g", &again), Code::Ok);
}
