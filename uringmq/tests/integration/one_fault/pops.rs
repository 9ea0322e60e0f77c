//! A master that is cut off from its members delivers no pop that a successor would repeat.
use crate::common::{Pop, until};
use crate::failover::ALL_ACK;
use crate::failover::group::Group;
use uringmq_proto::codes::response::POLLING_TIMEOUT;

#[test]
fn a_pop_that_the_members_have_not_confirmed_is_released_instead_of_delivered() {
    let group = Group::start(
        "unconfirmed-pop",
        2,
        &format!("{ALL_ACK}\nminInSyncReplicas=2\ninSyncReplicas=2\nhaMaxTimeSlaveNotCatchup=600000"),
    );
    group.in_sync(&[1, 2]);
    let mut master = group.client_of_master();
    // The master learns of its second member after the controller.
    until("two members", || (master.send("Ready", 0, "", b"x").code == 0).then_some(()));
    master.create_topic("T", 1);
    let pop = Pop { invisible_ms: 4000, ..Pop::of("T", "g") };
    master.sent("T", 0, "", b"first");
    master.pop_all(&Pop { invisible_ms: 600_000, ..pop }, 1);
    master.sent("T", 0, "", b"second");
    master.pull_all("T", 0, 1, 1);
    master.ok(25, &[], b"slaveTimeout=500");
    group.brokers[1].signal("STOP");
    let withheld = master.pop(&pop);
    assert_eq!((withheld.code, withheld.messages.len()), (POLLING_TIMEOUT, 0), "{}", withheld.remark);
    group.brokers[1].signal("CONT");
    until("the withheld message", || (group.client_of_master().bounds("%RETRY%g_T", 0).1 == 1).then_some(()));
    assert_eq!(group.client_of_master().pull_all("%RETRY%g_T", 0, 0, 1)[0].body, b"second");
}
