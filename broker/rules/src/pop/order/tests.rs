use super::*;
use crate::metadata::snapshot::Topic;
use uringmq_proto::types::TopicId;

const KEY: QueueKey = QueueKey { topic: TopicId(0), queue: 3 };

fn group() -> Arc<str> {
    "g".into()
}

fn give(orders: &Orders, attempt: &str, pop_ms: i64, offsets: &[i64]) -> (Vec<(i64, i32)>, i32) {
    let delivery =
        Delivery { attempt: Some(attempt), pop_ms, popped_ms: pop_ms, invisible_ms: 10, offsets: offsets.to_vec() };
    let Redeliveries { by_offset, least } = orders.give(KEY, &group(), delivery);
    (by_offset.into_iter().collect(), least)
}

#[test]
fn an_unacknowledged_batch_blocks_the_queue_for_other_attempt_ids() {
    let orders = Orders::default();
    let blocked = |attempt: &str, now| orders.blocked_to_ms(KEY, &group(), Some(attempt), now);
    assert_eq!(blocked("a", 0), None);
    assert_eq!(give(&orders, "a", 100, &[0, 1]), (vec![], 0));
    assert_eq!((blocked("b", 109), blocked("b", 110), blocked("a", 101)), (Some(110), None, None));
    assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 101), Some(110));
    assert_eq!(orders.ack(KEY, &group(), 1, 100), Acked::Next { offset: 0, all: false });
    assert_eq!(blocked("b", 109), Some(110));
    assert_eq!(orders.ack(KEY, &group(), 0, 100), Acked::Next { offset: 2, all: true });
    assert_eq!(blocked("b", 101), None);
    assert_eq!(orders.ack(KEY, &group(), 0, 99), Acked::Stale);
    assert_eq!(orders.ack(KEY, &group(), 7, 100), Acked::Unknown);
}

#[test]
fn redeliveries_are_counted_unless_the_attempt_id_repeats() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0, 1]);
    assert_eq!(give(&orders, "a", 101, &[0, 1]), (vec![], 0));
    assert_eq!(give(&orders, "b", 120, &[0, 1]), (vec![(0, 1)], 0), "only the first has failed");
    orders.ack(KEY, &group(), 0, 120);
    assert_eq!(give(&orders, "c", 140, &[1, 2]), (vec![(1, 1)], 0));
    assert_eq!(give(&orders, "", 160, &[1]), (vec![(1, 2)], 2));
    assert_eq!(give(&orders, "", 180, &[1]), (vec![(1, 3)], 3), "an empty attempt id never matches");
}

/// The state that a restart or a new master gets.
fn reloaded(orders: &Orders) -> Orders {
    let after = Orders::default();
    after.apply(KEY, &group(), orders.logged(KEY, &group()));
    after
}

#[test]
fn a_message_left_out_of_a_redelivery_gains_no_attempt_from_a_reload() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0, 1, 2]);
    orders.ack(KEY, &group(), 1, 100);
    assert_eq!(give(&orders, "b", 120, &[0]), (vec![(0, 1)], 1));
    assert_eq!(give(&reloaded(&reloaded(&orders)), "c", 140, &[0, 2]), (vec![(0, 2)], 0));
}

#[test]
fn a_suspended_pop_stays_uncounted_after_a_reload() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0]);
    give(&orders, "b", 120, &[0, 1]);
    orders.suspend(KEY, &group(), 120, 125);
    assert_eq!(give(&reloaded(&orders), "c", 140, &[0, 1]), (vec![(0, 1)], 0));
}

#[test]
fn a_change_of_invisible_time_applies_to_one_message() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0, 1]);
    assert!(orders.change(KEY, &group(), 1, 100, 150));
    assert!(!orders.change(KEY, &group(), 2, 100, 150) && !orders.change(KEY, &group(), 1, 99, 150));
    assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 120), Some(150));
    orders.ack(KEY, &group(), 1, 100);
    assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 120), None);
}

