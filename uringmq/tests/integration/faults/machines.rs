//! Broker startup in awkward environments: low resource limits, unusual devices and filesystems, a seccomp profile, and
//! ports in use.
//!
//! Each `needs` function reports the test as skipped if the machine lacks something, and the test then returns.
use crate::common::disk::Disk;
use crate::common::{Node, Process, Server, controllers, needs, test_dir, tiering, uringmq};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use uringmq_kit::{Client, Lack, Pull, eventually, free_port, skip};
use uringmq_proto::codes::{request, response};

/// Even root cannot exceed the hard limit on a machine that withholds `CAP_SYS_RESOURCE`.
fn machine_allows_locked_memory(kib: u32) -> bool {
    Command::new("prlimit").args([&format!("--memlock={}", kib << 10), "true"]).output().unwrap().status.success()
}

/// A server under a locked-memory limit, without the capabilities that lift it. The kernel counts by real user id, so
/// each gets an id of its own; the effective one stays root's, for the files. `None` if the test is skipped.
pub(super) fn with_locked_memory(name: &str, settings: &str, kib: u32) -> Option<Server> {
    if !(needs::io_uring() && needs::root("change its real user id") && needs::tools(&["prlimit", "setpriv"])) {
        return None;
    }
    if !machine_allows_locked_memory(kib) {
        skip(Lack::Machine, &format!("even root cannot raise the locked-memory limit to {kib} KiB"));
        return None;
    }
    let (bytes, user) = (kib << 10, 100_000 + u32::from(free_port()));
    let limited = format!("prlimit --memlock={bytes} setpriv --ruid={user} --bounding-set=-ipc_lock,-sys_resource");
    let mut server = Server::stopped(name, settings);
    server.through = needs::wrapper(&limited)?;
    Some(server)
}

fn thirty_two_shards_start_within(kib: u32) {
    let Some(mut server) = with_locked_memory(&format!("machines-32-{kib}"), "shards=32", kib) else { return };
    server.start_stopped();
    server.check_healthy("a start with little locked memory");
    assert!(!server.log().contains("locked-memory") && !server.log().contains("os error 12"), "{}", server.log());
}

#[test]
fn thirty_two_shards_start_within_the_usual_locked_memory() {
    thirty_two_shards_start_within(8192);
}

/// With 7 MiB of locked memory, glommio can register the buffers of only some shards.
#[test]
fn registered_buffers_leave_locked_memory_for_the_rings_of_later_shards() {
    thirty_two_shards_start_within(7168);
}

#[test]
fn the_default_number_of_shards_follows_the_locked_memory() {
    let cores = std::thread::available_parallelism().unwrap().get();
    let cpus =
        uringmq_broker_shard::base::machine::usable_cpus().iter().map(usize::to_string).collect::<Vec<_>>().join(",");
    let Some(mut server) = with_locked_memory("machines-fewer", &format!("cpuSet={cpus}"), 640) else { return };
    server.start_stopped();
    server.check_healthy("a start with fewer shards");
    if cores == 1 {
        skip(Lack::Machine, "with one core, the default is already one shard");
    } else {
        assert!(server.log().contains("so 1 shards are started instead of"), "{}", server.log());
    }
    let Some(mut server) = with_locked_memory("machines-too-many", "shards=8\nioBackend=io_uring", 640) else { return };
    assert!(server.refusal().contains("ulimit -l 1800"));
}

