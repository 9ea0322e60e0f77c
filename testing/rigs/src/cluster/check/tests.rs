//! Tests the message checker of the cluster rig on constructed histories, each with one kind of violation.
use super::*;

const ALL_ACK: Rules = Rules { nothing_lost: true, window_ms: 15_000, log_start: 0 };

fn acknowledged(id: u64, broker: usize, epoch: i32, offset: i64, phy: u64) -> Event {
    let outcome = Outcome::Acknowledged { offset, phy };
    Event::Send { id, begun_ms: 1, done_ms: 1000 + id as i64, queue: 0, broker, epoch, outcome }
}

fn pulled(found: &[(i64, u64)]) -> Event {
    Event::Pull { at_ms: 5, queue: 0, broker: 1, epoch: 4, found: found.to_vec() }
}

fn commit(at_ms: i64, offset: i64) -> Event {
    Event::Commit { at_ms, queue: 0, broker: 0, offset }
}

fn resume(offset: i64) -> Event {
    Event::Resume { at_ms: 99_000, queue: 0, broker: 1, offset }
}

/// A valid history of four messages, all consumed. Broker 0 acknowledged the first two in epoch 3, and broker 1 the
/// others in epoch 4.
fn good() -> (Vec<Event>, Vec<Replica>) {
    let events = vec![
        Event::Master { at_ms: 1, epoch: 3, broker: 0 },
        acknowledged(1, 0, 3, 0, 0),
        acknowledged(2, 0, 3, 1, 100),
        Event::Master { at_ms: 2, epoch: 4, broker: 1 },
        acknowledged(3, 1, 4, 2, 200),
        acknowledged(4, 1, 4, 3, 300),
        pulled(&[(0, 1), (1, 2), (2, 3), (3, 4)]),
    ];
    let queue = Queue { number: 0, start: 0, ids: vec![1, 2, 3, 4] };
    let replica = Replica { epochs: vec![(3, 0, 200), (4, 200, i64::MAX)], queues: vec![queue] };
    (events, vec![replica; 3])
}

/// Returns the descriptions of the violations in a history.
fn reports(events: &[Event], replicas: &[Replica]) -> Vec<String> {
    let verdict = check(events, replicas, 1, &ALL_ACK);
    assert_eq!(verdict.ledger.violations as usize, verdict.ledger.reports.len());
    verdict.ledger.reports
}

#[test]
fn a_valid_history_has_no_violations() {
    let (mut events, replicas) = good();
    let outcome = Outcome::Unknown { code: None };
    events.push(Event::Send { id: 9, begun_ms: 1, done_ms: 2, queue: 0, broker: 0, epoch: 3, outcome });
    let verdict = check(&events, &replicas, 1, &ALL_ACK);
    let Ledger { violations, counts, .. } = &verdict.ledger;
    assert_eq!((*violations, counts.acknowledged, verdict.unknown, counts.lost), (0, 4, 1, 0), "{verdict:?}");
    assert_eq!((verdict.unknown_stored, verdict.redelivered, verdict.vanished), (0, 0, 0));
}

#[test]
fn a_lost_message_is_reported_or_only_counted() {
    let (mut events, mut replicas) = good();
    for replica in &mut replicas {
        replica.queues[0].ids.pop();
    }
    events.pop();
    events.push(pulled(&[(0, 1), (1, 2), (2, 3)]));
    let reports = reports(&events, &replicas);
    assert!(reports.len() == 1 && reports[0].contains("message 4") && reports[0].contains("is lost"), "{reports:?}");
    let verdict = check(&events, &replicas, 1, &Rules { nothing_lost: false, ..ALL_ACK });
    assert_eq!((verdict.ledger.violations, verdict.ledger.counts.lost, verdict.lost_at_ms), (0, 1, vec![1004]));
}

#[test]
fn two_masters_of_one_epoch_are_seen_each_way() {
    // Detected from the epoch that the broker reports.
    let (mut events, replicas) = good();
    events[4] = acknowledged(3, 1, 3, 2, 200);
    let by_report = reports(&events, &replicas);
    assert!(by_report.len() == 1 && by_report[0].contains("{0, 1} were masters of epoch 3"), "{by_report:?}");
    // Detected from the epoch that contains the message's log offset.
    let (mut events, replicas) = good();
    events[4] = acknowledged(3, 0, 3, 2, 200);
    let by_offset = reports(&events, &replicas);
    assert!(by_offset.len() == 1 && by_offset[0].contains("{0, 1} were masters of epoch 4"), "{by_offset:?}");
    // Detected from the master that the controllers named.
    let (mut events, replicas) = good();
    events.push(Event::Master { at_ms: 3, epoch: 4, broker: 2 });
    let by_controller = reports(&events, &replicas);
    assert!(
        by_controller.len() == 1 && by_controller[0].contains("{1, 2} were masters of epoch 4"),
        "{by_controller:?}"
    );
}