#[test]
fn batches_survive_export_and_import() {
    let mut topics = TopicTable::default();
    let topic = Arc::new(Topic { id: TopicId(0), name: "T".into(), config: Default::default() });
    topics.by_name.insert(topic.name.clone(), topic.clone());
    topics.by_id.push(Some(topic));
    let before = Orders::default();
    give(&before, "a", 100, &[5, 6, 8]);
    before.change(KEY, &group(), 6, 100, 999);
    before.ack(KEY, &group(), 5, 100);
    let rows = before.export(&topics, 101);
    assert_eq!((rows[0].0.as_str(), rows[0].1, rows[0].2.offsets.as_slice()), ("T@g", 3, [5, 1, 3].as_slice()));
    assert!(!before.dirty());
    let mut table = OrderInfoTable::default();
    for (name, queue, info) in rows {
        table.table.entry(name).or_default().insert(queue as i32, info);
    }
    let after = Orders::default();
    after.import(0, 1, &topics, &table);
    assert_eq!(*after.batches.borrow(), *before.batches.borrow());
    assert!(after.export(&topics, 100 + KEPT_MS).is_empty());
}

#[test]
fn the_last_batch_limits_the_next() {
    let orders = Orders::default();
    let next = |attempt, from| orders.next_batch(KEY, &group(), Some(attempt), from);
    assert_eq!(next("a", 0), NextBatch::Any);
    give(&orders, "a", 100, &[0, 1, 2]);
    assert_eq!([next("a", 0), next("b", 0)], [NextBatch::Repeated(3), NextBatch::Single]);
    orders.ack(KEY, &group(), 0, 100);
    assert_eq!([next("a", 1), next("b", 1)], [NextBatch::Repeated(2), NextBatch::Single]);
    orders.ack(KEY, &group(), 1, 100);
    orders.ack(KEY, &group(), 2, 100);
    assert_eq!([next("a", 3), next("b", 3)], [NextBatch::Any, NextBatch::Any]);
}

#[test]
fn an_acknowledgement_out_of_order_outlasts_a_redelivery() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0, 1, 2]);
    orders.ack(KEY, &group(), 1, 100);
    assert_eq!((orders.unacked(KEY, &group()), orders.acked_ahead(KEY, &group())), (vec![0, 2], vec![1]));
    give(&orders, "b", 120, &[0]);
    assert_eq!((orders.unacked(KEY, &group()), orders.acked_ahead(KEY, &group())), (vec![0], vec![1]));
    assert_eq!(orders.ack(KEY, &group(), 0, 120), Acked::Next { offset: 2, all: false });
}

#[test]
fn changes_are_listed_for_the_state_log_once() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0]);
    orders.track_changes();
    assert!(orders.take_unlogged().is_empty());
    orders.ack(KEY, &group(), 0, 100);
    assert_eq!(Vec::from_iter(orders.take_unlogged()), [(KEY, group())]);
    assert!(orders.take_unlogged().is_empty());
}

#[test]
fn a_snapshot_drops_the_batches_that_it_does_not_list() {
    for is_listed in [true, false] {
        let orders = Orders::default();
        give(&orders, "a", 100, &[0]);
        orders.track_all();
        if is_listed {
            orders.apply(KEY, &group(), orders.logged(KEY, &group()));
        }
        orders.forget_unlogged();
        assert_eq!(orders.knows(KEY, &group()), is_listed);
    }
}

#[test]
fn dropped_messages_block_nothing() {
    let orders = Orders::default();
    give(&orders, "a", 100, &[0, 1, 2]);
    orders.ack(KEY, &group(), 2, 100);
    assert_eq!([1, 1].map(|floor| orders.drop_before(KEY, &group(), floor)), [Some(1), None]);
    assert_eq!((orders.unacked(KEY, &group()), orders.acked_ahead(KEY, &group())), (vec![1], vec![2]));
    assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 101), Some(110));
    assert_eq!(orders.drop_before(KEY, &group(), 2), Some(3), "the acknowledged one is passed too");
    assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 101), None);
}
