//! A new group receives the messages that are sent after its first request.
use crate::common::{Pop, Server, eventually};

#[test]
fn the_first_pop_fixes_the_start_in_queues_from_which_it_takes_nothing() {
    let server = Server::start("faults-group-start-pop", "shards=4\ninitPopOffsetByCheckMsgInMem=false");
    let mut client = server.client();
    client.create_topic("T", 8);
    let send_to_each = |count, end| {
        let mut client = server.client();
        for queue in 0..8 {
            client.send_many("T", queue, "", count);
            assert!(eventually(|| client.bounds("T", queue).1 == end));
        }
    };
    send_to_each(3, 3);
    let pops =
        [("plain", ""), ("ordered", "a")].map(|(group, attempt)| Pop { init_mode: 1, attempt, ..Pop::of("T", group) });
    for pop in pops {
        let first = client.pop_all(&Pop { count: 1, ..pop }, 1).remove(0);
        client.acked(pop.group, &first);
    }
    send_to_each(10, 13);
    for pop in pops {
        let mut offsets = Vec::new();
        for _ in 0..8 {
            for popped in client.pop(&pop).messages {
                client.acked(pop.group, &popped);
                offsets.push(popped.offset);
            }
        }
        offsets.sort_unstable();
        // The group starts at the last message of each queue, and its first pop took one of those.
        assert_eq!(offsets, Vec::from_iter((2..13).flat_map(|offset| [offset; 8]).skip(1)), "{}", pop.group);
    }
}

#[test]
fn a_queue_that_was_never_written_starts_at_zero() {
    let server = Server::start("faults-group-start-empty", "shards=2");
    let mut client = server.client();
    client.create_topic("T", 2);
    assert_eq!([0, 1, 2].map(|queue| client.committed("g", "T", queue)), [Some(0), Some(0), None]);
    assert_eq!((client.stored_offset("g", "T", 0), client.committed("g", "Missing", 0)), (None, None));
}
