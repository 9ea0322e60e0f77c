//! `bench floor`: measures what the disk and the machine allow, without a broker. It writes as the broker does: by
//! direct I/O, to blocks that have been written before.
use crate::support::error::BenchError;
use crate::support::pauses::{PauseWatch, Pauses};
use crate::support::report::{Curve, Tally, grouped, latency_at, print_json, rounded};
use clap::Args;
use futures_lite::future::block_on;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_config::typed::Unit;

const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 64 << 20;
/// The rate is measured with this many writes of this size in flight.
const STREAMS: usize = 4;
const STREAM_WRITE_BYTES: usize = 1 << 20;
/// Many hosts throttle a disk after several GB, which would spoil the measurements that follow.
const STREAM_BYTES_PER_S_MAX: f64 = 256e6;
/// What a record of the load generator adds to its body.
const RECORD_OVERHEAD_BYTES: u32 = 210;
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

/// The field names are those of the JSON output and of saved results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Floor {
    pub dir: String,
    /// The body size for which the writes were sized.
    pub size: u32,
    /// One write at a time.
    pub write: Times,
    /// One write at a time, each with a sync.
    pub sync: Times,
    /// Large writes, several at a time.
    pub bytes_per_s: f64,
    /// The length of all measurements, during which `pauses` were counted.
    pub secs: f64,
    #[serde(flatten)]
    pub pauses: Pauses,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Times {
    pub per_s: f64,
    pub percentiles_ms: Curve,
}

pub(crate) fn main(args: FloorArgs) -> Result<(), BenchError> {
    let floor = Floor::measure(&args.dir, args.size, Duration::from_secs_f64(args.secs))?;
    if args.json {
        print_json(&floor);
    } else {
        println!("{}", floor.sentences().join("\n"));
    }
    Ok(())
}

impl Floor {
    /// Takes about four times `each`.
    pub(crate) fn measure(dir: &Path, size: u32, each: Duration) -> Result<Floor, BenchError> {
        if statfs(dir).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC) {
            eprintln!("warning: {} is in memory, so its floor is not that of a disk", dir.display());
        }
        let measure = || {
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
        measure().map_err(BenchError::io(format!("--dir {}: measuring direct writes", dir.display())))
    }

    /// The most messages that the disk takes in a second.
    pub(crate) fn msg_per_s(&self) -> f64 {
        self.bytes_per_s / (f64::from(self.size) + f64::from(RECORD_OVERHEAD_BYTES))
    }

    /// Says what was measured, and what it allows.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let of = |what: &str, setting: &str, times: &Times| {
            let ms = |percentile| rounded(latency_at(&times.percentiles_ms, percentile).unwrap_or_default());
            format!(
                "{what} takes {} ms at p50, {} ms at p99 and {} ms at p99.9. Under {setting} a send takes at least \
                 that long, so a producer that waits for each response gets at most {} msg/s.",
                ms(50.0),
                ms(99.0),
                ms(99.9),
                grouped(times.per_s),
            )
        };
        vec![
            of("A write", "ASYNC_FLUSH", &self.write),
            of("A write with a sync", "SYNC_FLUSH, the default,", &self.sync),
            format!(
                "The disk of {} writes {} MB/s in a short burst, which allows at most {} msg/s of {} bytes.",
                self.dir,
                grouped(self.bytes_per_s / 1e6),
                grouped(self.msg_per_s()),
                grouped(self.size.into()),
            ),
            self.pauses.sentence(self.secs),
        ]
    }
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

#[cfg(test)]
impl Floor {
    /// A disk that writes in 0.1 ms and syncs in 0.5 ms, at 123.4 MB/s.
    pub(crate) fn example() -> Floor {
        let times = |ms: f64| Times {
            per_s: 1000.0 / ms,
            percentiles_ms: vec![(50.0, ms), (99.0, 2.0 * ms), (99.9, 4.0 * ms)],
        };
        let (write, sync, pauses) = (times(0.1), times(0.5), Pauses::one(Duration::from_millis(40)));
        Floor { dir: "log".to_owned(), size: 1024, write, sync, bytes_per_s: 123.4e6, secs: 8.0, pauses }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_say_what_the_times_allow() {
        let text = Floor::example().sentences().join("\n");
        for wanted in [
            "0.100 ms at p50, 0.200 ms at p99 and 0.400 ms at p99.9. Under ASYNC_FLUSH",
            "gets at most 10,000 msg/s",
            "gets at most 2,000 msg/s",
            "at most 100,000 msg/s of 1,024 bytes",
            "above p99.5",
        ] {
            assert!(text.contains(wanted), "{wanted}: {text}");
        }
    }
}
