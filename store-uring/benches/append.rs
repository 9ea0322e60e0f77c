//! Appends 1 KiB records to a log on a real disk in groups of several sizes, then reads the log back.
//!
//! Run with `cargo bench -p uringmq-store --bench append -- [--quick] [--drain] [--dir DIR] [--cpu N]`. The directory
//! (default: `tmp` in the target directory) must be on the disk to be measured. Each output line shows records/s, MB/s,
//! the executor thread's CPU time per record in ns, and percentiles of one group's write time in us. CPU time is given
//! in total and for placing records alone; other load on the machine does not distort it. `cargo test --benches` runs a
//! small version.
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::record::{NewRecord, encode};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::Executor;
use uringmq_runtime::{sleep, spawn_local};
use uringmq_store::StoreConfig;
use uringmq_store::commit_log::log_reader::LogReader;
use uringmq_store::commit_log::{Appender, Keeper};
use uringmq_store::io::glommio::GlommioIo;

const QUEUES: u32 = 8;

struct Options {
    quick: bool,
    drain_only: bool,
    dir: PathBuf,
    cpu: Option<usize>,
}

fn main() {
    let options = options();
    let executor = Executor::for_tool("bench").expect("a back end").cpu(options.cpu);
    let run = executor.spawn(move || async move { measure(&options).await }).expect("an executor");
    run.join().expect("the measurement ends");
}

fn options() -> Options {
    let mut quick = cfg!(debug_assertions);
    let mut drain_only = false;
    let mut dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let mut cpu = None;
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--quick" | "--test" => quick = true,
            "--drain" => drain_only = true,
            "--dir" => dir = args.next().expect("--dir takes a directory").into(),
            "--cpu" => cpu = Some(args.next().and_then(|n| n.parse().ok()).expect("--cpu takes a number")),
            _ => {} // Ignore the arguments that cargo adds.
        }
    }
    Options { quick, drain_only, dir: dir.join(format!("append-bench-{}", std::process::id())), cpu }
}

fn config(root: &Path, warm: bool, quick: bool) -> StoreConfig {
    let mib = 1 << 20;
    StoreConfig {
        root: root.to_owned(),
        log_dirs: LogDirs::single(root.join("commitlog")),
        segment_bytes: if quick { 4 * mib } else { 256 * mib },
        queue_file_bytes: 6_000_000,
        batch_file_bytes: 460,
        extension_file_bytes: 40_000,
        extensions: uringmq_store::Extensions::None,
        topic_forms: Default::default(),
        light_queues: false,
        index_enabled: false,
        index_slots: 0,
        index_items: 0,
        delay_levels_ms: Vec::new(),
        record_bytes_max: 4 * mib as usize,
        batch_bytes_max: 512 * 1024,
        warm_ahead_bytes: if warm { 128 * mib } else { 0 },
        read_cache_bytes: 16 * mib as usize,
    }
}

async fn measure(options: &Options) {
    println!(
        "{:>5} {:>5} {:>7} | {:>9} {:>7} {:>7} {:>7} | {:>7} {:>7} {:>7} {:>7}",
        "group", "warm", "durable", "msg/s", "MB/s", "cpu", "place", "p50", "p99", "p99.9", "max"
    );
    if !options.drain_only {
        for durable in [false, true] {
            for warm in [false, true] {
                for group in [1, 16, 64, 256] {
                    append(options, group, warm, durable).await;
                }
            }
        }
    }
    drain(options).await;
    std::fs::remove_dir_all(&options.dir).expect("the directory made for this run");
}

async fn open(options: &Options, warm: bool) -> Appender<GlommioIo> {
    let _ = std::fs::remove_dir_all(&options.dir);
    let config = config(&options.dir, warm, options.quick);
    Appender::open(GlommioIo::new(), &config, PhyOffset(0), PhyOffset(0)).await.expect("an empty log")
}

