//! The broker that the model rig tests. Clients and sequences know only the trait, so a replicated group can take the
//! place of the single broker: its `stop` ends the master, and its `start` returns the addresses of the next one.
use super::dating::Dating;
use super::ops::{AckMode, Storage};
use crate::starts::{Meter, Start};
use nix::sys::signal::Signal;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, SystemTime};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::ports::free_port;
use uringmq_bench::support::process::{Server, check_interrupt, shown};
use uringmq_kit::Clock;
use uringmq_proto::store_files::{LIGHT_OFFSETS, OFFSETS};

pub(crate) const BROKER_NAME: &str = "broker-a";
pub(crate) const SEGMENT_BYTES: u64 = 256 << 10;
const QUEUE_FILE_BYTES: u64 = 20480;
/// Eight entries, so that the queues of a sequence also lose files when they expire.
pub(super) const AGED_QUEUE_FILE_BYTES: u64 = 160;
/// The delay of every level, and so of a pull consumer's retries.
pub(crate) const DELAY_LEVEL_MS: i64 = 2000;
/// The short invisible time, which is also the one that the gateway renews.
pub(crate) const INVISIBLE_MS: i64 = 3000;

const START_OR_STOP_MAX: Duration = Duration::from_secs(180);
/// The ring of `asyncFlushAck=MEMORY` must be on tmpfs.
const SHARED_MEMORY: &str = "/dev/shm";

/// The value of `deleteWhen` with which retention always acts.
pub(crate) fn every_hour() -> String {
    Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";")
}

/// The configuration that every subject needs. It enables features, and makes files small and waits short. Idle
/// connections stay open, because the clients send heartbeats only with their operations.
pub(crate) fn settings() -> String {
    let every_hour = every_hour();
    format!(
        "brokerName={BROKER_NAME}\nrecallMessageEnable=true\n\
         enableTopicMessageTypeCheck=false\nmappedFileSizeCommitLog={SEGMENT_BYTES}\n\
         mappedFileSizeTimerLog=1048576\nmaxHashSlotNum=1000\nmaxIndexNum=10000\nwarmAheadBytes=0\n\
         deleteWhen={every_hour}\ncleanResourceInterval=300\ncleanFileForciblyEnable=false\nmessageDelayLevel={}s\n\
         transactionTimeOut=1000\ntransactionCheckInterval=2000\n\
         defaultInvisibleTimeMills={INVISIBLE_MS}\nminInvisibleTimeMillsForRecv={INVISIBLE_MS}\n\
         asyncFlushRingBytes={SEGMENT_BYTES}\ntieredStoreGroupCommitTimeout=1000\n\
         serverChannelMaxIdleTimeSeconds=86400\nchannelExpiredTimeout=86400000\n",
        DELAY_LEVEL_MS / 1000
    )
}

/// The URL of a tier in the absolute directory `dir`.
pub(crate) fn file_url(dir: &Path) -> String {
    format!("file://{}", dir.to_string_lossy().replace('%', "%25").replace('#', "%23").replace('?', "%3F"))
}

#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) broker: SocketAddr,
    pub(crate) grpc: SocketAddr,
}

pub(crate) trait Subject {
    /// Returns when the broker accepts writes. The first start has an empty store.
    fn start(&mut self, shards: u32, storage: Storage) -> Result<Addresses, BenchError>;
    fn stop(&mut self) -> Result<(), BenchError>;
    fn kill(&mut self);
    fn store(&self) -> PathBuf;
    /// What the last start has read.
    fn last_start(&self) -> Start;
    /// Makes the segments below this log offset older than the retention time.
    fn age_segments(&self, below: u64) -> io::Result<()>;
    /// Returns the server's last output if it has exited unexpectedly.
    fn crash(&self) -> Option<String>;
    /// Returns a violation if the store has files that the table of files lacks.
    fn unlisted_files(&self) -> Result<Option<String>, BenchError> {
        Ok(None)
    }
    /// Tries to give the broker a wall clock that can be stepped. Call it before the first start.
    fn install_clock(&mut self) {}
    fn has_clock(&self) -> bool {
        false
    }
    /// Makes the broker's wall clock wrong by `error_s` seconds.
    fn step_clock(&mut self, _error_s: i64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// `uringmq standalone` on loopback ports, in directories that are removed with this value.
pub(super) struct Standalone {
    binary: PathBuf,
    dir: PathBuf,
    ring_dir: PathBuf,
    addresses: Addresses,
    conf: String,
    clock: Option<Clock>,
    dating: Dating,
    server: Option<Server>,
    last_start: Start,
}

fn report_missing_clock(why: &str) {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| println!("this run makes no clock steps: {why}"));
}

/// The ports of one server. They are reused across sequences, because `free_port` never releases a port.
#[derive(Clone, Copy)]
pub(super) struct Ports([u16; 3]);

impl Ports {
    pub(super) fn claim() -> Result<Self, BenchError> {
        let port = || free_port().map_err(BenchError::io("finding a port"));
        Ok(Ports([port()?, port()?, port()?]))
    }
}

impl Standalone {
    pub(super) fn new(binary: &Path, parent: &Path, ports: Ports, more: &[String]) -> Result<Self, BenchError> {
        let [broker, namesrv, grpc] = ports.0.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let name = format!("uringmq-model-{}-{}", std::process::id(), broker.port());
        let dir = std::path::absolute(parent.join(&name)).map_err(BenchError::io("--dir"))?;
        let ring_dir = Path::new(SHARED_MEMORY).join(format!("{name}-ring"));
        let conf = format!(
            "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={}\nnamesrvAddr={namesrv}\ngrpcPort={}\n\
             grpcThreads=1\nstorePathRootDir={}\nmetricsExporterType=DISABLE\nconsoleEnable=false\n\
             asyncFlushRingDir={}\n{}{}\n",
            broker.port(),
            grpc.port(),
            dir.join("store").display(),
            ring_dir.display(),
            settings(),
            more.join("\n")
        );
        let create = |dir: &Path| fs::create_dir(dir).map_err(BenchError::io(format!("creating {}", dir.display())));
        create(&dir)?;
        let addresses = Addresses { broker, grpc };
        let subject = Standalone {
            binary: binary.to_owned(),
            dir,
            ring_dir,
            addresses,
            conf,
            clock: None,
            dating: Dating::default(),
            server: None,
            last_start: Start::default(),
        };
        create(&subject.ring_dir)?;
        create(&subject.dir.join("tier"))?;
        Ok(subject)
    }

