//! The process under test.
use super::launch::{binary, wrapped};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::ThreadId;
use uringmq_kit::Clock;
use uringmq_kit::{CLUSTER_TIMEOUT, Client, Pull, Running, free_port, read_log, until, wait_for, within};
use uringmq_proto::codes::request;

/// The topic that `Server::check_healthy` sends to and pulls from.
const HEALTH_TOPIC: &str = "healthy-client";

/// A memory size from `/proc/PID/status`, such as `VmRSS`.
pub(crate) fn memory_kib(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
    status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse().ok()).expect(field)
}

/// Creates an empty directory for one test. Panics if another test uses the same name.
pub(crate) fn test_dir(name: &str) -> PathBuf {
    static OWNERS: Mutex<BTreeMap<String, ThreadId>> = Mutex::new(BTreeMap::new());
    let me = std::thread::current().id();
    let owner = *OWNERS.lock().expect("nothing panics under this lock").entry(name.to_owned()).or_insert(me);
    assert_eq!(owner, me, "two tests use the directory {name}");
    // `test.sh` sets this variable for a stage that may run the same test at the same time as another.
    let run = std::env::var("TEST_SUBDIR").unwrap_or_default();
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(run).join(name);
    let _ = std::fs::remove_dir_all(&dir); // leftovers of an earlier run
    std::fs::create_dir_all(&dir).expect("a directory for the test");
    dir
}

/// A `uringmq` process with its own directory for its configuration and log. It can be restarted on its existing files,
/// and is killed when the value is dropped.
pub(crate) struct Process {
    child: Option<Running>,
    /// The subcommand: `standalone`, `broker`, `namesrv` or `controller`.
    server: &'static str,
    pub dir: PathBuf,
    /// The executable to run; by default, the binary under test.
    pub binary: PathBuf,
    /// A wrapper command, such as `unshare`, that precedes the server's command line and must `exec` it. If empty, the
    /// server runs directly.
    pub through: Vec<String>,
}

impl Process {
    pub(crate) fn new(server: &'static str, dir: PathBuf) -> Self {
        Process { child: None, server, dir, binary: binary().into(), through: Vec::new() }
    }

    /// Starts the process with this configuration and waits until it is ready. On failure, kills it and returns the
    /// reason.
    pub(crate) fn start(&mut self, conf: &str) -> Result<(), String> {
        self.child = Some(self.spawn(conf).ready()?);
        Ok(())
    }

    /// Like `start`, but does not wait until the server is ready.
    pub(crate) fn launch(&mut self, conf: &str) {
        self.child = Some(self.spawn(conf));
    }

    pub(crate) fn conf_path(&self) -> PathBuf {
        self.dir.join("broker.conf")
    }

    fn spawn(&self, conf: &str) -> Running {
        assert!(self.child.is_none(), "the process is already running");
        std::fs::write(self.conf_path(), conf).expect("the configuration file");
        let mut command = wrapped(&self.through, &self.binary);
        if self.server == "namesrv" {
            command.env("HOME", &self.dir); // its files are in the home directory by default
        }
        Running::spawn(command.args([self.server, "-c", "broker.conf"]).current_dir(&self.dir), &self.log_path())
    }

