//! Tests runtime changes of the keys that decide when segments are deleted and when sends are rejected for lack of disk
//! space.
use crate::common::Server;
use crate::common::disk::Disk;
use crate::common::findings::await_finding;
use crate::immediate::Key;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use uringmq_kit::{Client, eventually, stays};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{SERVICE_NOT_AVAILABLE, SUCCESS};

const TOPIC: &str = "T";
const SEGMENT_BYTES: usize = 1 << 20;
/// The number of segments that each test broker fills. The store checkpoint is past all but the last.
const SEGMENTS: usize = 6;
/// With the store, this fills between 35 and 70 percent of the small disk.
const BALLAST_BYTES: usize = 18 << 20;
/// Retention runs often, but deletes nothing until a probe changes a limit.
const SETTINGS: &str = "bindAddress=127.0.0.1\nshards=2\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0\n\
                        deleteWhen=;\ndiskMaxUsedSpaceRatio=95";
const EVERY_HOUR: &str = "00;01;02;03;04;05;06;07;08;09;10;11;12;13;14;15;16;17;18;19;20;21;22;23";
/// More bytes than any disk has free.
const HUGE: &str = "1000000000000000000";

probes! { BROKER:
    reserved_time => "fileReservedTime",
    delete_when => "deleteWhen",
    delete_interval => "deleteCommitLogFilesInterval",
    delete_batch => "deleteFileBatchMax",
    clean_forcibly => "cleanFileForciblyEnable",
    max_used_ratio => "diskMaxUsedSpaceRatio",
    clean_forcibly_ratio => "diskSpaceCleanForciblyRatio",
    warning_level_ratio => "diskSpaceWarningLevelRatio",
    clean_forcibly_free_bytes => "diskCleanForciblyFreeBytes",
    full_free_bytes => "diskFullFreeBytes",
    commit_log_bytes => "commitLogBytesMax",
    refuse_early_topics => "diskRefuseEarlyTopics",
    refuse_early_ratio => "diskRefuseEarlyRatio",
    full_warning_hours => "diskFullWarningHours",
}

/// A running broker with [`SEGMENTS`] segments.
struct Broker {
    server: Server,
    client: Client,
    root: PathBuf,
    /// Declared after the server, which must end before the disk is unmounted.
    _disk: Option<Disk>,
}

impl Broker {
    fn start(key: &Key, settings: &str) -> Broker {
        Broker::on(key, None, settings)
    }

    /// Starts the broker on a small, roughly half-full disk. Returns `None` if the probe is skipped.
    fn on_small_disk(key: &Key, settings: &str) -> Option<Broker> {
        let disk = key.disk()?;
        std::fs::write(disk.0.join("ballast"), vec![1; BALLAST_BYTES]).expect("free space for the ballast");
        Some(Broker::on(key, Some(disk), settings))
    }

    fn on(key: &Key, disk: Option<Disk>, settings: &str) -> Broker {
        let mut server = Server::stopped(&key.dir(), "");
        let root = disk.as_ref().map_or_else(|| server.store(), |disk| disk.0.join("store"));
        server.settings =
            format!("{SETTINGS}\nmappedFileSizeCommitLog={SEGMENT_BYTES}\nstorePathRootDir={}", root.display());
        let mut client = server.resume();
        client.create_topic(TOPIC, 1);
        (0..SEGMENTS).for_each(|_| drop(client.sent(TOPIC, 0, "", &vec![7; SEGMENT_BYTES / 2])));
        // A segment is kept until the checkpoint is past it, and a clean stop writes one.
        assert!(server.stop().success());
        server.settings = format!("{}\n{settings}", server.settings);
        server.start_stopped();
        Broker { client: server.client(), server, root, _disk: disk }
    }

    fn segment(&self, index: usize) -> PathBuf {
        self.root.join(format!("commitlog/{:020}", index * SEGMENT_BYTES))
    }

    fn removed(&self) -> usize {
        (0..SEGMENTS).filter(|index| !self.segment(*index).exists()).count()
    }

    /// Asserts that retention removes this many segments in total, and no more.
    fn assert_removes(&self, count: usize) {
        let exactly = eventually(|| self.removed() >= count) && stays(|| self.removed() == count);
        assert!(exactly, "{} segments are removed, not {count}", self.removed());
    }
}

/// A value of commitLogBytesMax that removes the oldest `count` segments.
fn size_without(count: usize) -> String {
    ((SEGMENTS - count) * SEGMENT_BYTES).to_string()
}

/// No segment is removed before the key is set to `value`, and all closed segments are removed afterwards.
fn starts_removal(key: &Key, mut broker: Broker, value: &str) {
    broker.assert_removes(0);
    key.set(&mut broker.client, value);
    assert!(eventually(|| broker.removed() == SEGMENTS - 1), "{} segments are removed", broker.removed());
}

