//! A commit log in several directories: full and missing disks, the store tools and the doctor.
//!
//! The store tools exit with 1 if they find faults, and with 2 if they cannot run.
use crate::common::disk::Disk;
use crate::common::files::files_in;
use crate::common::tool::Run;
use crate::common::{Server, test_dir, uringmq};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};
use uringmq_store::state::lock::GUARD;

const TOPIC: &str = "Spread";
/// Three messages of this size fit into a segment.
const BODY_BYTES: usize = 300 << 10;

fn settings(dirs: &[PathBuf; 2], more: &str) -> String {
    let [a, b] = dirs.each_ref().map(|dir| dir.display());
    format!("storePathCommitLog={a},{b}\nmappedFileSizeCommitLog=1048576\nshards=2\n{more}")
}

fn started(name: &str, more: &str) -> (Server, [PathBuf; 2]) {
    let mut server = Server::stopped(name, "");
    let dirs = [server.store().join("commitlog"), server.store().with_file_name("second")];
    server.settings = settings(&dirs, more);
    server.start_stopped();
    server.client().create_topic(TOPIC, 1);
    (server, dirs)
}

/// A server whose log is on two disks of its own; `None` where this user may not mount.
fn on_two_disks(name: &str, more: &str) -> Option<(Server, [PathBuf; 2], [Disk; 2])> {
    let mount = |disk| Disk::mount(&test_dir(&format!("{name}-{disk}")));
    let (a, b) = (mount("a")?, mount("b")?);
    // The first directory is a mount point, so its segments are prepared inside it.
    let dirs = [a.0.clone(), b.0.join("log")];
    let server = Server::start(name, &settings(&dirs, more));
    server.client().create_topic(TOPIC, 1);
    Some((server, dirs, [a, b]))
}

/// Writes a ballast file that leaves `free_bytes` free on the disk, and returns its path.
fn fill_up(disk: &Disk, free_bytes: u64) -> PathBuf {
    let found = nix::sys::statvfs::statvfs(&disk.0).unwrap();
    let ballast = disk.0.join("lost+found/ballast");
    fs::write(&ballast, vec![1; (found.blocks_available() * found.fragment_size() - free_bytes) as usize]).unwrap();
    ballast
}

fn send(server: &Server, numbers: std::ops::Range<usize>) {
    let mut client = server.client();
    for n in numbers {
        assert_eq!(client.sent(TOPIC, 0, "", &vec![n as u8; BODY_BYTES]).queue_offset, n as i64);
    }
}

fn assert_all_there(server: &Server, count: usize) {
    let messages = server.client().pull_all(TOPIC, 0, 0, count);
    assert_eq!(messages.len(), count);
    assert!(messages.iter().enumerate().all(|(n, message)| message.body == vec![n as u8; BODY_BYTES]));
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let is_segment = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with("00");
    files_in(dir).into_iter().filter(is_segment).collect()
}

fn logs(server: &Server, text: &str, dir: &Path) -> bool {
    eventually(|| server.log().lines().any(|line| line.contains(text) && line.contains(dir.to_str().unwrap())))
}

/// `commitLogDiskRatio` of the runtime info: overall, and of the two directories.
fn ratios(server: &Server, dirs: &[PathBuf; 2]) -> [f64; 3] {
    let info = server.client().json(request::GET_BROKER_RUNTIME_INFO, &[]);
    let ratio = |end: String| info["table"][format!("commitLogDiskRatio{end}")].as_str().unwrap().parse().unwrap();
    [String::new(), format!("_{}", dirs[0].display()), format!("_{}", dirs[1].display())].map(ratio)
}

/// Runs a command, and returns its exit code and its standard output followed by its standard error.
fn run(command: &mut std::process::Command) -> (i32, String) {
    let output = command.run();
    (output.code.unwrap(), output.said())
}

fn tool(server: &Server, words: &[&str]) -> (i32, String) {
    run(uringmq().arg("store").args(words).arg(server.store()).arg("-c").arg(server.conf_path()))
}

#[test]
fn the_store_tools_read_and_rebuild_all_directories() {
    let (mut server, dirs) = started("log-dirs-tools", "");
    send(&server, 0..10);
    server.stop();
    let (status, said) = tool(&server, &["stat", "--json"]);
    let stat: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    assert_eq!((status, &stat["topics"][TOPIC]["messages"]), (0, &10.into()));
    assert!(dirs.iter().all(|dir| stat["directories"][dir.to_str().unwrap()] == 2), "{said}");
    assert_eq!(tool(&server, &["dump", "--topic", TOPIC]).1.lines().filter(|line| line.starts_with('{')).count(), 10);
    let (status, said) = run(uringmq().args(["store", "rebuild"]).arg(server.store()));
    assert!(status == 2 && said.contains("several directories; pass"), "{said}");

    let original = segments(&dirs[1]).remove(0);
    let copy = dirs[0].join(original.file_name().unwrap());
    fs::copy(&original, &copy).unwrap();
    let (status, said) = tool(&server, &["check"]);
    assert!(status == 1 && [&original, &copy].iter().all(|path| said.contains(path.to_str().unwrap())), "{said}");
    fs::write(&copy, vec![0; 1 << 20]).unwrap();
    let (status, said) = tool(&server, &["check"]);
    assert!(status == 0 && said.contains("a second copy of a segment"), "{said}");

    fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
    for word in ["rebuild", "check"] {
        let (status, said) = tool(&server, &[word]);
        assert_eq!(status, 0, "{word}: {said}");
    }
    server.start_stopped();
    assert_all_there(&server, 10);
}