    pub(crate) fn runs(&self) -> bool {
        self.child.is_some()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Everything that the server has written to standard error since the test began, across restarts.
    pub(crate) fn log(&self) -> String {
        read_log(&self.log_path())
    }

    /// The number in the last log line that has the field `name`.
    #[track_caller]
    pub(crate) fn logged_number(&self, name: &str) -> u64 {
        let log = self.log();
        let (_, rest) = log.rsplit_once(&format!(" {name}=")).unwrap_or_else(|| panic!("no {name} in {log}"));
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    /// Waits until the log contains `text`.
    #[track_caller]
    pub(crate) fn await_log(&self, text: &str) {
        assert!(within(CLUSTER_TIMEOUT, || self.log().contains(text)), "no {text:?} in {}", self.log());
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// The path of a file in the store's `config` directory.
    pub(crate) fn table(&self, name: &str) -> PathBuf {
        self.store().join("config").join(name)
    }

    /// Replaces `old`, which must occur, with `new` in a [`Self::table`].
    pub(crate) fn edit_table(&self, name: &str, old: &str, new: &str) {
        let text = std::fs::read_to_string(self.table(name)).expect(name);
        assert!(text.contains(old), "{text}");
        std::fs::write(self.table(name), text.replace(old, new)).expect(name);
    }

    /// Waits until a [`Self::table`] contains `text`, which then survives a kill. Returns the whole file.
    pub(crate) fn await_saved(&self, name: &str, text: &str) -> String {
        let read = || std::fs::read_to_string(self.table(name)).ok();
        until(&format!("{text:?} in {name}"), || read().filter(|saved| saved.contains(text)))
    }

    /// Gives the process a clock that the test can set, from its next start on.
    pub(crate) fn use_clock(&mut self) -> Clock {
        let clock = Clock::make(&self.dir.join("clock")).expect("a clock");
        self.through = clock.command_prefix();
        clock
    }

    pub(crate) fn memory_kib(&self, field: &str) -> u64 {
        memory_kib(self.pid(), field)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("a live process").pid()
    }

    /// Sends the process a signal, named without the `SIG` prefix, such as `STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        self.child.as_ref().expect("a live process").signal(format!("SIG{signal}").parse().expect("a signal's name"));
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) {
        self.child = None;
    }

    /// Stops the process with SIGTERM and returns its exit status.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.child.take().expect("a live process").stop(Signal::SIGTERM).0
    }

    /// Stops the process and asserts its success if `is_clean`. Otherwise kills it.
    pub(crate) fn stop_or_kill(&mut self, is_clean: bool) {
        if is_clean { assert!(self.stop().success(), "{}", self.log()) } else { self.kill() }
    }
}

/// A `uringmq standalone` process on free ports, with its own directory. It is killed when the value is dropped.
pub(crate) struct Server {
    process: Process,
    pub broker: SocketAddr,
    pub namesrv: SocketAddr,
    /// Additional lines of the configuration file. Changes take effect at the next start.
    pub settings: String,
    /// Counts the calls of `check_healthy`, so that each sends a different body.
    health: AtomicU64,
}

impl Server {
    /// Starts a server on an empty store. `settings` holds configuration lines that override the defaults for tests.
    pub(crate) fn start(name: &str, settings: &str) -> Self {
        Server::start_through(Vec::new(), name, settings)
    }

    /// Like `start`, under a wrapper command: see [`Process::through`].
    pub(crate) fn start_through(wrapper: Vec<String>, name: &str, settings: &str) -> Self {
        let mut server = Server::stopped(name, settings);
        server.through = wrapper;
        server.start_stopped();
        server
    }

    /// Like `start`, but leaves the server stopped.
    pub(crate) fn stopped(name: &str, settings: &str) -> Self {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        Server {
            process: Process::new("standalone", test_dir(name)),
            broker: nowhere,
            namesrv: nowhere,
            settings: settings.to_owned(),
            health: AtomicU64::new(0),
        }
    }

    /// Starts the stopped server on its existing store, on new ports.
    pub(crate) fn start_stopped(&mut self) {
        self.try_start().unwrap_or_else(|why| panic!("the server failed to start: {why}"));
    }

    /// Like `start_stopped`, but returns a new client.
    pub(crate) fn resume(&mut self) -> Client {
        self.start_stopped();
        self.client()
    }

    /// Stops the server, which must succeed, and starts it again. Returns a new client.
    pub(crate) fn restart(&mut self) -> Client {
        self.stop_or_kill(true);
        self.resume()
    }

    /// Kills the server and starts it again. Returns a new client.
    pub(crate) fn kill_and_start(&mut self) -> Client {
        self.kill();
        self.resume()
    }

    /// Asserts that the server fails to start, and returns what that attempt logged.
    pub(crate) fn refusal(&mut self) -> String {
        let before = if self.log_path().exists() { self.log().len() } else { 0 };
        self.try_start().expect_err("the server must refuse to start");
        self.log().split_off(before)
    }

