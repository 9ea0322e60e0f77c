//! The tier on a real MinIO. `./test.sh s3` runs these tests in a network namespace that has only loopback, so that no
//! request can reach another host.
//!
//! The helpers come from `common/tiering.rs`. `send` stores numbered messages, `expire_log` leaves all messages so far
//! only in the tier, and `assert_replays` asserts that pulls return them. An outage is a MinIO that is stopped with
//! `SIGSTOP`.
use super::proxy::Proxy;
use super::*;
use crate::common::http::Http;
use nix::sys::signal::Signal;
use std::process::Command;
use uringmq_kit::{Pop, Running, eventually, free_port, stays};
use uringmq_proto::codes::{request, response};

pub(super) const SECRET: &str = "testsecret";

pub(super) struct Minio {
    pub process: Running,
    pub port: u16,
}

impl Minio {
    /// Starts a server with the bucket `history`.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::start_with(dir, free_port(), SECRET)
    }

    fn start_with(dir: &Path, port: u16, secret: &str) -> Self {
        // Refuse to run where any interface but loopback is up.
        let devices = std::fs::read_to_string("/proc/self/net/dev").unwrap();
        let names = devices.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
        let is_up = |name: &&str| !Command::new("ip").args(["link", "show", "up", "dev", name]).run().stdout.is_empty();
        assert_eq!(Vec::from_iter(names.filter(is_up)), ["lo"], "run this test with ./test.sh s3");
        std::fs::create_dir_all(dir.join("minio/history")).unwrap();
        let mut command = Command::new(std::env::var("MINIO").unwrap());
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}"), "--certs-dir"]);
        command
            .args([dir.join("certs"), dir.join("minio")])
            .envs([("MINIO_ROOT_USER", "test"), ("MINIO_ROOT_PASSWORD", secret)]);
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
        Minio { process: Running::spawn(&mut command, &dir.join("minio.log")), port }
    }

    pub(crate) fn settings(&self) -> String {
        format!(
            "tieredStoreUrl=s3://history/mq?region=us-east-1\nobjectStoreEndpoint=http://127.0.0.1:{}\n\
             objectStoreAccessKey=test\nobjectStoreSecretKey={SECRET}\n",
            self.port
        )
    }
}

pub(super) fn stopped_on_s3(name: &str) -> (Server, Minio) {
    let mut server = stopped(name, "");
    let minio = Minio::start(&server.dir);
    server.settings += &minio.settings();
    (server, minio)
}