    /// The sequence's settings come first, so that `--set` overrides them.
    fn conf_for(&self, shards: u32, storage: Storage) -> String {
        let mut conf = format!("shards={shards}\n{}\n", storage.ack_mode.setting().unwrap_or_default());
        conf += &format!("enableLmq={0}\nenableMultiDispatch={0}\n", storage.has_light_queues);
        if storage.ack_mode != AckMode::Sync {
            // Like the weaker acknowledgements, a limit on checks is what an operator has written.
            conf += "transactionCheckMax=100000\n";
        }
        if storage.is_aged {
            conf += &format!("mappedFileSizeConsumeQueue={AGED_QUEUE_FILE_BYTES}\ndeleteCommitLogFilesInterval=0\n");
        } else {
            conf += &format!("mappedFileSizeConsumeQueue={QUEUE_FILE_BYTES}\n");
        }
        if !storage.has_state_log {
            conf += "replicateState=false\n";
        }
        if !storage.keeps_owed {
            conf += "fileReservedTime=72\n";
        }
        if storage.has_tier {
            conf += &format!("tieredStoreUrl={}\n", file_url(&self.dir.join("tier")));
        }
        conf + &self.conf
    }
}

impl Subject for Standalone {
    fn start(&mut self, shards: u32, storage: Storage) -> Result<Addresses, BenchError> {
        let path = self.dir.join("broker.conf");
        fs::write(&path, self.conf_for(shards, storage)).map_err(BenchError::io("writing broker.conf"))?;
        for offsets in [&OFFSETS, &LIGHT_OFFSETS].map(|file| file.path(&self.store())) {
            self.dating.apply(&offsets).map_err(BenchError::io("dating the saved offsets"))?;
        }
        let prefix = self.clock.iter().flat_map(Clock::command_prefix);
        let prefix = String::from_iter(prefix.map(|word| shown(Path::new(&word)) + " "));
        let mut meter = Meter::new(&self.store());
        let server = Server::start(&format!("{prefix}{} standalone -c {} 2>&1", shown(&self.binary), shown(&path)))?;
        loop {
            if let Some(start) = meter.follow(server.new_lines()).pop() {
                self.last_start = start;
                break;
            }
            check_interrupt()?;
            if server.wait(Duration::from_millis(20)) {
                return Err(server.failure("ended during its start"));
            }
            if server.started.elapsed() > START_OR_STOP_MAX {
                return Err(server.failure(&format!("was not ready within {START_OR_STOP_MAX:?}")));
            }
        }
        if self.clock.take_if(|clock| matches!(clock.read_last(), Ok(0))).is_some() {
            report_missing_clock("the broker did not load the library that shifts its clock");
        }
        self.server = Some(server);
        Ok(self.addresses)
    }

    fn stop(&mut self) -> Result<(), BenchError> {
        let Some(server) = self.server.take() else { return Ok(()) };
        server.signal(Signal::SIGTERM);
        server.await_shutdown(START_OR_STOP_MAX)
    }

    fn kill(&mut self) {
        self.server = None;
    }

    fn store(&self) -> PathBuf {
        self.dir.join("store")
    }

    fn last_start(&self) -> Start {
        self.last_start
    }

    fn age_segments(&self, below: u64) -> io::Result<()> {
        let long_ago = SystemTime::now() - Duration::from_secs(100 * 3600);
        for start in (0..below).step_by(SEGMENT_BYTES as usize) {
            match File::open(self.dir.join(format!("store/commitlog/{start:020}"))) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                segment => segment?.set_modified(long_ago)?,
            }
        }
        Ok(())
    }

    fn crash(&self) -> Option<String> {
        let ended = self.server.as_ref().filter(|server| server.wait(Duration::from_millis(500)));
        ended.map(|server| server.failure("ended").to_string())
    }

    fn unlisted_files(&self) -> Result<Option<String>, BenchError> {
        crate::unlisted::files(&self.dir.join("store"))
    }

    fn install_clock(&mut self) {
        match Clock::make(&self.dir.join("clock")) {
            Ok(clock) => self.clock = Some(clock),
            Err(error) => report_missing_clock(&format!("they need a C compiler, and {error}")),
        }
    }

    fn has_clock(&self) -> bool {
        self.clock.is_some()
    }

    fn step_clock(&mut self, error_s: i64) -> io::Result<()> {
        self.clock.as_ref().ok_or(ErrorKind::Unsupported)?.set(error_s)?;
        self.dating.stepped(SystemTime::now(), error_s);
        Ok(())
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        self.kill();
        for dir in [&self.dir, &self.ring_dir] {
            let _ = fs::remove_dir_all(dir); // A leftover directory does not affect later runs.
        }
    }
}