#[test]
fn a_replica_may_lack_an_epoch_only_if_all_its_bytes_have_expired() {
    let (events, mut replicas) = good();
    replicas[1].epochs.remove(0);
    let violations = |log_start| check(&events, &replicas, 1, &Rules { log_start, ..ALL_ACK }).ledger.violations;
    assert_eq!([0, 199, 200].map(violations), [2, 2, 0]);
}

#[test]
fn replicas_that_disagree_are_reported() {
    let (events, mut replicas) = good();
    replicas[2].queues[0].ids[3] = 5;
    replicas[0].epochs[1].1 = 201;
    let reports = reports(&events, &replicas);
    assert!(reports.len() == 2 && reports[0].contains("broker 0 has the epochs"), "{reports:?}");
    assert!(reports[1].contains("queue 0 of broker 2") && reports[1].contains("Some(3)"), "{reports:?}");
    let (events, mut replicas) = good();
    replicas[2].queues[0].ids.pop();
    assert_eq!(check(&events, &replicas, 1, &ALL_ACK).ledger.violations, 1);
}

#[test]
fn a_duplicated_or_misplaced_message_is_reported() {
    let (events, mut replicas) = good();
    for replica in &mut replicas {
        replica.queues[0].ids.push(2);
    }
    let twice = reports(&events, &replicas);
    assert!(twice.iter().any(|text| text.contains("offset 4: message 2 is stored twice")), "{twice:?}");
    let (mut events, replicas) = good();
    events[4] = acknowledged(3, 1, 4, 7, 200);
    let elsewhere = reports(&events, &replicas);
    assert!(elsewhere.len() == 1 && elsewhere[0].contains("is stored elsewhere"), "{elsewhere:?}");
}

#[test]
fn unconsumed_and_vanished_messages_are_reported() {
    let (mut events, replicas) = good();
    *events.last_mut().unwrap() = pulled(&[(0, 1), (1, 2), (3, 4)]);
    let skipped = reports(&events, &replicas);
    assert!(
        skipped.len() == 1 && skipped[0].contains("message 3") && skipped[0].contains("never consumed"),
        "{skipped:?}"
    );
    let (mut events, replicas) = good();
    events.push(pulled(&[(4, 8)]));
    let gone = reports(&events, &replicas);
    assert!(gone.len() == 1 && gone[0].contains("message 8, consumed at offset 4"), "{gone:?}");
}

#[test]
fn a_consumer_goes_back_within_its_window_only() {
    let with = |more: &[Event]| {
        let (mut events, replicas) = good();
        events.extend_from_slice(more);
        check(&events, &replicas, 1, &ALL_ACK)
    };
    // Offset 3 was first committed 20 s before the last commit, and offset 4 only 10 s before it.
    let steps = (10..30).map(|second| commit(second * 1000, if second < 20 { 3 } else { 4 }));
    let commits: Vec<Event> = steps.chain([commit(30_000, 5)]).collect();
    let within = with(&[&commits[..], &[resume(3), pulled(&[(3, 4)])]].concat());
    assert_eq!((within.ledger.violations, within.back_max, within.redelivered), (0, 2, 1), "{within:?}");
    let beyond = with(&[&commits[..], &[resume(2)]].concat());
    assert!(beyond.ledger.violations == 1 && beyond.ledger.reports[0].contains("resumed at 2"), "{beyond:?}");
    let forgotten = with(&[&commits[..], &[resume(-1)]].concat());
    assert!(forgotten.ledger.violations == 1 && forgotten.ledger.reports[0].contains("resumed at -1"), "{forgotten:?}");
    // An outage of an hour without commits does not use up the window.
    let outage: Vec<Event> = [commit(1000, 3), commit(3_601_000, 4)].to_vec();
    assert_eq!(with(&[&outage[..], &[resume(0)]].concat()).ledger.violations, 0);
    // Commits lost at one resume are not expected at the next.
    assert_eq!(with(&[&commits[..], &[resume(3), commit(99_500, 4), resume(3)]].concat()).ledger.violations, 0);
    // On the same connection, a consumer must never receive an earlier offset.
    let back = with(&[pulled(&[(2, 3)])]);
    assert!(back.ledger.violations == 1 && back.ledger.reports[0].contains("offset 2 after 3"), "{back:?}");
}

#[test]
fn an_altered_delivery_is_reported_with_the_last_fault() {
    let (mut events, replicas) = good();
    events.push(Event::Detail { at_ms: 6, what: "damage of a file".to_owned() });
    events.push(Event::Altered { at_ms: 7, broker: 1, how: "message 2 is altered".to_owned() });
    assert_eq!(reports(&events, &replicas), ["after damage of a file: at broker 1, message 2 is altered"]);
}
