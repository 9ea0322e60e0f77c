//! Black-box tests of the command line: flags, missing files, output, startup and shutdown.
use crate::common::tool::{Ran, Run, command};
use crate::common::{binary, uringmq, wrapped};
use nix::sys::signal::Signal;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use uringmq_kit::{Running, eventually, free_port};

fn run(words: &[&str]) -> Ran {
    uringmq().args(words).run()
}

/// Asserts that the command exits with `code`, and that its standard error contains `text`.
#[track_caller]
fn assert_fails(words: &[&str], code: i32, text: &str) -> Ran {
    let output = run(words);
    assert!(output.code == Some(code) && output.stderr.contains(text), "{output:?}");
    output
}

/// A temporary directory for one test. It is on the build's disk, because the system's temporary directory may be in
/// memory.
///
/// The second field deletes the directory when it is dropped.
struct Dir(PathBuf, #[expect(dead_code)] tempfile::TempDir);

impl Dir {
    fn new(test: &str) -> Self {
        let dir = tempfile::TempDir::with_prefix_in(test, env!("CARGO_TARGET_TMPDIR")).unwrap();
        Dir(dir.path().to_owned(), dir)
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.0.join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Starts a server and waits until it is ready. Its log goes to an empty file in this directory.
    fn start(&self, command: &mut Command) -> Running {
        Running::spawn(command, self.file("stderr", "").as_ref()).ready().unwrap()
    }
}

/// A missing, unreadable or invalid configuration file must stop the start with an error that names the file.
#[test]
fn an_unusable_configuration_file_is_named_in_the_error() {
    let dir = Dir::new("files");
    let bad = dir.file("bad.conf", "brokerName=a\nlistenPort=10 911\n");
    let here = dir.0.display().to_string();
    for server in ["broker", "namesrv", "standalone"] {
        for file in ["/no/such/file.conf", here.as_str()] {
            assert_eq!(assert_fails(&[server, "-c", file], 1, file).stdout, "", "nothing that looks like a start");
        }
        assert_fails(&[server, "-c", &bad], 1, "bad.conf line 2: listenPort = '10 911'");
    }
    assert_fails(&["broker", "-n", "a:1,b:2", "-p"], 1, "flag -n: namesrvAddr = 'a:1,b:2'");
}

#[test]
fn standalone_with_a_new_file_names_the_store_that_it_would_leave() {
    let dir = Dir::new("former-store");
    std::fs::create_dir_all(dir.0.join("uringmq-data/commitlog")).unwrap();
    dir.file("uringmq-data/commitlog/00000000000000000000", "");
    dir.file("one.conf", "fileReservedTime=168\n");
    let ran = command("standalone -c one.conf").current_dir(&dir.0).env("HOME", &dir.0).run();
    ran.fails_with("add the line storePathRootDir=uringmq-data");
    assert!(!dir.0.join("store").exists());
}

/// DLedger mode is not implemented. Ignoring the setting would keep one copy of the data where the user expects
/// several.
#[test]
fn dledger_mode_is_refused_and_the_error_names_the_alternatives() {
    let dir = Dir::new("dledger");
    let store = dir.0.join("store");
    let conf = format!("storePathRootDir={}\nenableDLegerCommitLog=true\n", store.display());
    let file = dir.file("dledger.conf", &conf);
    for server in ["broker", "standalone"] {
        let output = run(&[server, "-c", &file]);
        assert_eq!(output.code, Some(1), "{server}");
        for words in ["dledger.conf line 2: enableDLegerCommitLog", "controller mode", "store export"] {
            assert!(output.stderr.contains(words), "{server}: {words} in {}", output.stderr);
        }
        assert!(!store.exists(), "{server}: nothing is made");
    }
}

#[test]
fn the_effective_configuration_does_not_depend_on_the_order_of_flags() {
    let dir = Dir::new("print");
    let file = dir.file("b.conf", "namesrvAddr=file:1\nbindAddress=0.0.0.0\nbrokerName=x\nmyKey=1\n");
    let orders = [
        ["-c", &file, "-n", "flag:1;flag:2", "-p"],
        ["-n", "flag:1;flag:2", "-p", "-c", &file],
        ["-p", "-n", "flag:1;flag:2", "-c", &file],
        ["-p", "-c", &file, "-n", "flag:1;flag:2"],
    ];
    let printed: Vec<String> = orders.iter().map(|words| run(&[&["broker"], &words[..]].concat()).stdout).collect();
    for text in &printed {
        assert_eq!(text, &printed[0]);
        for line in ["namesrvAddr=flag:1;flag:2", "brokerName=x", "listenPort=10911", "myKey=1"] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
    }
    let output = run(&["broker", "-m", "-c", &file]);
    assert!(output.stdout.contains("namesrvAddr=file:1\n") && output.stdout.lines().count() < 20);
    let environment = uringmq().args(["broker", "-p"]).env("NAMESRV_ADDR", "localhost:1;localhost:2").run();
    assert!(environment.stdout.contains("\nnamesrvAddr=localhost:1;localhost:2\n"));
    let output = run(&["namesrv", "-p", "-n", "ignored"]);
    assert_eq!(output.code, Some(0));
    assert!(output.stdout.contains("listenPort=9876\n"));
    assert_eq!(run(&["namesrv", "-m"]).code, Some(1));
    assert_eq!(run(&["--help"]).code, Some(0));
}

#[test]
fn a_configuration_with_obsolete_and_misspelt_keys_starts_with_warnings() {
    let dir = Dir::new("article");
    let text = format!(
        "\u{feff}# a comment\r\nbrokerClusterName = DefaultCluster\r\nbrokerName=broker-a \r\nbrokerIP1=127.0.0.1\r\nlistenPort=0\r\n\
         namesrvAddr=127.0.0.1:{};\r\nstorePathRootDir={}\r\nmapedFileSizeCommitLog=1048576\r\nmapedFileSizeConsumeQueue=300000\r\n\
         storePathConsumeQueue={}\r\nsendMessageThreadPoolNums=128\r\nfileReservedTime=48\r\nbrokerName=broker-b\r\nnoSuchKey=1\r\n\
         metricsPromExporterPort=0\r\ngrpcPort=0\r\n",
        free_port(),
        dir.0.join("store").display(),
        dir.0.join("elsewhere").display()
    );
    let file = dir.file("b.conf", &text);
    let server = dir.start(uringmq().args(["standalone", "-c", &file]));
    let store = dir.0.join("store").display().to_string();
    assert!(server.said.contains(&store), "{}", server.said);
    assert!(server.said.lines().any(|line| line.starts_with("try ")), "{}", server.said);
    assert_fails(&["broker", "-c", &file], 1, "has this store open"); // one store, one broker
    let (status, log) = server.stop(Signal::SIGTERM);
    assert_eq!(status.code(), Some(0), "{log}");
    for wanted in [
        "mapedFileSizeCommitLog is not a key and was not applied; the right one is mappedFileSizeCommitLog",
        "mapedFileSizeConsumeQueue is not a key and was not applied; the right one is mappedFileSizeConsumeQueue",
        "storePathConsumeQueue is not a key and was not applied; the right one is storePathRootDir",
        "sendMessageThreadPoolNums is ignored: there are no thread pools",
        "noSuchKey is not a known key",
        "brokerName was already given",
    ] {
        assert_eq!(log.matches(wanted).count(), 1, "{wanted} in {log}");
    }
    assert!(!dir.0.join("elsewhere").exists());
    assert!(!dir.0.join("store/abort").exists(), "a clean stop");
    let segment = std::fs::metadata(dir.0.join("store/commitlog/00000000000000000000")).unwrap();
    assert_eq!(segment.len(), 1 << 30, "the misspelt size was not applied");
}

#[test]
fn a_name_server_starts_and_stops() {
    let dir = Dir::new("namesrv");
    let text = format!("listenPort=0\nbindAddress=127.0.0.1\nkvConfigPath={}\n", dir.0.join("kv.json").display());
    let file = dir.file("n.conf", &text);
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let server = dir.start(uringmq().args(["namesrv", "-c", &file]));
        assert!(server.said.contains("boot success. serializeType=JSON, address 127.0.0.1:"), "{}", server.said);
        let (status, log) = server.stop(signal);
        assert_eq!(status.code(), Some(0), "{log}");
        assert!(log.contains("shutting down gracefully"), "{log}");
    }
    std::fs::write(dir.0.join("kv.json"), "damaged").unwrap();
    assert_fails(&["namesrv", "-c", &file], 1, "kv.json");
}

#[test]
fn a_port_in_use_is_named_in_the_error() {
    let dir = Dir::new("port");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let file = dir.file(
        "n.conf",
        &format!("listenPort={port}\nbindAddress=127.0.0.1\nkvConfigPath={}\n", dir.0.join("kv.json").display()),
    );
    assert_fails(&["namesrv", "-c", &file], 1, &format!("127.0.0.1:{port}"));
}

/// Runs `uringmq bench` with these arguments, asserts that it succeeds, and returns the JSON lines that it printed.
fn run_bench(words: &str) -> Vec<serde_json::Value> {
    let output = run(&["bench"].into_iter().chain(words.split_whitespace()).collect::<Vec<_>>());
    output.succeeds().lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"))).collect()
}

/// Runs each workload briefly against a real broker, so that a broken workload is noticed.
#[test]
fn every_load_of_the_bench_runs() {
    let dir = Dir::new("bench-loads");
    let (port, store) = (free_port(), dir.0.join("store"));
    let conf = format!(
        "brokerIP1=127.0.0.1\nlistenPort={port}\nstorePathRootDir={}\nmappedFileSizeCommitLog=8388608\nshards=2\n",
        store.display()
    );
    let server = dir.start(uringmq().args(["broker", "-c", &dir.file("broker.conf", &conf)]));
    let hlog = dir.0.join("run.hlog");
    let timed = format!("--warmup 0.1 --secs 0.3 --json --broker 127.0.0.1:{port}");
    // A closed loop counts only the responses within its period, so one stall could leave a short period empty.
    // A *closed loop* is a load without `--rate`, which sends as fast as responses arrive.
    let counted = format!("--count 160 --secs 60 --json --broker 127.0.0.1:{port}");
    for load in [
        "send --topic Closed --conns 2 --inflight 4 --stages",
        "send --topic Open --conns 2 --rate 300",
        "send --topic Batch --batch 8 --size 100",
        "send --topic Many --topics 5 --queues 4 --rate 300",
        "send --topic Delayed --delay-level 1 --rate 100",
        "send --topic Transactional --transactional --conns 2 --inflight 4",
        "e2e --topic Arrives --rate 200",
        "mixed --topic Varied --queues 1 --rate 300",
        "e2e --topic Fan --groups 5 --conns 2 --rate 200",
        "send --topic Idle --idle 50 --conns 2 --rate 200",
        &format!("send --topic Logged --rate 300 --hlog {}", hlog.display()),
    ] {
        let length = if load.contains("--rate") { &timed } else { &counted };
        let lines = run_bench(&format!("{load} {length}"));
        let round = lines.iter().find(|line| !line["round"].is_null()).expect("a round");
        assert!(round["errors"] == 0 && round["msgs"].as_u64() > Some(0), "{load}: {round}");
    }
    let mixed = run_bench(&format!("e2e --topic Mixed --rate 200 --replay Closed {timed}"));
    let replayed = mixed.iter().find(|line| line["kind"] == "replay").expect("a line of the replay");
    assert!(mixed[0]["kind"] == "e2e" && mixed[0]["errors"] == 0, "{mixed:?}");
    let drained = |topic: &str, queues: u32| {
        let lines = run_bench(&format!("pull --topic {topic} --queues {queues} --json --broker 127.0.0.1:{port}"));
        lines[0]["msgs"].as_u64().expect("a number")
    };
    assert_eq!(replayed["msgs"].as_u64(), Some(drained("Closed", 8)), "from the first message to the last");
    let popped = run_bench(&format!("pop --topic Open --conns 2 --secs 60 --json --broker 127.0.0.1:{port}"));
    assert_eq!(popped[0]["msgs"].as_u64(), Some(drained("Open", 8)));
    assert!(drained("Transactional", 8) > 0, "what was committed is there");
    assert!((0..5).all(|n| drained(&format!("Many-{n}"), 4) > 0));
    assert!(std::fs::read_to_string(&hlog).unwrap().contains("\"StartTimestamp\",\"Interval_Length\""));
    let (status, log) = server.stop(Signal::SIGTERM);
    assert!(status.success(), "{log}");
}

/// The *null server* stands in for a broker, to measure the load generator. With `--write`, it also writes to a file.
#[test]
fn the_writing_null_server_has_the_bytes_in_its_file() {
    for (sync, size) in [(&[][..], 100_000), (&["--sync"][..], 100)] {
        let dir = Dir::new("bench-writing");
        let (at, file) = (format!("127.0.0.1:{}", free_port()), dir.0.join("log"));
        let _server = dir.start(
            uringmq().args(["bench", "null", "--listen", &at, "--write-mib", "32", "--write"]).arg(&file).args(sync),
        );
        let lines = run_bench(&format!(
            "send --topic T --conns 2 --inflight 4 --size {size} --warmup 0.1 --secs 0.3 --json --broker {at}"
        ));
        assert_eq!(lines[0]["errors"], 0, "{lines:?}");
        let bytes = std::fs::read(&file).unwrap();
        let used = [0, 1 << 20].map(|from| bytes[from..][..4096].iter().any(|byte| *byte != 0));
        assert_eq!((bytes.len(), used), (32 << 20, [size == 100, size > 100]), "short writes first, long ones behind");
    }
}

/// To the generator, a stop of its process is the same as a pause of the machine.
#[test]
fn the_bench_marks_a_round_in_which_it_was_stopped() {
    const STOP_MS: u64 = 400;
    let dir = Dir::new("bench-pauses");
    let at = format!("127.0.0.1:{}", free_port());
    let _server = dir.start(uringmq().args(["bench", "null", "--listen", &at]));
    let printed = || std::fs::read_to_string(dir.0.join("rounds")).unwrap();
    for (load, label) in [
        ("send --rate 50 --warmup 0", ", longest "),
        ("send --rate 50 --warmup 0 --json", "\"longest_pause_ms\":"),
        ("pull --follow --no-check", ", longest "),
    ] {
        let script = format!("exec \"$0\" bench {load} --secs 0.2 --rounds 10000 --broker {at} >&2");
        let bench = Running::spawn(&mut wrapped(&["sh", "-c", &script], binary()), dir.file("rounds", "").as_ref());
        assert!(eventually(|| printed().contains("errors")), "{load}: {}", printed());
        // A stop between two rounds marks neither, so it is repeated.
        let is_marked = eventually(|| {
            bench.signal(Signal::SIGSTOP);
            std::thread::sleep(std::time::Duration::from_millis(STOP_MS));
            bench.signal(Signal::SIGCONT);
            let whole_ms = |rest: &str| rest.split([' ', '.']).next()?.parse::<u64>().ok();
            printed().split(label).skip(1).filter_map(whole_ms).any(|ms| ms >= STOP_MS / 2)
        });
        assert!(is_marked, "{load}: {}", printed());
    }
}

/// A *sweep* starts and measures a broker for each combination of the `--set` values.
#[test]
fn a_bench_sweep_reports_every_combination() {
    let dir = Dir::new("bench-sweep");
    let (stores, page) = (dir.0.join("stores"), dir.0.join("sweep.html"));
    // Without a warm-up, the closed loop's first response counts, even if a stall follows it.
    let lines = run_bench(&format!(
        "sweep --set shards=1,2 --set spinBeforeParkUs=0 --conf mappedFileSizeCommitLog=8388608 --rounds 1 --secs 1 --warmup 0 \
         --conns 2 --inflight 4 --rate 200 --json --dir {} --html {}",
        stores.display(),
        page.display()
    ));
    let confs: Vec<&str> = lines.iter().filter_map(|line| line["conf"].as_str()).collect();
    assert_eq!(confs, ["shards=1 spinBeforeParkUs=0", "shards=2 spinBeforeParkUs=0"]);
    assert!(lines.iter().all(|line| line["msg_per_s"].as_f64() > Some(0.0) && line["refused"] == 0), "{lines:?}");
    assert!(lines.iter().any(|line| line["front"] == true), "{lines:?}");
    let html = std::fs::read_to_string(&page).unwrap();
    for wanted in
        ["CPU time a message in µs", "<small>floor ", "<th>sync</th>", "<code>shards=2</code>", "<dt>kernel</dt>"]
    {
        assert!(html.contains(wanted), "{wanted}");
    }
    let compared = command("bench report").args([&page, &page]).run().said();
    assert!(
        compared.contains("“after: shards=2 spinBeforeParkUs=0” against") && compared.contains("were the same"),
        "{compared}"
    );
    let wrong = command("bench sweep --set noSuchKeyOfAnyBroker=1 --conf shards=-1 --dir").arg(&stores).run();
    assert!(wrong.code == Some(2) && wrong.stderr.contains("shards"), "{wrong:?}");
}

#[test]
fn a_bench_sweep_names_a_key_that_the_broker_does_not_know() {
    let dir = Dir::new("bench-sweep-typo");
    let line = "bench sweep --set shard=1 --conf warmAheadBytes=0 --rounds 1 --secs 0.1 --warmup 0 --inflight 1 --rate 100 --dir";
    let ran = command(line).arg(&dir.0).run();
    assert!(
        ran.stderr.contains("A setting had no effect: shard is not a known key")
            && !ran.stderr.contains("effect: warmAheadBytes"),
        "{ran:?}"
    );
}

#[test]
fn a_bench_sweep_leaves_the_users_files_and_none_of_its_own() {
    let dir = Dir::new("bench-sweep-files");
    std::fs::create_dir(dir.0.join("store")).unwrap();
    for name in ["broker.conf", "result", "store/abort"] {
        std::fs::write(dir.0.join(name), "mine").unwrap();
    }
    let line = "bench sweep --set shards=1 --conf warmAheadBytes=0 --rounds 1 --secs 0.1 --warmup 0 --inflight 1 --rate 100 \
        --dir . --conf storePathCommitLog=store --save result";
    command(line).current_dir(&dir.0).run().succeeds();
    for name in ["broker.conf", "result.previous", "store/abort"] {
        assert_eq!(std::fs::read_to_string(dir.0.join(name)).unwrap(), "mine", "{name}");
    }
    assert_eq!([".", "store"].map(|name| std::fs::read_dir(dir.0.join(name)).unwrap().count()), [4, 1]);
    command("bench sweep --set shards=1 --set shards=2").run().fails_with("--set names shards twice");
}

/// The *floor* is what the disk alone achieves, without a broker.
#[test]
fn the_floor_is_measured_and_leaves_nothing_behind() {
    let dir = Dir::new("bench-floor");
    let floor = run_bench(&format!("floor --secs 0.1 --json --dir {}", dir.0.display())).remove(0);
    for figure in [&floor["write"]["per_s"], &floor["sync"]["percentiles_ms"][0][1], &floor["bytes_per_s"]] {
        assert!(figure.as_f64() > Some(0.0), "{floor}");
    }
    assert_eq!(std::fs::read_dir(&dir.0).unwrap().count(), 0);
}

/// A *ramp* raises the rate for as long as the latency stays below `--p99`. It measures up to the response to a send,
/// or with `--receipt` until a consumer has the message.
#[test]
fn a_ramp_climbs_by_both_protocols_up_to_the_response_and_the_receipt() {
    let grpc_port = free_port();
    let server = crate::common::Server::start("bench-ramp", &format!("grpcPort={grpc_port}"));
    let saved = server.dir.join("result.json");
    let ramp = |flags: &str| {
        let shape = "--from 200 --to 300 --secs 0.5 --rounds 1 --warmup 0 --conns 2 --json";
        run_bench(&format!("ramp --broker {} {shape} --save {} {flags}", server.broker, saved.display()))
    };
    let grpc = format!("--grpc 127.0.0.1:{grpc_port}");
    for flags in ["", "--receipt", &grpc, &format!("{grpc} --receipt")] {
        let lines = ramp(&format!("--p99 10s {flags}"));
        assert_eq!((lines.len(), &lines[2]["highest_held_per_s"]), (3, &300.0.into()), "{flags}: {lines:?}");
        assert!(
            lines[0]["p99_ms"].as_f64() > Some(0.0) && lines[0]["cpu_us"].as_f64() > Some(0.0),
            "{flags}: {lines:?}"
        );
    }
    let mut client = server.client();
    client.create_topic("Wide", 16);
    let missing = "--p99 0.001 --topic Wide --from 200 --secs 0.5 --rounds 1 --warmup 0 --json --save";
    let ran = command(&format!("bench ramp --broker {} {missing}", server.broker)).arg(&saved).run();
    assert_eq!(ran.code, Some(1), "{ran:?}");
    let result: serde_json::Value = serde_json::from_str(ran.stdout.lines().last().unwrap()).unwrap();
    let config = client.json(uringmq_proto::codes::request::GET_TOPIC_CONFIG, &[("topic", "Wide")]);
    assert_eq!(config["readQueueNums"], 16, "a topic that is in use keeps its queues");
    assert_eq!((result["highest_held_per_s"].as_f64(), result["lowest_missed_per_s"].as_f64()), (None, Some(200.0)));
    assert!(command("bench report").arg(&saved).run().said().starts_with("No rate held a p99 of 0.001 ms."));
    assert!(std::fs::read_to_string(&saved).unwrap().contains("\"build\": \"UringMQ "));
}

#[test]
fn doctor_reports_what_costs_latency_and_does_not_fail_for_it() {
    command("admin doctor --latency no/such/dir").run().fails_with("no/such/dir");
    let ran = command("admin doctor --latency .").run();
    assert!(
        ran.is_success() && ran.stdout.contains(" clock source: ") && ran.stdout.contains(" CPU quota: "),
        "{ran:?}"
    );
}
