//! Checks a slave's view of topics that are deleted and recreated on its master.
use super::*;
use uringmq_proto::codes::response;

/// Waits until the slave's queue holds exactly `count` messages whose body is the byte `count`, which identifies the
/// topic's generation.
fn await_generation(slave: &Node, topic: &str, count: u8) {
    let mut client = slave.client();
    wait_for(&format!("the generation with {count} messages at the slave"), || {
        let got = client.pull(&Pull::at(topic, 0, 0).now()).messages;
        got.len() == usize::from(count) && got.iter().all(|m| m.body == [count])
    });
}

/// A slave learns only from the commit log that a lite topic was deleted and recreated. This must work while it is
/// connected, and for several generations in one catch-up.
#[test]
fn a_slave_follows_a_lite_topic_through_its_generations() {
    const QUEUE: &str = "%LMQ%$P$a";
    let mut pair =
        Pair::start_master("replication-lite", "enableLmq=true\nenableMultiDispatch=true", "brokerRole=ASYNC_MASTER");
    let mut client = pair.master.client();
    client.create_topic_with("P", "1", "+message.type=LITE");
    let mut recreate = |count: u8| {
        client.delete_topic(QUEUE);
        (0..count).for_each(|_| _ = client.sent("P", 0, &props(&[("__LITE_TOPIC", "a")]), &[count]));
    };
    pair.slave.start();
    for count in [5, 4] {
        recreate(count);
        await_generation(&pair.slave, QUEUE, count);
    }
    pair.slave.kill();
    recreate(3);
    recreate(2);
    pair.slave.start();
    await_generation(&pair.slave, QUEUE, 2);
    pair.slave.kill_and_start();
    await_generation(&pair.slave, QUEUE, 2);
    client.delete_topic("P");
    await_generation(&pair.slave, QUEUE, 0);
}

#[test]
fn lite_topics_end_at_a_slave_that_never_saw_their_parent_in_a_table() {
    let both = "enableLmq=true\nenableMultiDispatch=true\nslaveTablesPeriodMs=1000";
    let mut pair = Pair::start_master("replication-orphans", both, "brokerRole=ASYNC_MASTER");
    let mut client = pair.master.client();
    for parent in ["gone", "kept"] {
        client.create_topic_with(parent, "1", "+message.type=LITE");
        client.sent(parent, 0, &props(&[("__LITE_TOPIC", "a")]), b"x");
    }
    client.delete_topic("gone");
    pair.slave.start();
    pair.slave.await_saved("deletedTopics.json", "$gone$a");
    let mut slave = pair.slave.client();
    let mut count = |queue| slave.pull(&Pull::at(queue, 0, 0).now()).messages.len();
    wait_for("the other one", || count("%LMQ%$kept$a") == 1);
    // The slave saves the deletion before it empties the queue.
    wait_for("the end of the orphan", || count("%LMQ%$gone$a") == 0);
}

/// The topic's configuration is the same before and after, so the slave cannot detect the recreation by comparing it.
#[test]
fn a_slave_serves_the_new_messages_of_a_topic_that_was_recreated_while_it_was_down() {
    let mut pair = Pair::start_master("replication-anew", "slaveTablesPeriodMs=1000", "brokerRole=ASYNC_MASTER");
    let mut client = pair.master.client();
    let recreate = |client: &mut Client, count: u8| {
        client.delete_topic(TOPIC);
        client.create_topic(TOPIC, 1);
        (0..count).for_each(|_| _ = client.sent(TOPIC, 0, "", &[count]));
    };
    recreate(&mut client, 5);
    client.subscribe("readers", TOPIC);
    assert_eq!(client.commit("readers", TOPIC, 0, 2).code, response::SUCCESS);
    pair.slave.start();
    await_generation(&pair.slave, TOPIC, 5);
    let mut slave = pair.slave.client();
    until("the offset at the slave", || slave.committed("readers", TOPIC, 0).filter(|offset| *offset == 2));
    pair.slave.stop();
    for count in [7, 1, 3] {
        recreate(&mut client, count);
    }
    pair.slave.start();
    await_generation(&pair.slave, TOPIC, 3);
    assert_eq!(pair.slave.client().committed("readers", TOPIC, 0).unwrap_or(0), 0, "it would skip new messages");
    pair.slave.kill_and_start();
    await_generation(&pair.slave, TOPIC, 3);
    pair.slave.stop();
    pair.slave.start();
    await_generation(&pair.slave, TOPIC, 3);
    pair.slave.kill();
    std::fs::remove_dir_all(pair.slave.store().join("consumequeue")).expect("the queues");
    pair.slave.start();
    await_generation(&pair.slave, TOPIC, 3);
}