#[test]
fn thousands_of_queues_leave_descriptors_for_clients_and_tables() {
    const QUEUES: i32 = 5000;
    let Some(limited) = needs::wrapper("prlimit --nofile=4096") else { return };
    let mut server = Server::start_through(limited, "machines-files", "shards=8");
    let mut client = server.client_with_topic("Wide", QUEUES);
    for queues in Vec::from_iter(0..QUEUES).chunks(250) {
        for queue in queues {
            client.ask_send("Wide", *queue, "", b"x");
        }
        for _ in queues {
            assert_eq!(client.receive().unwrap().code, response::SUCCESS);
        }
    }
    let mut client = server.restart();
    // After a restart, every pull has to read its consume queue file.
    client.pull(&Pull::at("Wide", 0, 0));
    (0..QUEUES).for_each(|queue| _ = client.ask_pull(&Pull::at("Wide", queue, 0)));
    (0..QUEUES).for_each(|_| assert_eq!(client.receive().unwrap().code, response::SUCCESS));
    assert!(fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap().count() < 2048);
    server.check_healthy("reads of thousands of queues");
    assert!(server.stop().success());
    assert!(
        !server.log().contains("Too many open files") && !server.store().join("abort").exists(),
        "{}",
        server.log()
    );
}

#[test]
fn connections_beyond_the_budget_are_closed_and_logged() {
    let Some(limited) = needs::wrapper("prlimit --nofile=512") else { return };
    let server = Server::start_through(limited, "machines-connections", "shards=1");
    let is_served =
        |client: &mut Client| client.try_call(request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER, &[], b"").is_some();
    let mut clients: Vec<Client> = (0..600).map(|_| server.client()).collect();
    let served = clients.iter_mut().map(is_served).filter(|served| *served).count();
    assert!((150..256).contains(&served), "{served}");
    clients[0].create_topic("Saved", 1);
    assert!(server.log().contains("the open-file limit allows 192 connections"), "{}", server.log());
    drop(clients);
    assert!(eventually(|| is_served(&mut server.client())));
}

/// In sysfs a partition has no `queue` directory.
#[test]
fn the_broker_starts_where_minor_zero_of_its_device_is_a_partition() {
    let mut server = Server::stopped("machines-partition", "flushDiskType=SYNC_FLUSH");
    let major = libc::major(fs::metadata(&server.dir).unwrap().dev()).max(1);
    let script = format!("mount -t tmpfs none /sys/dev/block; mkdir /sys/dev/block/{major}:0");
    let Some(mounted) = needs::mounts(&script) else { return };
    server.through = mounted;
    server.start_stopped();
    server.check_healthy("a start on an odd device");
}

#[test]
fn a_store_on_tmpfs_causes_a_warning() {
    let Some(mounted) = needs::mounts("mkdir store; mount -t tmpfs none store") else { return };
    let server = Server::start_through(mounted, "machines-tmpfs", "shards=1");
    assert!(server.log().contains("store is in memory (tmpfs)"), "{}", server.log());
}

/// ext4 without extents has no fallocate.
#[test]
fn a_filesystem_without_fallocate_works() {
    let options = ["-O", "^extent,^64bit"];
    let Some(disk) = Disk::formatted(&test_dir("machines-ext3-disk"), &options) else { return };
    let settings = format!("{}\nmappedFileSizeCommitLog=1048576\nwarmAheadBytes=65536", disk.store_setting());
    let mut server = Server::start("machines-ext3", &settings);
    let mut client = server.client();
    (0..30).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
    assert_eq!(server.kill_and_start().pull_all("T", 0, 0, 30).len(), 30);
}

/// Each executor stalls for longer than glommio's usual preemption time, at its start, when no timer could wake it.
#[test]
fn a_server_starts_although_its_threads_stall() {
    if !needs::io_uring() {
        return;
    }
    let stall = "-e trace=io_uring_enter -e inject=io_uring_enter:delay_exit=120000:when=1..4";
    let Some(through) = needs::wrapper(&format!("strace -D -f -q -o /dev/null {stall}")) else { return };
    let server = Server::start_through(through, "machines-stalls", "shards=2");
    server.check_healthy("stalled threads");
}

