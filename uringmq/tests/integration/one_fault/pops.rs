//! A master that is cut off from its members delivers no pop that a successor would repeat.
use crate::common::{Pop, until};
use crate::failover::ALL_ACK;
use crate::failover::group::Group;

#[test]
fn a_pop_that_the_members_have_not_confirmed_is_released_instead_of_delivered() {
    let group = Group::start("unconfirmed-pop", 2, &format!("{ALL_ACK}\nminInSyncReplicas=2\ninSyncReplicas=2"));
    group.in_sync(&[1, 2]);
    let mut master = group.client_of_master();
    master.create_topic("T", 1);
    let pop = Pop { invisible_ms: 4000, ..Pop::of("T", "g") };
    master.sent("T", 0, "", b"first");
    let first = master.pop_all(&Pop { invisible_ms: 600_000, ..pop }, 1);
    master.acked("g", &first[0]);
    master.sent("T", 0, "", b"second");
    master.ok(25, &[], b"slaveTimeout=500");
    group.brokers[1].signal("STOP");
    assert_eq!(master.pop(&pop).bodies(), [""; 0]);
    group.brokers[1].signal("CONT");
    let again = || Some(group.client_of_master().pop(&pop).bodies()).filter(|bodies| !bodies.is_empty());
    assert_eq!(until("the withheld message", again), ["second"]);
}