pub(super) fn start_behind_proxy(name: &str, settings: &str) -> (Server, Minio, Proxy) {
    let (mut server, minio) = stopped_on_s3(name);
    let proxy = Proxy::before(&minio);
    server.settings += &format!("{}{settings}", proxy.settings());
    server.start_stopped();
    (server, minio, proxy)
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn history_is_replayed_verified_and_restored() {
    let (mut server, _minio) = stopped_on_s3("s3-restore");
    server.start_stopped();
    let sent = send(&mut server.client(), "T", 0..500);
    expire_log(&server);
    assert_replays(&mut server.client(), &sent);
    await_snapshot(&mut server.client());
    admin(&server, "tier verify").succeeds();
    lose_and_restore(&mut server);
    assert_replays(&mut server.client(), &sent);
    assert!(!server.log().contains(SECRET));
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_wrong_bucket_or_credential_is_named() {
    let (mut server, _minio) = stopped_on_s3("s3-wrong");
    let settings = server.settings.clone();
    server.through = ["env", "-u", "AWS_ACCESS_KEY_ID", "-u", "AWS_SECRET_ACCESS_KEY"].map(str::to_owned).into();
    for (line, named) in [
        ("tieredStoreUrl=s3://other/mq", "the bucket of tieredStoreUrl does not exist"),
        ("objectStoreAccessKey=nobody", "does not know objectStoreAccessKey"),
        ("objectStoreSecretKey=hunter2hunter2", "objectStoreSecretKey does not belong"),
        ("objectStoreAccessKey=\nobjectStoreSecretKey=", "credentials=instance"),
    ] {
        server.settings = format!("{settings}{line}");
        let refusal = server.refusal();
        assert!(refusal.contains(named) && !refusal.contains("hunter2") && !refusal.contains(SECRET), "{refusal}");
    }
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_store_that_has_never_read_the_manifest_waits_for_the_bucket() {
    let (mut server, minio) = stopped_on_s3("s3-first");
    minio.process.signal(Signal::SIGSTOP);
    let log = server.dir.join("log");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let text = || std::fs::read_to_string(&log).unwrap_or_default();
            let has_waited = eventually(|| text().contains("the broker cannot start without it"));
            let has_served = text().contains("accepting requests");
            minio.process.signal(Signal::SIGCONT);
            assert!(has_waited && !has_served, "{}", text());
        });
        server.start_stopped();
    });
    server.check_healthy("the wait");
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn an_outage_moves_no_offset_deletes_nothing_and_delays_nobody_else() {
    let (mut server, minio) = stopped_on_s3("s3-outage");
    let mut client = server.resume();
    let mut sent = send(&mut client, "T", 0..50);
    expire_log(&server);
    client.pop_all(&Pop { count: 1, queue: 0, invisible_ms: 5000, ..Pop::of("T", "slow") }, 1);
    minio.process.signal(Signal::SIGSTOP);
    server.kill_and_start();
    let (mut client, mut searcher) = (server.client(), server.client());
    let log = client.log_range();
    client.update_config("commitLogBytesMax=2097152");
    sent.extend(send(&mut client, "T", 50..60));
    // Make more searches and pulls wait for the bucket than there are permits for local reads. Sends and local pulls
    // must still succeed.
    let search = [("topic", "T"), ("queueId", "0"), ("timestamp", "1")];
    let waiting = Vec::from_iter((0..100).flat_map(|_| {
        [
            searcher.ask(request::SEARCH_OFFSET_BY_TIMESTAMP, 0, &search, b""),
            searcher.ask(request::PULL_MESSAGE, 0, &pull_header("T"), b""),
        ]
    }));
    fill(&mut client, 4 * SEGMENT_BYTES);
    assert_replays(&mut client, &sent[50..]);
    (0..waiting.len()).for_each(|_| assert_eq!(searcher.receive().unwrap().code, response::SYSTEM_BUSY));
    assert_eq!(
        (client.pop(&Pop { queue: 0, ..Pop::of("T", "g") }).code, client.stored_offset("g", "T", 0)),
        (response::SYSTEM_BUSY, Some(0))
    );
    // Only the tier has the unique key `id3`. The key `k3` also matches message 53, which is still local.
    let (code, _) = client.query("T", "id3", &[]);
    assert_eq!(
        (code, client.query("T", "k3", &[]).1.len(), client.bounds("T", 0)),
        (response::SYSTEM_BUSY, 1, (0, 60))
    );
    // The checkpoint of the group `slow` is due first, and waits for the bucket.
    send(&mut client, "Local", 0..1);
    let local = Pop { invisible_ms: 5000, ..Pop::of("Local", "g") };
    (0..2).for_each(|_| drop(client.pop_all(&local, 1)));
    assert!(stays(|| client.log_range().start <= log.end));
    assert!(eventually(|| Http::of(&server).metric("uringmq_tier_up", &[]) == Some(0.0)));
    fails(&server, "doctor", "the tier is unavailable");
    minio.process.signal(Signal::SIGCONT);
    assert!(eventually(|| client.log_range().start > log.end
        && client.call(request::PULL_MESSAGE, &pull_header("T"), b"").code == response::SUCCESS));
    assert_replays(&mut client, &sent);
    assert_eq!(client.pull_all("%RETRY%slow_T", 0, 0, 1)[0].body, b"0");
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn the_lag_of_many_queues_is_reported_during_an_outage() {
    let (mut server, minio) = stopped_on_s3("s3-lag");
    server.start_stopped();
    let topics = Vec::from_iter((0..32).map(|index| format!("T{index}")));
    for topic in &topics {
        drop(send(&mut server.client(), topic, 0..3));
    }
    expire_log(&server);
    minio.process.signal(Signal::SIGSTOP);
    // The restart empties the tier's cache, so the time of each last consumed message must come from the bucket.
    let mut client = server.kill_and_start();
    client.create_group("g");
    for topic in &topics {
        assert_eq!(client.commit("g", topic, 0, 1).code, response::SUCCESS);
    }
    // The total lag, which is 2 in each of 32 queues, and the number of queues with a time of the last consumed
    // message.
    let lag_and_times = |line: &str| {
        let report: Value = serde_json::from_str(&succeeds(&server, line)).unwrap();
        let times = report["queues"].as_array().unwrap().iter().filter(|queue| queue["lastTime"] != 0).count();
        (report["lag"].as_i64().unwrap(), times)
    };
    assert_eq!(lag_and_times("consumerProgress --json -g g"), (64, 0));
    assert_eq!(lag_and_times(&format!("brokerConsumeStats --json -b {}", server.broker)), (64, 0));
    minio.process.signal(Signal::SIGCONT);
    assert!(eventually(|| lag_and_times("consumerProgress --json -g g") == (64, 32)));
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_round_is_uploaded_once_over_a_link_of_2_mbit() {
    let (server, _minio, proxy) = start_behind_proxy("s3-slow", "mappedFileSizeCommitLog=8388608");
    let mut client = server.client();
    await_snapshot(&mut client);
    proxy.limit(250_000);
    let failures = status(&mut client)["traffic"]["failures"].clone();
    let mut body = vec![0; 3_500_000];
    fastrand::fill(&mut body);
    client.sent("T", 0, "", &body);
    await_upload(&mut client);
    assert_eq!(status(&mut client)["traffic"]["failures"], failures);
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_bucket_can_be_named_like_the_first_label_of_the_host() {
    let mut server = stopped("s3-label", "");
    std::fs::create_dir_all(server.dir.join("minio/127")).unwrap();
    let minio = Minio::start(&server.dir);
    server.settings += &minio.settings().replace("s3://history", "s3://127");
    server.start_stopped();
    let sent = send(&mut server.client(), "T", 0..5);
    await_snapshot(&mut server.client());
    lose_and_restore(&mut server);
    assert_replays(&mut server.client(), &sent);
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn an_unknown_ca_stops_the_first_start_until_the_bundle_has_it() {
    let mut server = stopped("s3-ca", "");
    let [made, certs] = ["secure", "certs"].map(|name| server.dir.join(name));
    tool::command("admin secure --dir").arg(&made).run().succeeds();
    std::fs::create_dir(&certs).unwrap();
    for (from, to) in [("node.pem", "public.crt"), ("node.key", "private.key")] {
        std::fs::copy(made.join(from), certs.join(to)).unwrap();
    }
    let minio = Minio::start(&server.dir);
    server.settings += &minio.settings().replace("http:", "https:");
    let bundle = |name| vec!["env".to_owned(), format!("AWS_CA_BUNDLE={}", made.join(name).display())];
    for (through, named) in
        [(Vec::new(), "unknown CA"), (bundle("none"), "cannot read AWS_CA_BUNDLE"), (bundle("tools.yml"), "PEM")]
    {
        server.through = through;
        let refusal = server.refusal();
        assert!(refusal.contains(named), "{refusal}");
    }
    server.through = bundle("ca.pem");
    server.start_stopped();
    await_snapshot(&mut server.client());
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_rotated_key_is_read_from_the_file_without_a_restart() {
    let (mut server, minio) = stopped_on_s3("s3-rotated");
    let mut client = server.resume();
    await_snapshot(&mut client);
    let port = minio.port;
    drop(minio);
    let _minio = Minio::start_with(&server.dir, port, "rotatedsecret");
    let sent = send(&mut client, "T", 0..5);
    assert!(eventually(|| status(&mut client)["problem"].to_string().contains("objectStoreSecretKey")));
    let file = std::fs::read_to_string(server.conf_path()).unwrap();
    std::fs::write(server.conf_path(), file.replace(SECRET, "rotatedsecret")).unwrap();
    expire_log(&server);
    assert_replays(&mut client, &sent);
    assert!(!server.log().contains("rotatedsecret"));
}
