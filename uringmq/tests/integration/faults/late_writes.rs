//! Kills a broker on a slow disk, so that its last writes are still in flight when the next broker process starts. They
//! must not overwrite what the new process writes.
use crate::common::Server;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uringmq_kit::{Client, Lack, skip};

const TOPIC: &str = "Late";
/// The write bandwidth of the broker that will be killed. It keeps that broker's writes in flight for seconds.
const SLOW_BYTES_PER_S: u64 = 512 << 10;
const BODY_BYTES: usize = 250 << 10;
const CLIENTS: usize = 4;
/// Long enough for all throttled writes to complete.
const ALL_ARRIVED: Duration = Duration::from_secs(3);
const SENDS_AFTER: usize = 2000;

/// A control group whose writes to one disk are throttled. Dropping the value removes the group if it has no processes
/// left.
struct Throttle(PathBuf);

impl Throttle {
    /// Skips the test and returns `None` where this user cannot create a blkio control group of version 1.
    fn disk_of(dir: &Path, name: &str) -> Option<Self> {
        let device = std::fs::metadata(dir).expect("the directory").dev();
        let group = Path::new("/sys/fs/cgroup/blkio").join(format!("{name}-{}", std::process::id()));
        let skip_test = |error: std::io::Error| {
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            let lack = if is_denied { Lack::Rights } else { Lack::Machine };
            skip(lack, &format!("cannot throttle the disk with a blkio control group of version 1: {error}"));
        };
        std::fs::create_dir(&group).map_err(skip_test).ok()?;
        let slow = Throttle(group);
        let rule = format!("{}:{} {SLOW_BYTES_PER_S}", libc::major(device), libc::minor(device));
        std::fs::write(slow.0.join("blkio.throttle.write_bps_device"), rule).map_err(skip_test).ok()?;
        Some(slow)
    }

    fn put(&self, pid: u32) {
        std::fs::write(self.0.join("cgroup.procs"), pid.to_string()).expect("the process joins the group");
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Starts sends that are still being written when the broker is killed. The first is written alone, and the others are
/// batched into one long write.
fn leave_sends_in_flight(clients: &mut [Client]) {
    for client in clients {
        client.ask_send(TOPIC, 0, "", &vec![b'x'; BODY_BYTES]);
    }
    std::thread::sleep(Duration::from_millis(600));
}

#[test]
fn late_writes_of_a_killed_broker_do_not_overwrite_those_of_the_next() {
    let mut server = Server::start("late-writes", "shards=2\nwarmAheadBytes=4194304");
    let Some(slow) = Throttle::disk_of(&server.dir, "uringmq-late-writes") else { return };
    let mut client = server.client_with_topic(TOPIC, 1);
    client.send_many(TOPIC, 0, "", 100);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| server.client()).collect();
    slow.put(server.pid());
    leave_sends_in_flight(&mut clients);
    let mut client = server.kill_and_start();
    let (_, kept) = client.bounds(TOPIC, 0);
    assert!(kept >= 100, "{kept}");
    client.send_many(TOPIC, 0, "", SENDS_AFTER);
    std::thread::sleep(ALL_ARRIVED);
    let pulled = client.pull_all(TOPIC, 0, kept, SENDS_AFTER);
    for (number, message) in pulled.iter().enumerate() {
        assert_eq!(message.body, number.to_string().as_bytes());
    }
    // Restart, so that the messages come from disk instead of the tail cache, and recovery reports any damage.
    let mut client = server.kill_and_start();
    assert_eq!(client.bounds(TOPIC, 0), (0, kept + SENDS_AFTER as i64));
    assert_eq!(client.pull_all(TOPIC, 0, kept, SENDS_AFTER).len(), SENDS_AFTER);
    assert!(!server.log().contains("damage"), "{}", server.log());
    server.check_healthy("late writes");
}