/// Sends are accepted before the key is set to `value`, and refused with `remark` afterwards.
fn starts_refusal(key: &Key, mut broker: Broker, value: &str, remark: &str) {
    let client = &mut broker.client;
    assert!(stays(|| client.send(TOPIC, 0, "", b"x").code == SUCCESS));
    key.set(client, value);
    assert!(eventually(|| client.send(TOPIC, 0, "", b"x").code != SUCCESS));
    let refused = client.send(TOPIC, 0, "", b"x");
    assert!(refused.code == SERVICE_NOT_AVAILABLE && refused.remark.contains(remark), "{refused:?}");
}

fn reserved_time(key: &Key) {
    let mut broker = Broker::start(key, &format!("fileReservedTime=72\ndeleteWhen={EVERY_HOUR}"));
    for (index, hours) in [(1, 10), (0, 100)] {
        let modified = SystemTime::now() - Duration::from_secs(hours * 3600);
        std::fs::File::open(broker.segment(index)).and_then(|file| file.set_modified(modified)).expect("a segment");
    }
    broker.assert_removes(1);
    key.set(&mut broker.client, "5");
    broker.assert_removes(2);
}

fn delete_when(key: &Key) {
    starts_removal(key, Broker::start(key, "fileReservedTime=0"), EVERY_HOUR);
}

fn delete_interval(key: &Key) {
    let mut broker = Broker::start(key, &format!("commitLogBytesMax={}", size_without(2)));
    broker.assert_removes(2);
    key.set(&mut broker.client, "3600000");
    broker.client.update_config(&format!("commitLogBytesMax={}", size_without(4)));
    broker.assert_removes(3);
}

/// Each DELETE_EXPIRED_COMMITLOG request allows one batch.
fn delete_batch(key: &Key) {
    let mut broker = Broker::start(key, "fileReservedTime=0\ndeleteFileBatchMax=1");
    broker.client.ok(request::DELETE_EXPIRED_COMMITLOG, &[], b"");
    broker.assert_removes(1);
    key.set(&mut broker.client, "3");
    broker.client.ok(request::DELETE_EXPIRED_COMMITLOG, &[], b"");
    broker.assert_removes(4);
}

fn clean_forcibly(key: &Key) {
    let settings = format!("cleanFileForciblyEnable=false\ndiskCleanForciblyFreeBytes={HUGE}");
    starts_removal(key, Broker::start(key, &settings), "true");
}

fn max_used_ratio(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, "fileReservedTime=0") else { return };
    starts_removal(key, broker, "10");
}

fn clean_forcibly_ratio(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, "cleanFileForciblyEnable=true") else { return };
    starts_removal(key, broker, "30");
}

fn clean_forcibly_free_bytes(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, "cleanFileForciblyEnable=true") else { return };
    starts_removal(key, broker, HUGE);
}

fn commit_log_bytes(key: &Key) {
    starts_removal(key, Broker::start(key, ""), &size_without(SEGMENTS - 1));
}

fn warning_level_ratio(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, "") else { return };
    starts_refusal(key, broker, "35", "the disk is nearly full");
}

fn full_free_bytes(key: &Key) {
    starts_refusal(key, Broker::start(key, ""), HUGE, "the disk is nearly full");
}

fn refuse_early_topics(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, "diskRefuseEarlyRatio=10\ndiskRefuseEarlyTopics=other") else {
        return;
    };
    starts_refusal(key, broker, TOPIC, "diskRefuseEarlyTopics");
}

fn refuse_early_ratio(key: &Key) {
    let Some(broker) = Broker::on_small_disk(key, &format!("diskRefuseEarlyTopics={TOPIC}")) else { return };
    starts_refusal(key, broker, "10", "diskRefuseEarlyTopics");
}

fn full_warning_hours(key: &Key) {
    const WARNING: &str = "the disk fills up";
    let Some(mut broker) = Broker::on_small_disk(key, "diskFullWarningHours=0") else { return };
    let clock = broker.server.use_clock();
    broker.client = broker.server.restart();
    // The finding shows that the broker has taken its first sample of disk use.
    await_finding(broker.server.broker, "diskOutlook", "Fine");
    std::fs::write(broker.root.with_file_name("growth"), vec![1; 8 << 20]).expect("free space");
    clock.elapse(600).expect("set");
    assert!(eventually(|| (0.0..24.0).contains(&broker.client.statistic::<f64>("diskFullInHours"))));
    assert!(stays(|| !broker.server.log().contains(WARNING)));
    key.set(&mut broker.client, "24");
    broker.server.await_log(WARNING);
}
