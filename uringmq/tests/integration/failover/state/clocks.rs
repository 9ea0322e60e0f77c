//! A wait keeps its length through a change of master, whatever the brokers' wall clocks show.
use super::{await_running_in_sync, elect_another, kill_master, settings};
use crate::common::group::Group;
use crate::common::state::bodies;
use uringmq_kit::{Pop, eventually, props, stays};

#[test]
fn waits_keep_their_length_between_masters_whose_clocks_differ() {
    let mut group = Group::start("state-clocks", 0, &settings(""));
    let clocks = [-7200, 7200].map(|error_s| {
        let broker = group.add_stopped();
        let clock = broker.use_clock();
        clock.set(error_s).unwrap();
        broker.start();
        clock
    });
    await_running_in_sync(&group);
    let mut client = group.client_with_topic("Waiting", 1);
    client.create_topic("Popped", 1);
    clocks[0].set(-14_400).unwrap();
    client.sent("Waiting", 0, &props(&[("DELAY", "16"), ("UNIQ_KEY", "level")]), b"30 minutes");
    client.sent("Waiting", 0, &props(&[("TIMER_DELAY_SEC", "1800"), ("UNIQ_KEY", "timer")]), b"30 minutes");
    client.sent("Popped", 0, "", b"held");
    let pop = Pop { invisible_ms: 1_800_000, ..Pop::of("Popped", "g") };
    client.pop_all(&pop, 1);
    for fault in [elect_another, kill_master] {
        await_running_in_sync(&group);
        client = fault(&mut group);
        assert!(stays(|| bodies(&mut client, "Waiting").is_empty()), "{:?}", bodies(&mut client, "Waiting"));
        assert!(client.pop(&pop).messages.is_empty());
    }
    clocks[0].elapse(1810).unwrap();
    assert!(eventually(|| bodies(&mut client, "Waiting").len() == 2), "{:?}", bodies(&mut client, "Waiting"));
    assert!(eventually(|| bodies(&mut client, "%RETRY%g_Popped") == ["held"]));
    group.no_panic();
}