fn one_record() -> Vec<u8> {
    let mut record = Vec::new();
    let new = NewRecord {
        topic: "BenchTopic",
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: 1,
        born_host: ([127, 0, 0, 1], 1).into(),
        store_host: ([127, 0, 0, 1], 2).into(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: &[b'x'; 1024],
        properties: "UNIQ_KEY\u{1}7F0000010000000000000000000000\u{2}",
        more_properties: "",
    };
    encode(&mut record, &new).expect("a small record");
    record
}

/// Spawns a task that runs log maintenance steps until `stop` is set, like the writer's background task.
fn keep(keeper: Keeper<GlommioIo>, stop: Rc<Cell<bool>>) -> uringmq_runtime::JoinHandle<()> {
    spawn_local(async move {
        while !stop.get() {
            if !keeper.step().await.expect("a step") {
                sleep(Duration::from_millis(2)).await;
            }
        }
    })
    .detach()
}

/// Returns the CPU time used by the calling thread.
fn cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid through the call.
    let failed = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    assert_eq!(failed, 0, "failed to read the thread's CPU clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

async fn append(options: &Options, group: usize, warm: bool, durable: bool) {
    let mut log = open(options, warm).await;
    let stop = Rc::new(Cell::new(false));
    let keeper = keep(log.keeper(), stop.clone());
    if warm && !options.quick {
        // Give the keeper time to write zeros ahead of the tail, as on an idle broker.
        sleep(Duration::from_millis(500)).await;
    }
    let mut record = one_record();
    let lens = [record.len() as u32];
    let seconds = if options.quick { 0.02 } else { 3.0 };
    let mut times_us = Vec::new();
    let mut messages = 0;
    let mut placing = Duration::ZERO;
    let cpu = cpu_time();
    let begin = Instant::now();
    while begin.elapsed().as_secs_f64() < seconds {
        let before = cpu_time();
        for index in 0..group {
            let key = QueueKey { topic: TopicId(1), queue: index as u32 % QUEUES };
            assert!(log.fits(record.len()));
            log.place(key, true, &mut record, &lens).expect("placed");
        }
        placing += cpu_time() - before;
        let start = Instant::now();
        let written = log.write(durable).await.expect("written");
        times_us.push(start.elapsed().as_micros() as u64);
        assert!(!durable || written.durable);
        messages += group;
    }
    let cpu = cpu_time() - cpu;
    let seconds = begin.elapsed().as_secs_f64();
    stop.set(true);
    keeper.await;
    times_us.sort_unstable();
    let at = |share: f64| times_us[((times_us.len() - 1) as f64 * share) as usize];
    println!(
        "{group:>5} {warm:>5} {durable:>7} | {:>9.0} {:>7.1} {:>7.0} {:>7.0} | {:>7} {:>7} {:>7} {:>7}",
        messages as f64 / seconds,
        (messages * record.len()) as f64 / seconds / 1e6,
        cpu.as_nanos() as f64 / messages as f64,
        placing.as_nanos() as f64 / messages as f64,
        at(0.5),
        at(0.99),
        at(0.999),
        at(1.0)
    );
}

/// Measures reading a log with a cold cache in pulls of 32 records, without and with read-ahead.
async fn drain(options: &Options) {
    let mut log = open(options, true).await;
    let mut record = one_record();
    let bytes = record.len() as u32;
    let mut places = Vec::new();
    let total = if options.quick { 2_000 } else { 1_000_000 };
    while places.len() < total {
        while log.fits(record.len()) {
            let key = QueueKey { topic: TopicId(1), queue: 0 };
            places.push(log.place(key, true, &mut record, &[bytes]).expect("placed").phy);
        }
        log.write(false).await.expect("written");
    }
    for ahead in [false, true] {
        let reader = Rc::new(LogReader::new(GlommioIo::new(), &config(&options.dir, true, options.quick)));
        let mut out = Vec::new();
        let cpu = cpu_time();
        let start = Instant::now();
        let (mut read, mut sum) = (0, 0u64);
        for pull in places.chunks(32) {
            out.clear();
            for at in pull {
                reader.read_record(*at, bytes, log.written(), &mut out).await.expect("an intact record");
            }
            read += out.len();
            sum = out.iter().step_by(61).fold(sum, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
            if ahead && reader.wants_ahead().is_some() {
                let reader = reader.clone();
                spawn_local(async move { reader.read_ahead().await }).detach();
            }
        }
        let cpu = (cpu_time() - cpu).as_nanos() as f64 / places.len() as f64;
        let speed = read as f64 / start.elapsed().as_secs_f64() / 1e6;
        println!("drain, read-ahead {ahead:>5}: {speed:.1} MB/s, {cpu:.0} ns of CPU a record, sum {sum:x}");
    }
}
