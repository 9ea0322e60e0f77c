//! Damaged timer files are rebuilt, and each timer still fires once. The timer log has one *unit* for each timer, the
//! wheel points to the newest unit of each time slot, and the checkpoint `config/timercheck` says how far both are
//! saved.
use super::{SCRUB, bodies, restart};
use crate::common::files::{flip, open, zero};
use crate::common::findings::{await_finding, finding};
use crate::common::timers::await_pending_timers;
use crate::common::{Server, clock};
use std::fs;
use std::path::Path;
use uringmq_kit::{Client, eventually, props};

const LOG: &str = "timerlog/00000000000000000000";
const WHEEL: &str = "timerwheel";
const UNIT_BYTES: u64 = 52;

/// Sends a timer that fires at once, and three that wait.
fn send(client: &mut Client, topic: &str) {
    client.create_topic(topic, 1);
    client.send_many(topic, 0, &props(&[("TIMER_DELAY_SEC", "3600")]), 3);
    client.sent(topic, 0, &props(&[("TIMER_DELAY_MS", "1")]), b"fired");
    assert!(eventually(|| client.bounds(topic, 0).1 == 1));
    await_pending_timers(client, topic, 3);
}

/// A later timer shows that no delivery is still to come.
fn assert_each_fires_once(server: &Server, topic: &str) {
    let mut client = server.client();
    client.sent(topic, 0, &props(&[("TIMER_DELAY_MS", "1")]), b"last");
    assert!(eventually(|| bodies(&mut client, topic).contains(&"last".to_owned())), "{topic}");
    assert_eq!(bodies(&mut client, topic), ["fired", "0", "1", "2", "last"], "{topic}");
}

/// The end of the timer log, according to the checkpoint.
fn log_end(store: &Path) -> u64 {
    u64::from_be_bytes(fs::read(store.join("config/timercheck")).unwrap()[8..16].try_into().unwrap())
}

#[test]
fn a_start_rebuilds_damaged_timer_files() {
    let (mut server, clock) = clock::start("derived-timers", "");
    type Damage = (&'static str, fn(&Path));
    let damages: [Damage; 7] = [
        ("Intact", |_| {}),
        ("WheelTruncated", |store| open(&store.join(WHEEL)).set_len(1000).unwrap()),
        ("WheelRolledBack", |store| {
            let wheel = open(&store.join(WHEEL));
            for length in &[0, wheel.metadata().unwrap().len()] {
                wheel.set_len(*length).unwrap();
            }
        }),
        ("LogRolledBack", |store| zero(&store.join(LOG), log_end(store) - 3 * UNIT_BYTES, 3 * UNIT_BYTES as usize)),
        ("LogTruncated", |store| open(&store.join(LOG)).set_len(60).unwrap()),
        ("LogDeleted", |store| fs::remove_file(store.join(LOG)).unwrap()),
        ("LogProgressFlipped", |store| flip(&store.join("config/timercheck"), 1, 1)),
    ];
    for (round, (topic, damage)) in (1..).zip(damages) {
        send(&mut server.client(), topic);
        restart(&mut server, damage);
        assert_eq!(!finding(server.broker, "timerRepairs").is_empty(), topic.starts_with("Log"), "{topic}");
        assert!(topic != "Intact" || !server.log().contains("the timer wheel differs"));
        clock.elapse(round * 3700).unwrap();
        assert_each_fires_once(&server, topic);
    }
}

/// A kill between the flush of the wheel and its checkpoint leaves these files.
#[test]
fn a_wheel_that_is_ahead_of_its_checkpoint_is_kept() {
    let (mut server, clock) = clock::start("derived-timers-ahead", "");
    let (check, mut older) = (server.table("timercheck"), Vec::new());
    send(&mut server.client(), "Before");
    send(&mut restart(&mut server, |_| older = fs::read(&check).unwrap()), "After");
    restart(&mut server, |_| fs::write(&check, older).unwrap());
    clock.elapse(3700).unwrap();
    for topic in &["Before", "After"] {
        assert_each_fires_once(&server, topic);
    }
    assert!(!server.log().contains("the timer wheel differs"));
}

#[test]
fn a_running_broker_restarts_to_rebuild_a_damaged_timer_log() {
    for (finder, settings) in [("Scrub", SCRUB), ("Read", "")] {
        let (server, clock) = clock::start(&format!("derived-timers-{finder}"), settings);
        send(&mut server.client(), finder);
        // Damage the commit log offset in the second unit, which belongs to a timer that waits.
        flip(&server.store().join(LOG), UNIT_BYTES + 34, 1);
        if finder == "Scrub" {
            await_finding(server.broker, "timerRepairs", "rebuilt");
        }
        clock.elapse(3700).unwrap();
        await_finding(server.broker, "timerRepairs", "rebuilt");
        assert_each_fires_once(&server, finder);
    }
}
