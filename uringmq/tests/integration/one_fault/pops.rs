//! A master that is cut off from its members delivers no pop that a successor would repeat.
use crate::common::group::{ALL_ACK, Group};
use uringmq_kit::{Pop, wait_for};
use uringmq_proto::codes::response::{POLLING_TIMEOUT, SUCCESS};

#[test]
fn a_pop_that_the_members_have_not_confirmed_is_released_instead_of_delivered() {
    let settings = format!("{ALL_ACK}\nminInSyncReplicas=2\ninSyncReplicas=2\nhaMaxTimeSlaveNotCatchup=600000");
    let group = Group::synced("unconfirmed-pop", 2, &settings);
    let mut master = group.client_of_master();
    // The master learns of its second member after the controller.
    wait_for("two members", || master.send("Ready", 0, "", b"x").code == SUCCESS);
    master.create_topic("T", 1);
    let pop = Pop { invisible_ms: 4000, ..Pop::of("T", "g") };
    master.sent("T", 0, "", b"first");
    master.pop_all(&Pop { invisible_ms: 600_000, ..pop }, 1);
    master.sent("T", 0, "", b"second");
    master.pull_all("T", 0, 1, 1);
    master.update_config("slaveTimeout=500");
    group.brokers[1].signal("STOP");
    let withheld = master.pop(&pop);
    assert_eq!((withheld.code, withheld.messages.len()), (POLLING_TIMEOUT, 0), "{}", withheld.remark);
    group.brokers[1].signal("CONT");
    wait_for("the withheld message", || group.client_of_master().bounds("%RETRY%g_T", 0).1 == 1);
    assert_eq!(group.client_of_master().pull_all("%RETRY%g_T", 0, 0, 1)[0].body, b"second");
}
