//! Probes of the limits of a send, and of the properties that the broker adds to it.
use super::Key;
use crate::common::{Pop, Server, eventually, send_ext, stays, test_dir};
use crate::faults::full_disk::{Disk, Frozen};

probes! { BROKER:
    message_size => "maxMessageSize",
    topic_length => "maxTopicLength",
    region => "regionId",
    trace => "traceOn",
    flush_timeout => "syncFlushTimeout",
}

fn message_size(key: &Key) {
    let mut server = Server::start(&key.dir(), "maxMessageSize=65536\nmappedFileSizeCommitLog=67108864\nshards=2");
    let (mut client, body, huge) = (server.client(), vec![7; 200_000], vec![8; 17 << 20]);
    client.create_topic("Large", 1);
    assert_eq!(client.send("Large", 0, "", &body).code, 13);
    key.set(&mut client, "1048576");
    client.sent("Large", 0, "", &body);
    assert!(client.pull_all("Large", 0, 0, 1)[0].body == body);
    // Beyond Apache's frame limit. The topic is new, so the request also passes through the control shard.
    key.set(&mut client, "134217728");
    client.sent("Huge", 0, "", &huge);
    assert!(server.stop().success());
    server.start_again(); // with 65536 again
    let mut client = server.client();
    assert!(client.pull_all("Huge", 0, 0, 1)[0].body == huge);
    assert!(client.pop_all(&Pop::of("Huge", "g"), 1)[0].message.body == huge);
}

fn topic_length(key: &Key) {
    let server = Server::start(&key.dir(), "");
    let mut client = server.client();
    client.create_topic("ElevenChars", 1);
    key.set(&mut client, "5");
    let (created, sent) = (client.try_create_topic("Twelve-Chars", 1), client.send("Twelve-Chars", 0, "", b"x"));
    assert!(created.code == 29 && created.remark.unwrap().contains("5 (maxTopicLength)"));
    assert!(sent.code == 29 && sent.remark.contains("5 (maxTopicLength)"), "{sent:?}");
    client.create_topic("Short", 1);
    client.create_topic("ElevenChars", 2);
    client.sent("ElevenChars", 0, "", b"an existing topic stays usable");
}

fn is_stamped(key: &Key, property: &str, values: [&str; 2]) {
    let server = Server::start(&key.dir(), "");
    let mut client = server.client();
    client.sent("Stamped", 0, "", b"before");
    key.set(&mut client, values[1]);
    assert_eq!(client.ok(310, &send_ext("Stamped", "0", "", "0"), b"after").get(property), Some(values[1]));
    let stored = client.pull_all("Stamped", 0, 0, 2);
    assert_eq!([stored[0].prop(property), stored[1].prop(property)], values.map(Some));
}

fn region(key: &Key) {
    is_stamped(key, "MSG_REGION", ["DefaultRegion", "north"]);
}

fn trace(key: &Key) {
    is_stamped(key, "TRACE_ON", ["true", "false"]);
}

fn flush_timeout(key: &Key) {
    let Some(disk) = Disk::mount(&test_dir(&format!("{}-disk", key.dir()))) else { return key.excuse() };
    let settings = format!(
        "storePathRootDir={}/store\nflushDiskType=SYNC_FLUSH\nsyncFlushTimeout=3600000\n\
         brokerRole=SYNC_MASTER\nslaveTimeout=3600000",
        disk.0.display()
    );
    let server = Server::start(&key.dir(), &settings);
    let (mut client, mut admin) = (server.client(), server.client());
    client.sent("Frozen", 0, "", b"before");
    let frozen = Frozen::of(&disk);
    let waiting = std::thread::spawn(move || (client.send("Frozen", 0, "", b"late"), client));
    assert!(stays(|| !waiting.is_finished()));
    // Its response may wait for the disk, behind the store's own file operations.
    let update = admin.ask(25, 0, &[], b"syncFlushTimeout=500");
    assert!(eventually(|| waiting.is_finished()), "no response from a frozen disk");
    drop(frozen);
    let (sent, mut client) = waiting.join().unwrap();
    assert_eq!((sent.code, sent.queue_id, sent.msg_id.len()), (10, 0, 32), "{sent:?}");
    assert_eq!(admin.answer_to(update).code, 0);
    key.set(&mut admin, "3600000");
    assert_eq!(client.sent("Frozen", 0, "", b"after").queue_offset, 2, "stored, and no second response came");
}
