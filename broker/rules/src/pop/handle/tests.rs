use super::*;
use crate::pop::order::Delivery;
use uringmq_proto::body::pop::CheckPoint;

/// The handle of a pop at 100, whose messages are invisible until 110.
fn handle(topic: &str, revive_queue: i32) -> Handle {
    let check_point =
        CheckPoint { topic: topic.into(), group: "g".into(), pop_ms: 100, invisible_ms: 10, ..CheckPoint::default() };
    Handle { key: QueueKey::default(), grant: Arc::new(Grant::of(&check_point, revive_queue)) }
}

/// The consumer hides the message at offset 0 for 50 ms.
const BY_CONSUMER: Change =
    Change { offset: 0, invisible_ms: 50, charge: Charge::Counted, refuses: Refuses::No, renews_ms: None };
const BY_GATEWAY: Change = Change { renews_ms: Some(100), ..BY_CONSUMER };

fn issuer(now_ms: i64) -> Issuer {
    Issuer { broker: "b".into(), wall_ms: now_ms, steady_ms: now_ms, void_before_ms: 0, is_direct: false }
}

/// The leases of offsets 0 and 1, after `change` was applied at 105.
fn leases_after(handle: &Handle, change: Option<Change>) -> Leases {
    let leases = Leases::default();
    leases.start(10, 0, 0);
    for offset in [0, 1] {
        leases.put(handle.key, Lease::new(&handle.grant, offset));
    }
    if let Some(change) = change {
        let old = handle.lease_to_change(&leases, change, 105).unwrap();
        leases.put(handle.key, changed_lease(&old, change, issuer(105)));
    }
    leases
}

#[test]
fn an_application_refuses_a_message_only_by_shortening_its_time() {
    let old = Lease::new(&handle("T", 0).grant, 0);
    for (refuses, invisible_ms, is_refused) in
        [(Refuses::No, 0, false), (Refuses::Yes, 50, true), (Refuses::IfSooner, 4, true), (Refuses::IfSooner, 5, false)]
    {
        let change = Change { refuses, invisible_ms, ..BY_CONSUMER };
        assert_eq!(changed_lease(&old, change, issuer(105)).is_refused, is_refused, "{invisible_ms}");
    }
}

#[test]
fn only_a_renewal_extends_the_first_handle() {
    let handle = handle("T", 0);
    for (change, expires_ms) in [(None, 110), (Some(BY_GATEWAY), 155), (Some(BY_CONSUMER), 110)] {
        let leases = leases_after(&handle, change);
        let is_expired = |now_ms| handle.is_expired(&leases, &Orders::default(), 0, now_ms);
        assert_eq!([expires_ms - 1, expires_ms].map(is_expired), [false, true], "{expires_ms}");
    }
}

#[test]
fn a_renewal_does_not_override_the_consumer() {
    let handle = handle("T", 0);
    for (first, second, is_allowed) in [
        (BY_GATEWAY, BY_GATEWAY, true),
        (BY_GATEWAY, BY_CONSUMER, true),
        (BY_CONSUMER, BY_CONSUMER, true),
        (BY_CONSUMER, BY_GATEWAY, false),
    ] {
        let leases = leases_after(&handle, Some(first));
        assert_eq!(handle.lease_to_change(&leases, second, 106).is_some(), is_allowed);
    }
}

#[test]
fn a_missing_lease_is_presumed_only_if_the_table_may_lack_it() {
    for (case, complete_after_ms, now_ms, is_presumed) in [
        ("the table is incomplete", 100, 109, true),
        ("acknowledged or revived", 99, 109, false),
        ("expired, and perhaps revived", 100, 110, false),
    ] {
        let leases = Leases::default();
        leases.start(10, complete_after_ms, 0);
        assert_eq!(handle("T", 0).lease_to_change(&leases, BY_CONSUMER, now_ms).is_some(), is_presumed, "{case}");
    }
}

