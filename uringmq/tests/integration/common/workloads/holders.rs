//! A workload of queue locks and ordered pops, and the check that no queue gets a second holder.
use crate::common::state::GroupQueue;
use uringmq_kit::{Client, Pop, Popped};
use uringmq_proto::codes::request::UNLOCK_BATCH_MQ;

const GROUP: &str = "orderly";
const HELD: i32 = 0;
const RELEASED: i32 = 1;

/// A topic with one queue that is held and one that was released, both by lock and by ordered pop.
pub(crate) struct Holders {
    topic: &'static str,
    in_flight: Popped,
}

fn queue_of(topic: &str, queue: i32) -> GroupQueue<'_> {
    GroupQueue { group: GROUP, topic, queue }
}

fn pop(client: &mut Client, topic: &str, queue: i32, attempt: &str) -> Option<Popped> {
    client.pop(&Pop { queue, attempt, count: 1, invisible_ms: 600_000, ..Pop::of(topic, GROUP) }).messages.pop()
}

impl Holders {
    pub(crate) fn take(client: &mut Client, topic: &'static str) -> Self {
        client.create_topic(topic, 2);
        let [in_flight, done] = [HELD, RELEASED].map(|queue| {
            client.send_many(topic, queue, "", 2);
            assert!(queue_of(topic, queue).lock(client, "first"));
            pop(client, topic, queue, "first").expect("a message")
        });
        client.acked(GROUP, &done);
        client.ok(UNLOCK_BATCH_MQ, &[], &queue_of(topic, RELEASED).lock_body("first"));
        Holders { topic, in_flight }
    }

    pub(crate) fn assert_kept(self, client: &mut Client) {
        let Holders { topic, in_flight } = self;
        let locks = [HELD, RELEASED].map(|queue| queue_of(topic, queue).lock(client, "second"));
        let pops = [HELD, RELEASED].map(|queue| pop(client, topic, queue, "second").map(|popped| popped.offset));
        assert_eq!((locks, pops), ([false, true], [None, Some(1)]), "what a second consumer gets of {topic}");
        assert!(queue_of(topic, HELD).lock(client, "first"), "the holder renews its lock of {topic}");
        client.acked(GROUP, &in_flight);
        assert_eq!(pop(client, topic, HELD, "third").map(|popped| popped.offset), Some(1), "{topic}");
    }
}