    fn try_start(&mut self) -> Result<(), String> {
        let (broker, namesrv) = (free_port(), free_port());
        // Small files keep the tests fast, a full disk of the machine deletes nothing, and a busy one fails no
        // send. `settings` comes last, because the last line for a key wins.
        let conf = format!(
            "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={broker}\nnamesrvAddr=127.0.0.1:{namesrv}\nstorePathRootDir={}\n\
             mappedFileSizeCommitLog=8388608\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\n\
             cleanFileForciblyEnable=false\nsyncFlushTimeout=60000\nmetricsPromExporterPort=0\ngrpcPort=-1\n{}\n",
            self.store().display(),
            self.settings
        );
        self.broker.set_port(broker);
        self.namesrv.set_port(namesrv);
        self.process.start(&conf)
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.broker)
    }

    /// Creates a topic, and returns the client that did so.
    pub(crate) fn client_with_topic(&self, topic: &str, queues: i32) -> Client {
        let mut client = self.client();
        client.create_topic(topic, queues);
        client
    }

    /// Creates a topic, and returns the server with a client.
    pub(crate) fn with_topic(self, topic: &str, queues: i32) -> (Self, Client) {
        let client = self.client_with_topic(topic, queues);
        (self, client)
    }

    pub(crate) fn namesrv_client(&self) -> Client {
        Client::connect(self.namesrv)
    }

    /// Waits until the NameServer lists the broker. A start waits at most 1 s for that.
    pub(crate) fn await_registration(&self) {
        let port = format!(":{}\"", self.broker.port());
        wait_for("the registration", || {
            self.namesrv_client().text(request::GET_BROKER_CLUSTER_INFO, &[]).contains(&port)
        });
    }

    /// Asserts that the process has not panicked, that a new connection can send and pull, and that the NameServer
    /// responds. `after` names the preceding step in failure messages.
    pub(crate) fn check_healthy(&self, after: &str) {
        let log = self.log();
        assert!(!log.contains("panic"), "after {after}: {log}");
        let mut client = self.client();
        client.must_succeed = true;
        let body = format!("healthy {} after {after}", self.health.fetch_add(1, Ordering::Relaxed));
        let queue = (body.len() % 4) as i32; // any queue on any shard will do
        let sent = client.send(HEALTH_TOPIC, queue, "", body.as_bytes());
        let pulled = client.pull(&Pull::at(HEALTH_TOPIC, queue, sent.queue_offset));
        assert_eq!(pulled.messages.first().map(|m| m.body.as_slice()), Some(body.as_bytes()), "after {after}");
        self.namesrv_client().ok(request::GET_BROKER_CLUSTER_INFO, &[], b"");
    }
}

impl Deref for Server {
    type Target = Process;
    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if !std::thread::panicking() {
            let _ = std::fs::remove_dir_all(&self.dir); // the next run removes any leftovers
        }
    }
}

/// A server shared by the concurrently running tests of a file. It is reference-counted and stops after the last of
/// those tests, because a static value would never be dropped.
pub(crate) struct Shared {
    name: &'static str,
    settings: &'static str,
    server: Mutex<Weak<Server>>,
    starts: AtomicU64,
}

/// One test's reference to a [`Shared`] server, which keeps that server running.
pub(crate) struct Lease(Arc<Server>);

impl Deref for Lease {
    type Target = Server;
    fn deref(&self) -> &Server {
        &self.0
    }
}

impl Shared {
    pub(crate) const fn new(name: &'static str, settings: &'static str) -> Self {
        Shared { name, settings, server: Mutex::new(Weak::new()), starts: AtomicU64::new(0) }
    }

    pub(crate) fn lease(&self) -> Lease {
        let mut shared = self.server.lock().unwrap_or_else(|failed| failed.into_inner());
        let server = shared.upgrade().unwrap_or_else(|| {
            let name = format!("{}-{}", self.name, self.starts.fetch_add(1, Ordering::Relaxed));
            Arc::new(Server::start(&name, self.settings))
        });
        *shared = Arc::downgrade(&server);
        Lease(server)
    }
}

/// Replaces the directory `to` with a copy of `from`.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to); // it may not exist
    assert!(
        std::process::Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).status().unwrap().success()
    );
}

/// How a server ends: by SIGTERM, which must succeed, or by SIGKILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Stopped,
    Killed,
}

impl End {
    pub(crate) fn name(self) -> &'static str {
        match self {
            End::Stopped => "stopped",
            End::Killed => "killed",
        }
    }

    pub(crate) fn apply(self, process: &mut Process) {
        process.stop_or_kill(matches!(self, End::Stopped));
    }
}
