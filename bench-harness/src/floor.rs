//! `bench floor`: measures what the disk and the machine allow, without a broker. It writes as the broker does: by
//! direct I/O, to blocks that have been written before.
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::report::{Tally, print_json};
use clap::Args;
use futures_lite::future::block_on;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_bench_report::floor::{Floor, RECORD_OVERHEAD_BYTES, Times};
use uringmq_config::typed::Unit;

const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 64 << 20;
/// The rate is measured with this many writes of this size in flight.
const STREAMS: usize = 4;
const STREAM_WRITE_BYTES: usize = 1 << 20;
/// Many hosts throttle a disk after several GB, which would spoil the measurements that follow.
const STREAM_BYTES_PER_S_MAX: f64 = 256e6;
const BUSY_THREADS_MAX: usize = 16;

#[derive(Args, Debug)]
pub(crate) struct FloorArgs {
    /// A directory on the commit log's disk; it needs 64 MiB of free space, and nothing is left in it
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(1u32..=4_194_304))]
    size: u32,
    /// Seconds of each of the four measurements
    #[arg(long, default_value_t = 2.0, value_parser = crate::measured_seconds)]
    secs: f64,
    /// Print one JSON line
    #[arg(long)]
    json: bool,
}

pub(crate) fn main(args: FloorArgs) -> Result<(), BenchError> {
    let floor = measure(&args.dir, args.size, Duration::from_secs_f64(args.secs))?;
    if args.json {
        print_json(&floor);
    } else {
        println!("{}", floor.sentences().join("\n"));
    }
    Ok(())
}

/// Takes about four times `each`.
pub(crate) fn measure(dir: &Path, size: u32, each: Duration) -> Result<Floor, BenchError> {
    if statfs(dir).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC) {
        eprintln!("warning: {} is in memory, so its floor is not that of a disk", dir.display());
    }
    let measure_all = || {
        let [file, synced_file] = open_unnamed(dir)?;
        stream(&file, FILE_BYTES, Duration::MAX)?;
        file.sync_all()?;
        let write_bytes = ((size + RECORD_OVERHEAD_BYTES) as usize).next_multiple_of(BLOCK_BYTES);
        let pause_watch = PauseWatch::start();
        let begun = Instant::now();
        let write = one_at_a_time(&file, write_bytes, each)?;
        file.sync_data()?;
        let sync = one_at_a_time(&synced_file, write_bytes, each)?;
        let bytes_per_s = stream(&file, (each.as_secs_f64() * STREAM_BYTES_PER_S_MAX) as usize, each)?;
        keep_cores_busy(each);
        let (secs, pauses) = (begun.elapsed().as_secs_f64(), block_on(pause_watch.end()));
        Ok(Floor { dir: dir.display().to_string(), size, write, sync, bytes_per_s, secs, pauses })
    };
    measure_all().map_err(BenchError::io(format!("--dir {}: measuring direct writes", dir.display())))
}

/// Opens a new file twice: for direct writes, and for direct writes that each sync. It has no name by then, so it
/// vanishes however this process ends.
fn open_unnamed(dir: &Path) -> io::Result<[File; 2]> {
    let path = dir.join(format!(".uringmq-floor-{:08x}", fastrand::u32(..)));
    File::create_new(&path)?;
    let open = |flags| OpenOptions::new().write(true).custom_flags(libc::O_DIRECT | flags).open(&path);
    let (file, synced_file) = (open(0), open(libc::O_DSYNC));
    std::fs::remove_file(&path)?;
    Ok([file?, synced_file?])
}

/// Random bytes, which a disk can neither skip nor compress.
struct Buffer(Vec<u8>);

impl Buffer {
    fn of(bytes: usize) -> Buffer {
        let mut padded = vec![0; bytes + BLOCK_BYTES];
        fastrand::Rng::new().fill(&mut padded);
        Buffer(padded)
    }

    /// The bytes, aligned for direct I/O.
    fn aligned(&self) -> &[u8] {
        &self.0[self.0.as_ptr().align_offset(BLOCK_BYTES)..][..self.0.len() - BLOCK_BYTES]
    }
}

fn one_at_a_time(file: &File, bytes: usize, length: Duration) -> io::Result<Times> {
    let buffer = Buffer::of(bytes);
    let mut tally = Tally::default();
    let begun = Instant::now();
    for offset in (0..=FILE_BYTES - bytes).step_by(bytes).cycle() {
        let started = Instant::now();
        file.write_all_at(buffer.aligned(), offset as u64)?;
        tally.took(started.elapsed().as_nanos() as u64);
        if begun.elapsed() >= length {
            break;
        }
    }
    Ok(Times { per_s: tally.latency.len() as f64 / begun.elapsed().as_secs_f64(), percentiles_ms: tally.curve() })
}

/// Writes through the file until `bytes` are written or `length` has passed. Returns the bytes per second.
fn stream(file: &File, bytes: usize, length: Duration) -> io::Result<f64> {
    let buffer = Buffer::of(STREAM_WRITE_BYTES);
    let begun = Instant::now();
    let write_share = |stream: usize| {
        let mut written = 0;
        for offset in (stream * STREAM_WRITE_BYTES..bytes).step_by(STREAMS * STREAM_WRITE_BYTES) {
            file.write_all_at(buffer.aligned(), (offset % FILE_BYTES) as u64)?;
            written += STREAM_WRITE_BYTES;
            if begun.elapsed() >= length {
                break;
            }
        }
        Ok(written)
    };
    let written: io::Result<usize> = thread::scope(|scope| {
        let threads = Vec::from_iter((0..STREAMS).map(|stream| scope.spawn(move || write_share(stream))));
        threads.into_iter().map(|thread| thread.join().expect("the thread does not panic")).sum()
    });
    Ok(written? as f64 / begun.elapsed().as_secs_f64())
}

/// A hypervisor's quota pauses only a busy machine.
fn keep_cores_busy(length: Duration) {
    let begun = Instant::now();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(BUSY_THREADS_MAX) {
            scope.spawn(|| while begun.elapsed() < length {});
        }
    });
}