#[test]
fn an_acknowledgement_goes_to_the_current_checkpoint_of_each_message() {
    let handle = handle("T", 0);
    let groups = handle.by_check_point(&leases_after(&handle, Some(BY_GATEWAY)), &[0, 1, 2]);
    let found = Vec::from_iter(groups.into_iter().map(|acked| (acked.grant.pop_ms, acked.offsets, acked.leases.len())));
    assert_eq!(found, [(105, vec![0], 1), (100, vec![1, 2], 1)]);
}

#[test]
fn a_new_checkpoint_is_dated_after_the_old_one_and_not_before_a_deletion() {
    let old = Lease::new(&handle("T", 0).grant, 0);
    for (issuer, pop_ms, popped_ms) in [
        (issuer(105), 105, 105),
        (issuer(100), 101, 100),
        (Issuer { wall_ms: 20, ..issuer(105) }, 101, 105),
        (Issuer { void_before_ms: 107, ..issuer(105) }, 105, 107),
    ] {
        let new = changed_lease(&old, BY_CONSUMER, issuer);
        assert_eq!((new.first_ms, new.grant.pop_ms, new.grant.popped_ms()), (100, pop_ms, popped_ms));
    }
}

/// Delivers offsets 0 and 1 in order at 100. Returns how often the first has failed before.
fn deliver(orders: &Orders, handle: &Handle) -> i32 {
    let delivery = Delivery { attempt: None, pop_ms: 100, popped_ms: 100, invisible_ms: 10, offsets: vec![0, 1] };
    orders.give(handle.key, &handle.grant.group, delivery).by_offset.get(&0).copied().unwrap_or(0)
}

#[test]
fn an_ordered_message_is_charged_as_its_change_says() {
    let handle = handle("T", ORDER_REVIVE_QUEUE);
    for (charge, failures) in
        [(Charge::Counted, [0, 1, 2]), (Charge::Waived, [0, 0, 0]), (Charge::SparedOnce, [0, 0, 1])]
    {
        let orders = Orders::default();
        for expected in failures {
            assert_eq!(deliver(&orders, &handle), expected);
            handle.change_ordered(&orders, Change { charge, ..BY_CONSUMER }, 105);
        }
    }
}

#[test]
fn an_ordered_message_is_renewed_until_its_consumer_changes_it() {
    let handle = handle("T", ORDER_REVIVE_QUEUE);
    let orders = Orders::default();
    deliver(&orders, &handle);
    for (change, renewed_to_ms) in [(BY_GATEWAY, Some(155)), (BY_CONSUMER, None)] {
        let changed = handle.change_ordered(&orders, change, 105);
        assert_eq!((changed.pop_ms, changed.invisible_ms), (100, 55));
        assert_eq!(handle.renewed_to_ms(&Leases::default(), &orders, 0), renewed_to_ms);
    }
}

#[test]
fn a_waiver_releases_the_whole_batch_only_in_a_lite_topic() {
    for (topic, blocked_to_ms) in [("T".to_owned(), Some(110)), (names::lite_queue("T", "a"), None)] {
        let handle = handle(&topic, ORDER_REVIVE_QUEUE);
        let orders = Orders::default();
        deliver(&orders, &handle);
        handle.change_ordered(&orders, Change { invisible_ms: 0, charge: Charge::Waived, ..BY_CONSUMER }, 105);
        assert_eq!(orders.blocked_to_ms(handle.key, &handle.grant.group, None, 105), blocked_to_ms, "{topic}");
    }
}

#[test]
fn bits_are_offsets_from_the_start() {
    let offsets = |bits: &str| {
        offsets_of(&BatchAck { bit_set: bits.into(), start_offset: 100, topic: "T".into(), ..BatchAck::default() })
    };
    assert_eq!(offsets("BQI=").unwrap(), [100, 102, 109]);
    assert_eq!(offsets("AA==").unwrap(), [0i64; 0]);
    let mut long = "A".repeat(4 * 50);
    long.push_str("AQ==");
    for bad in ["", "!!", &long] {
        assert!(offsets(bad).is_err(), "{bad}");
    }
}
