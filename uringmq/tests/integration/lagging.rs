//! Tests reads for lagging consumers: a backlog in memory, read amplification and damaged records.
use crate::common::Server;
use crate::common::files::open;
use crate::common::http::Http;
use crate::common::tool::run;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::os::unix::fs::FileExt;
use uringmq_broker_shard::base::machine::available_memory_bytes;
use uringmq_kit::{Lack, Pop, Pull, skip, wait_for};

const SETTINGS: &str = "tailCacheBytes=1048576\nmessageIndexEnable=false\nenablePropertyFilter=true";

/// Runs `uringmq bench` on topic `T`, and returns the number of messages and bytes transferred.
fn bench(server: &Server, words: &str) -> (u64, f64) {
    let round = run(&format!("bench {words} --json --secs=600 --topic=T --broker {}", server.broker)).json();
    (round["msgs"].as_u64().unwrap(), round["mb_per_s"].as_f64().unwrap() * round["secs"].as_f64().unwrap() * 1e6)
}

fn evict(server: &Server) {
    for segment in std::fs::read_dir(server.store().join("commitlog")).unwrap() {
        let file = std::fs::File::open(segment.unwrap().path()).unwrap();
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
    }
}

/// Asserts that, with a cold page cache, the broker reads at most `limit` bytes from disk per delivered byte. `consume`
/// returns the number of bytes delivered.
fn assert_reads_at_most(server: &Server, what: &str, limit: f64, consume: impl FnOnce() -> f64) {
    let read_bytes = || {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap_or_default();
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0.0)
    };
    evict(server);
    let (before, delivered) = (read_bytes(), consume());
    let ratio = (read_bytes() - before) / delivered;
    println!("{what}: {ratio:.2} bytes read for each delivered");
    if ratio == 0.0 {
        skip(Lack::Machine, "the kernel counts no reads from this filesystem");
    }
    assert!(ratio <= limit, "{what}: {ratio}");
}

#[test]
fn a_recent_backlog_comes_from_memory_unless_a_ceiling_is_set() {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap();
    let kib = |name| memory.split_once(name).unwrap().1.split_whitespace().next().unwrap().parse::<u64>().unwrap();
    if available_memory_bytes() < 4 << 30 || kib("MemAvailable:") < kib("MemTotal:") / 2 {
        return skip(Lack::Machine, "the machine has no memory to spare");
    }
    let cached_mib = |server: &Server| Http::of(server).metric("uringmq_tail_cache_bytes", &[]).unwrap() as u64 >> 20;
    let bounded = Server::start("lagging-ceiling", "memoryLimitBytes=1073741824");
    let server = Server::start("lagging-memory", "shards=2");
    // The copying thread has a low priority, so each round waits for it: only the newest 16 MiB may be uncopied.
    for sent_mib in (10..=90).step_by(10) {
        for server in [&bounded, &server] {
            assert_eq!(bench(server, "send --size 65536 --count 160").0, 160);
        }
        let tail_mib = cached_mib(&bounded);
        wait_for("the copy", || cached_mib(&server) + 22 >= tail_mib + sent_mib);
    }
    assert!(cached_mib(&bounded) <= 64);
    for (server, is_cached) in [(&server, true), (&bounded, false)] {
        assert_eq!(bench(server, "pull --conns 8").0, 1440);
        let reads = |labels| Http::of(server).metric("uringmq_pull_reads_total", labels).unwrap();
        assert_eq!(reads(&[("source", "tail_cache")]) == reads(&[]), is_cached);
    }
}

#[test]
fn a_few_queues_among_many_are_read_without_the_rest_of_the_log() {
    let server = Server::start("lagging-sparse", &format!("{SETTINGS}\nshards=2"));
    assert_eq!(bench(&server, "send --queues 64 --inflight 128 --count 96000").0, 96_000);
    let (count, bytes) = bench(&server, "pull --queues 1");
    assert_eq!(count, 1500);
    assert_reads_at_most(&server, "one queue", 8.0, || bench(&server, "pull --queues 1").1);
    assert_reads_at_most(&server, "eight queues", 3.0, || bench(&server, "pull --queues 8 --conns 8").1);
    let mut client = server.client();
    assert_reads_at_most(&server, "pops", 8.0, || {
        let popped = client.pop_all(&Pop { queue: 20, ..Pop::of("T", "g") }, 1500);
        assert!(popped.iter().map(|popped| popped.message.queue_offset).eq(0..1500));
        bytes
    });
    assert_reads_at_most(&server, "a filter", 8.0, || {
        for offset in (0..1500).step_by(32) {
            assert_eq!(client.pull(&Pull::at("T", 40, offset).sql("TAGS = 'TagA'")).messages[0].queue_offset, offset);
        }
        bytes
    });
}

#[test]
fn a_drain_reads_the_log_once_on_any_number_of_shards() {
    for shards in [1, 4] {
        let server = Server::start(&format!("lagging-drain-{shards}"), &format!("{SETTINGS}\nshards={shards}"));
        bench(&server, "send --batch 4 --size 8192 --count 24000");
        assert_reads_at_most(&server, "a drain", 1.2, || bench(&server, "pull --conns 8 --max-msgs 4").1);
    }
}

#[test]
fn a_damaged_record_is_skipped_whether_or_not_its_page_is_cached() {
    let server = Server::start("lagging-damage", SETTINGS);
    bench(&server, "send --queues 64 --count 6400");
    let pulled = || server.client().pull(&Pull::at("T", 0, 0)).messages;
    let segment = open(&server.store().join("commitlog/00000000000000000000"));
    segment.write_all_at(b"?", pulled()[5].phy_offset as u64 + 500).unwrap();
    segment.sync_all().unwrap();
    for _ in 0..2 {
        assert!(pulled().iter().map(|message| message.queue_offset).eq((0..5).chain(6..32)));
        evict(&server);
    }
}
