//! The key `ioBackend`: falling back to epoll and to buffered writes, and stores that move between the back ends.
use crate::common::http::{Http, PROM};
use crate::common::tool::Run;
use crate::common::{Process, Server, binary, needs, test_dir, wrapped};
use std::fs;
use uringmq_kit::{eventually, free_port};

/// A command prefix that sets `ioBackend`, overriding the back end that this test run selects.
fn with_backend(choice: &str) -> Vec<String> {
    vec!["env".to_owned(), format!("URINGMQ_IO_BACKEND={choice}")]
}

/// A command prefix that denies io_uring and sets `ioBackend`. `None` if the test is skipped.
fn denied(choice: &str) -> Option<Vec<String>> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/without_io_uring.py");
    needs::tools(&["python3"]).then(|| [vec![script.to_owned()], with_backend(choice)].concat())
}

/// Runs the binary with `line` split at spaces. Returns its exit code and all its output.
fn run(through: &[String], line: &str) -> (Option<i32>, String) {
    let output = wrapped(through, binary()).args(line.split(' ')).run();
    (output.code, output.said())
}

fn doctor(server: &Server) -> String {
    server.await_registration();
    run(&with_backend("auto"), &format!("admin doctor -n {}", server.namesrv)).1
}

fn backend_metric(server: &Process, name: &str) -> Option<f64> {
    Http::of(server).metric("uringmq_io_backend", &[("io_backend", name)])
}

fn rings_of(server: &Process) -> usize {
    let links = fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap();
    let targets = links.filter_map(|link| fs::read_link(link.ok()?.path()).ok());
    targets.filter(|target| target.to_string_lossy().contains("[io_uring]")).count()
}

#[test]
fn where_io_uring_is_forbidden_the_broker_warns_once_and_serves() {
    let Some(through) = denied("auto") else { return };
    let server = Server::start_through(through.clone(), "backends-auto", &format!("{PROM}shards=2"));
    server.check_healthy("a fallback to epoll");
    let log = server.log();
    let warnings = Vec::from_iter(log.lines().filter(|line| line.contains("io_uring") || line.contains("locked")));
    assert!(warnings.len() == 1 && warnings[0].contains("using epoll") && warnings[0].contains("WARN"), "{log}");
    assert_eq!((backend_metric(&server, "epoll"), backend_metric(&server, "io_uring")), (Some(2.0), None));
    let of_file = run(&through, &format!("admin doctor -c {}", server.conf_path().display())).1;
    for said in [doctor(&server), of_file] {
        assert!(said.lines().any(|line| line.starts_with("warn") && line.contains("using epoll")), "{said}");
    }
}

#[test]
fn where_io_uring_is_forbidden_the_tools_work() {
    let Some(through) = denied("auto") else { return };
    let mut server = Server::start("backends-tools", "");
    let send = format!("bench send --broker {} --conns 1 --secs 0.2 --rounds 1", server.broker);
    let (code, said) = run(&through, &send);
    assert!(code == Some(0) && said.matches("using epoll").count() == 1, "{said}");
    server.client().sent("T", 0, "", b"kept");
    assert!(server.stop().success());
    fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
    for tool in ["replay", "rebuild", "check"] {
        let line = format!("store {tool} {} -c {}", server.store().display(), server.conf_path().display());
        let (code, said) = run(&through, &line);
        assert_eq!(code, Some(0), "{tool}: {said}");
    }
    let (code, said) = run(&denied("io_uring").unwrap(), &send);
    assert!(code == Some(2) && said.contains("ioBackend=auto") && !said.contains("panic"), "{said}");
}

#[test]
fn where_io_uring_is_forbidden_servers_that_demand_it_refuse() {
    let Some(through) = denied("io_uring") else { return };
    let mut server = Server::stopped("backends-refused", "");
    server.through.clone_from(&through);
    let refusal = server.refusal();
    assert!(refusal.contains("io_uring is") && refusal.contains("set ioBackend=auto"), "{refusal}");

    let mut namesrv = Process::new("namesrv", test_dir("backends-namesrv"));
    let conf = format!("{PROM}listenPort={}\nbindAddress=127.0.0.1\nkvConfigPath=kv", free_port());
    namesrv.through = through;
    assert!(namesrv.start(&conf).unwrap_err().contains("set ioBackend=auto"));
    namesrv.through = denied("auto").unwrap();
    namesrv.start(&conf).unwrap();
    assert!(namesrv.log().contains("using epoll") && backend_metric(&namesrv, "epoll") == Some(1.0));
}

#[test]
fn too_little_locked_memory_causes_a_fallback() {
    let Some(mut server) = super::machines::with_locked_memory("backends-locked", "", 64) else { return };
    server.through.extend(with_backend("auto"));
    server.start_stopped();
    server.check_healthy("a start without locked memory");
    assert!(
        server.log().contains("using epoll instead of io_uring: the locked-memory limit is 65536"),
        "{}",
        server.log()
    );
}

#[test]
fn without_direct_io_writes_are_buffered_unless_io_uring_is_demanded() {
    let Some(mounted) = needs::mounts("mkdir -p store; mount -t ramfs none store") else { return };
    let mut server = Server::stopped("backends-ramfs", &format!("{PROM}flushDiskType=SYNC_FLUSH"));
    for choice in ["auto", "epoll"] {
        server.through = [mounted.clone(), with_backend(choice)].concat();
        let mut client = server.resume();
        (0..100).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
        assert_eq!(client.pull_all("T", 0, 0, 100).len(), 100);
        let http = Http::of(&server);
        assert_eq!(http.metric("uringmq_buffered_writes", &[]), Some(1.0));
        assert!(http.metric("uringmq_disk_size_bytes", &[]) > Some(0.0));
        assert!(doctor(&server).contains("using buffered writes"));
        assert!(server.stop().success());
    }
    assert_eq!(
        server.log().matches("It is in memory, so the store is lost on reboot").count(),
        2,
        "one for each start"
    );
    if needs::io_uring() {
        server.through = [mounted, with_backend("io_uring")].concat();
        let refusal = server.refusal();
        assert!(refusal.contains("direct I/O") && refusal.contains("put the store on"), "{refusal}");
    }
}

#[test]
fn a_store_killed_under_either_back_end_opens_whole_under_the_other() {
    if !needs::io_uring() {
        return;
    }
    let mut server = Server::stopped("backends-both", &format!("{PROM}shards=2\nmappedFileSizeCommitLog=1048576"));
    let mut sent = Vec::new();
    for choice in ["io_uring", "epoll", "io_uring", "epoll", "io_uring"] {
        server.through = with_backend(choice);
        let mut client = server.resume();
        for _ in 0..40 {
            let body = vec![sent.len() as u8; 1000 + 301 * sent.len()];
            assert_eq!(client.sent("T", 0, "", &body).queue_offset, sent.len() as i64);
            sent.push(body);
        }
        assert!(client.pull_all("T", 0, 0, sent.len()).iter().map(|message| &message.body).eq(&sent), "{choice}");
        assert_eq!((rings_of(&server) > 0, backend_metric(&server, choice)), (choice == "io_uring", Some(2.0)));
        assert!(eventually(|| doctor(&server).contains(&format!("runs on {choice}"))));
        // Kill the broker with writes in flight.
        (0..50).for_each(|_| client.ask_send("T", 1, "", &[1; 50_000]));
        server.kill();
    }
    assert!(!server.log().contains("using epoll"), "{}", server.log());
}
