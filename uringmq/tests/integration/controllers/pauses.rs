//! A controller blames nobody for a time in which it was paused itself.
use crate::common::controllers::{apply_id, await_leader, beat, elect, start_all, state, view};
use crate::common::test_dir;
use std::time::Duration;
use uringmq_kit::Client;
use uringmq_proto::codes::response;

#[test]
fn a_paused_controller_does_not_count_its_pause_against_the_master() {
    let controllers = start_all(&test_dir("controllers-paused"), 1, "scanNotActiveBrokerInterval=10");
    let controller = &controllers[0];
    await_leader(&[controller.addr]);
    let mut client = Client::connect(controller.addr);
    apply_id(&mut client, "g", 1, "127.0.0.1:1");
    // The arguments of `beat` are the group, the broker id, the heartbeat timeout in ms and the end of its log.
    beat(&mut client, "g", 1, 60_000, 0);
    assert_eq!(elect(&mut client, "g", 1), response::SUCCESS);

    beat(&mut client, "g", 1, 4_000, 0);
    controller.signal("STOP");
    // The pause outlasts the heartbeat timeout of 4 s.
    std::thread::sleep(Duration::from_secs(5));
    controller.signal("CONT");
    let state = state(&mut client, "g");
    assert!(state.in_sync_replicas[0].alive && state.master_broker_id == Some(1), "{state:?}");
    // No further heartbeat comes, so the timeout still expires once the controller has run for that long.
    controller.await_log("broker group has no master");
    let (master_id, ..) = view(&mut client, "g");
    assert_eq!(master_id, None);
}
