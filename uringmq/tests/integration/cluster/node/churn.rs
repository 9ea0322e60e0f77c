//! The stage `churn`: three nodes with a tier go through short-lived topics and groups, and must not grow with them.
//!
//! The undo period is 0, because it is counted in hours on the monotonic clock. So nothing may be kept for it.
use super::{BROKER_HTTP_PORT, BROKER_PORT, FIRST, Hosts, NAME_SERVER_PORT, NODE_HTTP_PORT, SMALL};
use crate::common::files::files_in;
use crate::common::http::Http;
use crate::common::memory_kib;
use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;
use uringmq_kit::{Client, Pop, Pull, props, wait_for};
use uringmq_proto::codes::{request, response};

/// The first half must fill the caches and the bounded lists of deletions. On a master that takes up to 4,000 names.
const NAMES: usize = 10_000;
const CLIENTS: usize = 25;
const SENDS: usize = 4;
/// Every group also consumes this topic, which outlives it.
const LASTING: &str = "lasting";
/// The caches are small, so that they are full before the second half.
const SETTINGS: &str = "mappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=20000\nmappedFileSizeTimerLog=65536\n\
                        maxMessageSize=65536\nmaxIndexNum=4000\ntailCacheBytes=1048576\nreadCacheBytes=1048576\n\
                        fileReservedTime=0\ncleanResourceInterval=500\ndeleteCommitLogFilesInterval=0\n\
                        tieredStoreFileReservedTime=1\ntieredStoreGraceHours=0\ntieredStoreGroupCommitTimeout=2000\n";
/// A busy machine must cause neither an election nor a failed send.
const PATIENT: &str = "controllerHeartBeatTimeoutMills=60000\nhaMaxTimeSlaveNotCatchup=60000\nsyncFlushTimeout=50000\n\
                       slaveTimeout=50000\n";

/// Something that must stay level on each node.
struct Gauge {
    name: &'static str,
    read: fn(&Hosts, u8) -> u64,
    /// How much it may rise over the second half, whatever the number of names.
    noise: u64,
}

const GAUGES: [Gauge; 7] = [
    Gauge { name: "broker KiB", read: |hosts, host| memory_kib(hosts.broker_pid(host), "RssAnon"), noise: 2048 },
    Gauge { name: "front KiB", read: front_kib, noise: 2048 },
    Gauge { name: "node KiB", read: |hosts, host| memory_kib(hosts.running[&host].pid(), "RssAnon"), noise: 2048 },
    Gauge { name: "routes", read: routes, noise: 0 },
    Gauge { name: "series", read: series, noise: 20 },
    Gauge { name: "config bytes", read: |hosts, host| sizes(hosts, host, "config").iter().sum(), noise: 64 << 10 },
    Gauge { name: "store files", read: |hosts, host| sizes(hosts, host, "").len() as u64, noise: 20 },
];

fn front_kib(hosts: &Hosts, host: u8) -> u64 {
    memory_kib(uringmq_bench::support::usage::descendants(hosts.broker_pid(host))[0], "RssAnon")
}

fn address(hosts: &Hosts, host: u8, port: u16) -> SocketAddr {
    hosts.expand(&format!("@{host}:{port}")).parse().unwrap()
}

fn routes(hosts: &Hosts, host: u8) -> u64 {
    Client::connect(address(hosts, host, NAME_SERVER_PORT)).routed_topics().len() as u64
}

/// The metric series of the broker and of the node's own process.
fn series(hosts: &Hosts, host: u8) -> u64 {
    let count = |port| {
        let (status, text) = Http::at(address(hosts, host, port)).get("/metrics");
        assert_eq!(status, 200, "{text}");
        text.lines().filter(|line| !line.starts_with('#')).count() as u64
    };
    count(BROKER_HTTP_PORT) + count(NODE_HTTP_PORT)
}

/// The size of each file and directory below a folder of the store. A directory has size 0.
fn sizes(hosts: &Hosts, host: u8, folder: &str) -> Vec<u64> {
    let mut paths = files_in(&hosts.dir.join(format!("{host}/{folder}")));
    assert!(!paths.is_empty(), "node {host} has nothing in ./{folder}");
    let mut sizes = Vec::new();
    while let Some(path) = paths.pop() {
        paths.extend(files_in(&path));
        sizes.push(path.metadata().ok().filter(fs::Metadata::is_file).map_or(0, |file| file.len()));
    }
    sizes
}