#[test]
fn the_seccomp_profile_allows_every_system_call_that_the_servers_make() {
    if !needs::permitted(&["strace", "-D", "-o", "/dev/null", "true"]) {
        return;
    }
    let uses_io_uring = needs::io_uring();
    let profile = fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/seccomp.json")).unwrap();
    let profile: serde_json::Value = serde_json::from_slice(&profile).unwrap();
    let rules = profile["syscalls"].as_array().unwrap().iter();
    let allowed: BTreeSet<&str> =
        rules.flat_map(|rule| rule["names"].as_array().unwrap()).filter_map(|it| it.as_str()).collect();
    let mut traces = String::new();
    let mut finish = |process: &mut Process| {
        let (pid, trace) = (process.pid(), process.dir.join("trace"));
        assert!(process.stop().success());
        let has_ended = |line: &str| line.starts_with(&format!("{pid} ")) && line.contains("+++ exited");
        assert!(eventually(|| fs::read_to_string(&trace).unwrap().lines().any(has_ended)));
        traces += &fs::read_to_string(&trace).unwrap();
    };
    let through = ["strace", "-D", "-f", "-q", "-o", "trace"].map(str::to_owned).to_vec();

    for backend in ["auto", "epoll"] {
        let settings = format!("shards=2\nmappedFileSizeCommitLog=1048576\nioBackend={backend}\ntotalReplicas=2");
        let mut server = Server::start("machines-seccomp", &settings);
        server.check_healthy("a start");
        server.kill();
        server.through.clone_from(&through);
        let tier = server.dir.join("tier");
        server.settings += &format!("\ntieredStoreUrl=file://{}\ntieredStoreGroupCommitTimeout=100", tier.display());
        let mut client = server.resume();
        (0..15).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
        tiering::await_upload(&mut client);
        client.update_config("brokerIP2=localhost"); // a broker that expects replicas resolves it
        client.delete_topic("T");
        server.namesrv_client().ok(request::PUT_KV_CONFIG, &[("namespace", "n"), ("key", "k"), ("value", "v")], b"");
        server.check_healthy("a recovery");
        finish(&mut server);
    }

    let mut controller =
        Node::on_free_port("controller", test_dir("machines-seccomp-controller"), "controllerStorePath=store");
    controller.through = through;
    controller.start();
    controllers::await_leader(&[controller.addr]);
    controllers::apply_id(&mut controller.client(), "g", 1, "127.0.0.1:1");
    finish(&mut controller);

    let call = |line: &'_ str| line.split_whitespace().nth(1)?.split_once('(').map(|(name, _)| name.to_owned());
    // strace writes ??? if a thread ends before its call could be read.
    let made: BTreeSet<String> = traces.lines().filter_map(call).filter(|name| name != "???").collect();
    assert!(made.contains("pwrite64") && (made.contains("io_uring_enter") || !uses_io_uring), "{made:?}");
    assert!(made.iter().any(|name| name.starts_with("symlink")), "{made:?}");
    assert_eq!(made.iter().filter(|name| !allowed.contains(name.as_str())).collect::<Vec<_>>(), Vec::<&String>::new());
}

#[test]
fn a_start_error_is_printed_once_and_names_the_port_or_the_path() {
    let dir = test_dir("machines-errors");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    fs::create_dir_all(dir.join("odd/commitlog")).unwrap();
    fs::write(dir.join("odd/commitlog/00000000000000000000"), [1; 4096]).unwrap();
    for (server, lines, named) in [
        ("broker", format!("listenPort={port}\nstorePathRootDir=store"), format!("127.0.0.1:{port}")),
        ("namesrv", format!("listenPort={port}\nkvConfigPath=kv"), format!("127.0.0.1:{port}")),
        ("controller", format!("listenPort={port}\ncontrollerStorePath=store"), format!("127.0.0.1:{port}")),
        ("broker", "listenPort=0\nstorePathRootDir=odd".to_owned(), "odd/commitlog/00000000000000000000".to_owned()),
    ] {
        fs::write(dir.join("my.conf"), format!("bindAddress=127.0.0.1\n{lines}")).unwrap();
        let output = uringmq().args([server, "-c", "my.conf"]).current_dir(&dir).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && said.matches(&named).count() == 1, "{server}: {said}");
        assert_eq!(said.contains("no NameServer is set"), server == "broker", "{said}");
    }
}
