//! The backup of kept files.
use super::packs::keep;
use super::rig::{Rig, until};
use crate::QueueId;
use std::ops::Range;
use std::path::PathBuf;
use uringmq_store::derived::compaction;

/// Writes a file of queue 0 that has `records` from the start of `offsets` on.
fn write(rig: &Rig, topic: &str, offsets: Range<u64>, records: &[Vec<u8>]) -> PathBuf {
    let dir = rig.broker.dir.path().join(compaction::DIR).join(topic).join("0");
    let records = Vec::from_iter((offsets.start + 1..).zip(records.iter().cloned()));
    let (name, contents) = compaction::run_of(offsets, &records);
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("draft"), contents).unwrap();
    std::fs::rename(dir.join("draft"), dir.join(&name)).unwrap();
    dir.join(name)
}

/// The files that a new snapshot lists, as `TOPIC FROM..TO`.
fn backed_up(rig: &Rig) -> Vec<String> {
    // The first snapshot may have listed the files before the caller changed them.
    for _ in 0..2 {
        rig.send("Filler", 1);
        rig.await_snapshot();
    }
    let snapshot = rig.tier.replica.state().snapshot.clone().unwrap();
    let files = snapshot.compacted.iter().map(|file| &file.identity);
    files.map(|file| format!("{} {:?}", file.topic(), file.place().unwrap().1)).collect()
}

fn read(rig: &Rig, topic: &str, offset: u64) -> Vec<u8> {
    let id = QueueId { topic: topic.into(), queue: 0 };
    rig.run(rig.tier.read_compacted(id, offset, 0)).unwrap().unwrap().records
}

fn release_below(rig: &Rig, topic: &str, offset: u64) {
    rig.broker.log().local_starts.insert((topic.into(), 0), offset);
}

#[test]
fn a_lost_file_stays_in_the_backup_until_its_messages_are_released() {
    let rig = Rig::master();
    let records = rig.send("T", 6);
    let [first, second, third] = [0, 2, 4].map(|from| write(&rig, "T", from..from + 2, &records[from as usize..][..2]));
    assert_eq!(backed_up(&rig), ["T 0..2", "T 2..4", "T 4..6"]);
    write(&rig, "T", 0..2, &[]);
    release_below(&rig, "T", 2);
    std::fs::remove_file(second).unwrap();
    assert_eq!(backed_up(&rig), ["T 0..2", "T 2..4", "T 4..6"]);
    assert_eq!(read(&rig, "T", 3), records[2..4].concat());

    let empty = write(&rig, "T", 0..4, &[]);
    std::fs::remove_file(first).unwrap();
    release_below(&rig, "T", 4);
    assert_eq!(backed_up(&rig), ["T 0..4", "T 4..6"]);
    // A new master may have no files at all.
    for file in [empty, third] {
        std::fs::remove_file(file).unwrap();
    }
    assert_eq!(backed_up(&rig), ["T 0..4", "T 4..6"]);
    release_below(&rig, "T", 6);
    assert!(backed_up(&rig).is_empty());
}

#[test]
fn no_file_brings_the_messages_of_an_opt_out_into_the_bucket() {
    let rig = Rig::stopped(6 << 20);
    keep(&rig, "Out", 0);
    let light = |offset| format!("INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}{offset}\u{2}");
    let mixed = [rig.send_with("Out", 0, &light(0), b"secret"), rig.send_with("In", 0, &light(1), b"public")];
    let dead = ["In", "Out"].map(|topic| rig.send_with("%DLQ%g", 0, &format!("RETRY_TOPIC\u{1}{topic}\u{2}"), b"x"));
    write(&rig, "Out", 0..1, &mixed[..1]);
    write(&rig, "%LMQ%$Out$lite", 0..1, &mixed[..1]);
    write(&rig, "%LMQ%a", 0..2, &mixed);
    write(&rig, "%DLQ%g", 0..2, &dead);
    rig.lead(1);
    until("the first snapshot", || rig.status().snapshot_ms.is_some());
    assert_eq!(backed_up(&rig), ["%DLQ%g 0..2", "%LMQ%a 0..2"]);
    assert_eq!([read(&rig, "%LMQ%a", 0), read(&rig, "%DLQ%g", 0)], [&*mixed[1], &*dead[0]]);
}

#[test]
fn the_released_messages_of_many_queues_take_one_object() {
    let rig = Rig::stopped(6 << 20);
    for topic in ["A", "B", "C"] {
        let records = rig.send(topic, 2);
        write(&rig, topic, 0..1, &[]);
        write(&rig, topic, 1..2, &records[1..]);
    }
    rig.lead(1);
    assert_eq!((backed_up(&rig).len(), rig.objects("compacted").len()), (6, 4));
    assert!(read(&rig, "C", 0).is_empty());
}