#[test]
fn a_missing_directory_stops_the_start_the_tools_and_the_doctor_and_costs_nothing() {
    let (mut server, dirs) = started("log-dirs-missing", "asyncFlushAck=MEMORY");
    send(&server, 0..5);
    server.kill();
    let away = dirs[1].with_file_name("away");
    fs::rename(&dirs[1], &away).unwrap();
    let wanted = format!("{}: this commit log directory is missing", dirs[1].display());
    let refused = server.refusal();
    assert!(refused.contains(&wanted) && !dirs[1].exists(), "{refused}");
    for word in ["check", "stat", "dump", "rebuild", "replay"] {
        let (status, said) = tool(&server, &[word]);
        assert!(status == 2 && said.contains(&wanted), "{word}: {said}");
    }
    let nobody = server.namesrv.to_string();
    let (_, said) = run(uringmq().args(["admin", "doctor", "-n", &nobody, "-c"]).arg(server.conf_path()));
    assert!(said.contains(&wanted) && said.contains(&format!("direct I/O in {}", dirs[0].display())), "{said}");

    fs::rename(&away, &dirs[1]).unwrap();
    server.settings = settings(&[dirs[1].clone(), dirs[0].clone()], "");
    server.start_stopped();
    assert_all_there(&server, 5);
    // The guard is a symbolic link that stops an Apache broker from opening a store that is in use. Only the first
    // configured directory may have one, and the order has just been reversed.
    let guards = dirs.each_ref().map(|dir| dir.join(GUARD).is_symlink());
    assert_eq!(guards, [false, true], "the Apache broker stops at a second stale guard");
}

#[test]
fn one_directory_under_two_names_is_refused() {
    let mut server = Server::stopped("log-dirs-twice", "");
    let dirs = ["log", "link"].map(|name| server.store().with_file_name(name));
    std::os::unix::fs::symlink(&dirs[0], &dirs[1]).unwrap();
    server.settings = settings(&dirs, "");
    let refused = server.refusal();
    assert!(
        refused.contains(&format!("{}: is the same directory as {}", dirs[1].display(), dirs[0].display())),
        "{refused}"
    );
}

#[test]
fn a_directory_that_vanishes_is_reported_and_sends_go_on() {
    let (mut server, dirs) = started("log-dirs-vanishes", "cleanResourceInterval=100");
    send(&server, 0..7);
    let away = dirs[1].with_file_name("away");
    fs::rename(&dirs[1], &away).unwrap();
    assert!(logs(&server, "directory is unavailable", &dirs[1]), "{}", server.log());
    let [all, first, second] = ratios(&server, &dirs);
    assert!(all == first && second == -1.0, "{all} {first} {second}");
    let (status, said) = run(uringmq().args(["admin", "doctor", "-n", &server.namesrv.to_string()]));
    assert!(status != 0 && said.contains(&format!("{} is unavailable", dirs[1].display())), "{said}");
    send(&server, 7..16);
    fs::rename(&away, &dirs[1]).unwrap();
    assert!(logs(&server, "directory is usable again", &dirs[1]), "{}", server.log());
    server.kill_and_start();
    assert_all_there(&server, 16);
}

#[test]
fn sends_are_refused_only_when_all_disks_are_full() {
    let Some((mut server, dirs, disks)) = on_two_disks("log-dirs-full", "cleanResourceInterval=100") else { return };
    send(&server, 0..4);
    let ballast = fill_up(&disks[0], 4 << 20);
    assert!(logs(&server, "directory is nearly full", &dirs[0]), "{}", server.log());
    let before = dirs.each_ref().map(|dir| segments(dir).len());
    send(&server, 4..16);
    assert_eq!(dirs.each_ref().map(|dir| segments(dir).len()), [before[0], before[1] + 4]);
    let [all, first, second] = ratios(&server, &dirs);
    assert!(all == second && first > 0.9 && second < 0.5, "{all} {first} {second}");

    fill_up(&disks[1], 4 << 20);
    assert!(logs(&server, "writes are refused", &dirs[1]), "{}", server.log());
    assert_eq!(server.client().send(TOPIC, 0, "", b"refused").code, response::SERVICE_NOT_AVAILABLE);
    fs::remove_file(ballast).unwrap();
    server.await_log("writes are accepted again");
    send(&server, 16..22);
    assert_eq!(dirs.each_ref().map(|dir| segments(dir).len()), [before[0] + 2, before[1] + 4]);
    server.kill_and_start();
    assert_all_there(&server, 22);
    drop(server);
}

#[test]
fn segments_are_removed_by_force_only_when_all_disks_are_short() {
    let more = "cleanFileForciblyEnable=true\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0";
    let Some((server, dirs, disks)) = on_two_disks("log-dirs-force", more) else { return };
    send(&server, 0..10);
    fill_up(&disks[0], 512 << 10);
    assert!(logs(&server, "directory is nearly full", &dirs[0]), "{}", server.log());
    send(&server, 10..19);
    assert_all_there(&server, 19);
    let oldest = dirs.each_ref().map(|dir| segments(dir).remove(0));
    fill_up(&disks[1], 4 << 20);
    assert!(eventually(|| oldest.iter().all(|path| !path.exists())), "{}", server.log());
    drop(server);
}
