//! A slave adopts its master's steady time, whether it follows the state log or polls.
use crate::common::Pair;
use crate::common::state::{GroupQueue, assert_success, bodies};
use crate::replication::promotion::promote;
use uringmq_kit::{eventually, props};

const HOUR_S: i64 = 3600;
const READER: GroupQueue<'_> = GroupQueue { group: "TOOLS_CONSUMER", topic: "T", queue: 0 };

#[test]
fn a_timer_keeps_its_delay_at_a_slave_that_never_saw_the_masters_clock_step() {
    for logs_state in [true, false] {
        let settings = format!("replicateState={logs_state}\nslaveTablesPeriodMs=100");
        let mut pair = Pair::new(&format!("state-clock-{logs_state}"), &settings, "");
        let clock = pair.master.use_clock();
        pair.slave.through = clock.command_prefix();
        pair.master.start();
        clock.set(-2 * HOUR_S).expect("a step");
        let mut client = pair.master.client_with_topic("T", 1);
        client.sent("T", 0, &props(&[("TIMER_DELAY_SEC", "3600")]), b"long");
        client.sent("T", 0, "", b"plain");
        assert_success("a commit", READER.commit(&mut client, 1));
        pair.slave.start();
        let mut slave = pair.slave.client();
        assert!(eventually(|| READER.offset(&mut slave) == Some(1) && slave.bounds("T", 0).1 == 1));
        assert!(pair.slave.stop().success());
        let mut client = promote(&mut pair);
        clock.elapse(HOUR_S - 600).expect("time passes");
        client.sent("T", 0, &props(&[("TIMER_DELAY_MS", "1500")]), b"short");
        assert!(eventually(|| client.bounds("T", 0).1 >= 2));
        assert_eq!(bodies(&mut client, "T"), ["plain", "short"], "{settings}");
        clock.elapse(HOUR_S).expect("time passes");
        assert!(eventually(|| bodies(&mut client, "T") == ["plain", "short", "long"]), "{settings}");
    }
}