/// Creates a topic and a group, uses them, and deletes them at the broker alone.
fn use_and_delete(master: SocketAddr, number: usize) {
    let (topic, group) = (&format!("topic-{number}"), &format!("group-{number}"));
    let mut client = Client::connect(master);
    client.create_topic(topic, 2);
    client.create_group(group);
    client.subscribe(group, topic);
    for _ in 0..SENDS {
        client.sent(topic, 0, &props(&[("KEYS", topic)]), &[b'x'; 4096]);
    }
    assert_eq!(client.pull(&Pull { group, ..Pull::at(topic, 0, 0) }).messages.len(), SENDS);
    assert_eq!(client.commit(group, topic, 0, SENDS as i64).code, response::SUCCESS);
    let offset = client.sent(LASTING, 0, "", b"shared").queue_offset;
    let next = client.pull(&Pull { group, ..Pull::at(LASTING, 0, offset) }).next;
    assert_eq!(client.commit(group, LASTING, 0, next).code, response::SUCCESS);

    client.sent(topic, 1, &props(&[("TIMER_DELAY_MS", "100")]), b"timer");
    client.pop_all(&Pop { invisible_ms: 100, ..Pop::of(topic, group) }, 1);
    let retry = client.pop_all(&Pop::of(topic, group), 1).remove(0);
    assert_eq!((retry.body().as_str(), retry.message.reconsume_times), ("timer", 1));
    client.acked(group, &retry);

    client.sent(topic, 1, &props(&[("TIMER_DELAY_MS", "2000")]), b"due after the deletion");
    client.delete_topic(topic);
    client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", group), ("cleanOffset", "true")], b"");
}

fn churn(hosts: &Hosts, numbers: Range<usize>) {
    let master = address(hosts, hosts.master(), BROKER_PORT);
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let own = numbers.clone().skip(client).step_by(CLIENTS);
            scope.spawn(move || own.for_each(|number| use_and_delete(master, number)));
        }
    });
    // A server that has this topic has also had all earlier changes.
    let marker = format!("marker-{}", numbers.end);
    let mut client = Client::connect(master);
    client.delete_topic(&format!("marker-{}", numbers.start));
    client.create_topic(&marker, 1);
    for host in FIRST {
        wait_for(&marker, || Client::connect(address(hosts, host, BROKER_PORT)).has_topic(&marker));
        Client::connect(address(hosts, host, NAME_SERVER_PORT)).await_route(&marker);
    }
}

/// How far the last two of ten readings are above the first half. Journals and segments come and go, so one high
/// reading is no growth.
fn growth(readings: &[u64]) -> u64 {
    readings[8].min(readings[9]).saturating_sub(*readings[..5].iter().max().unwrap())
}

fn settings(tier: &Path) -> String {
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    format!("{SMALL}{SETTINGS}{PATIENT}deleteWhen={hours}\ntieredStoreUrl=file://{}\n", tier.display())
}

#[test]
#[ignore = "takes minutes; ./test.sh churn"]
fn three_nodes_stay_level_through_short_lived_topics_and_groups() {
    let count = std::env::var("NAMES").map_or(NAMES, |count| count.parse().expect("NAMES is a number"));
    assert!(count >= 10, "each tenth needs a name");
    let mut hosts = Hosts::new("node-churn");
    // With transparent huge pages, the memory of a node's own process would move in steps of 2 MiB.
    hosts.through = ["env", "MIMALLOC_ALLOW_THP=0"].map(str::to_owned).into();
    let tier = hosts.dir.join("tier");
    fs::create_dir(&tier).unwrap();
    fs::write(hosts.dir.join("small.conf"), settings(&tier)).unwrap();
    hosts.start(&FIRST);
    hosts.check();

    let begun = Instant::now();
    let mut readings = FIRST.map(|_| GAUGES.map(|_| Vec::new()));
    println!(" names seconds node{}", GAUGES.map(|gauge| format!("{:>14}", gauge.name)).concat());
    for tenth in 1..=10 {
        let done = count * tenth / 10;
        churn(&hosts, count * (tenth - 1) / 10..done);
        for (host, of_host) in FIRST.into_iter().zip(&mut readings) {
            print!("{done:6} {:7} {host:4}", begun.elapsed().as_secs());
            for (gauge, values) in GAUGES.iter().zip(of_host) {
                let value = (gauge.read)(&hosts, host);
                print!("{value:14}");
                values.push(value);
            }
            println!();
        }
    }

    let mut grown = Vec::new();
    for (host, of_host) in FIRST.into_iter().zip(&readings) {
        for (gauge, values) in GAUGES.iter().zip(of_host).filter(|(gauge, values)| growth(values) > gauge.noise) {
            grown.push(format!("node {host}: {} rose by {}", gauge.name, growth(values)));
        }
    }
    assert!(grown.is_empty(), "the stores are in {}: {grown:#?}", hosts.dir.display());
    hosts.stop_all(&FIRST);
    fs::remove_dir_all(&hosts.dir).unwrap();
}
