//! Sends heartbeats, with one thread per controller. A controller that stops reading, a slow name lookup or an agent
//! request awaiting its response therefore cannot delay heartbeats to the other controllers.
#![expect(clippy::disallowed_methods, reason = "runs on the main thread or the agent's threads")]
use super::leader::Unusable;
use super::{BrokerEndpoint, HeartbeatOffsets, HeartbeatSockets, call};
use arc_swap::ArcSwap;
use flume::RecvTimeoutError;
use socket2::SockRef;
use std::io;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::{debug, warn};
use uringmq_broker_rules::config::{BrokerConfig, HostPort};
use uringmq_proto::codes::request;
use uringmq_proto::headers::controller::UNVERIFIED_LOG;
use uringmq_proto::headers::route::BrokerHeartbeat;
use uringmq_proto::standing::{self, Standing};
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;

/// The delay before retrying a controller after a failed heartbeat.
const RETRY: Duration = Duration::from_secs(5);
/// About the kernel's default time to give up on unacknowledged data.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15 * 60);
/// How long the socket from before a restart stays open, so that the controller first reads a heartbeat from the new
/// connection.
const OVERLAP: Duration = Duration::from_secs(5);
/// How long the agent waits for the heartbeat threads to send or to exit.
const THREAD_WAIT: Duration = Duration::from_secs(1);
/// How much longer it waits for the other controllers once a majority has a heartbeat.
const MINORITY_WAIT: Duration = Duration::from_millis(50);

/// The most heartbeat threads kept for addresses that have left the controller list but are still connected.
const UNLISTED_MAX: usize = 32;

/// The heartbeat fields and settings that all heartbeat threads share.
struct Content {
    endpoint: BrokerEndpoint,
    address: String,
    offsets: Arc<HeartbeatOffsets>,
    standing: Arc<ArcSwap<Standing>>,
    unusable: Arc<Unusable>,
    transport: Arc<Transport>,
    alive_ms: i64,
    /// Replaces `alive_ms` before and after a restart, when heartbeats pause.
    restart_alive_ms: i64,
    is_restarting: AtomicBool,
    priority: i32,
    period: Duration,
    /// This broker's id. Once it is set, the threads send heartbeats periodically.
    periodic_id: OnceLock<i64>,
}

/// A request for one heartbeat with this broker id. The sender reports a success, and is dropped after the attempt.
type BeatRequest = (i64, flume::Sender<()>);

/// Whether an address is in the controller list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listed {
    Yes,
    No,
}

/// A handle to one controller's heartbeat thread. Dropping it ends the thread.
struct Thread {
    at: HostPort,
    asks: flume::Sender<BeatRequest>,
    /// Whether this address is still in the controller list. If not, the thread keeps its connection but does not
    /// reconnect. The address may be an alias of a current controller, which would treat a closed connection as this
    /// broker's death.
    is_listed: Arc<AtomicBool>,
}

/// Owns the heartbeat threads, which end when this is dropped.
pub(crate) struct Heartbeats {
    content: Arc<Content>,
    threads: Vec<Thread>,
    /// Whether this start continues the connections of a restart within the process.
    pub(super) are_inherited: bool,
    socket_sender: flume::Sender<(HostPort, TcpStream)>,
    /// Receives each thread's open socket when the thread exits.
    sockets: flume::Receiver<(HostPort, TcpStream)>,
}

impl Heartbeats {
    /// Starts the heartbeat threads, reusing any sockets inherited across a restart. They send nothing until `once` or
    /// `start_periodic` is called.
    pub(crate) fn start(
        config: &BrokerConfig,
        endpoint: BrokerEndpoint,
        offsets: Arc<HeartbeatOffsets>,
        controllers: &[HostPort],
    ) -> io::Result<Self> {
        let content = Arc::new(Content {
            address: endpoint.advertised(config),
            endpoint,
            offsets,
            standing: Arc::default(),
            unusable: Arc::default(),
            transport: config.transport.clone(),
            alive_ms: config.controller_heartbeat_timeout_ms as i64,
            restart_alive_ms: config.restart_heartbeat_timeout_ms.max(config.controller_heartbeat_timeout_ms) as i64,
            is_restarting: AtomicBool::new(true),
            priority: config.election_priority,
            period: Duration::from_millis(config.broker_heartbeat_ms),
            periodic_id: OnceLock::new(),
        });
        let (socket_sender, sockets) = flume::unbounded(); // holds at most one socket per thread
        let mut inherited = HeartbeatSockets::take_over().0;
        let are_inherited = !inherited.is_empty();
        let mut beats = Heartbeats { content, threads: Vec::new(), are_inherited, socket_sender, sockets };
        for at in controllers {
            let stream = inherited.extract_if(.., |(of, _)| of == at).next().map(|(_, stream)| stream);
            beats.spawn(at.clone(), stream, Listed::Yes)?;
        }
        for (at, stream) in inherited {
            beats.spawn(at, Some(stream), Listed::No)?;
        }
        Ok(beats)
    }

    fn spawn(&mut self, at: HostPort, stream: Option<TcpStream>, listed: Listed) -> io::Result<()> {
        let (asks, asked) = flume::bounded(1);
        let is_listed = Arc::new(AtomicBool::new(listed == Listed::Yes));
        let thread = Thread { at: at.clone(), asks, is_listed: is_listed.clone() };
        let (content, socket_sender) = (self.content.clone(), self.socket_sender.clone());
        std::thread::Builder::new().name("heartbeats".to_owned()).spawn(move || {
            if let Some(stream) = content.run(&at, stream, &asked, &is_listed) {
                let _ = socket_sender.send((at, stream)); // fails if the sockets are not wanted for a restart
            }
        })?;
        self.threads.push(thread);
        Ok(())
    }

    /// From now on, heartbeats go to these controllers.
    pub(crate) fn send_to(&mut self, controllers: &[HostPort]) {
        let mut unlisted = 0;
        self.threads.retain(|thread| {
            let is_listed = controllers.contains(&thread.at);
            thread.is_listed.store(is_listed, Ordering::Relaxed);
            unlisted += usize::from(!is_listed);
            !thread.asks.is_disconnected() && (is_listed || unlisted <= UNLISTED_MAX)
        });
        self.sockets.drain(); // closes the sockets of dropped threads
        for at in controllers {
            if self.threads.iter().all(|thread| thread.at != *at)
                && let Err(e) = self.spawn(at.clone(), None, Listed::Yes)
            {
                warn!(controller = %at, error = %e, "failed to start a heartbeat thread; retrying");
            }
        }
    }

    /// Sends one heartbeat to each controller. Returns when all attempts are over, soon after most have succeeded, or
    /// after [`THREAD_WAIT`].
    pub(crate) fn once(&self, id: i64) {
        let successes = self.request(id);
        let mut until = Instant::now() + THREAD_WAIT;
        let mut sent = 0;
        while successes.recv_deadline(until).is_ok() {
            sent += 1;
            if 2 * sent > self.threads.len() {
                until = until.min(Instant::now() + MINORITY_WAIT);
            }
        }
    }

    /// Tells the controllers to wait for `restartHeartbeatTimeoutMillis`, if that is longer than the usual timeout.
    pub(super) fn announce_restart(&self, id: i64) {
        if self.content.restart_alive_ms > self.content.alive_ms {
            self.content.is_restarting.store(true, Ordering::Relaxed);
            self.once(id);
        }
    }

    /// Like `once`, without waiting. The returned channel closes when all attempts are over.
    pub(super) fn request(&self, id: i64) -> flume::Receiver<()> {
        let (tried, all_tried) = flume::bounded(self.threads.len());
        for thread in &self.threads {
            let _ = thread.asks.try_send((id, tried.clone())); // skips a thread that is busy with earlier heartbeats
        }
        all_tried
    }

    pub(super) fn standing(&self) -> &Arc<ArcSwap<Standing>> {
        &self.content.standing
    }

    pub(super) fn unusable(&self) -> &Arc<Unusable> {
        &self.content.unusable
    }

    pub(super) fn reports_unverified(&self) -> bool {
        self.content.offsets.confirm_offset.load(Ordering::Relaxed) == UNVERIFIED_LOG
    }

    /// Starts sending a heartbeat every `brokerHeartbeatInterval`.
    pub(crate) fn start_periodic(&self, id: i64) {
        self.content.periodic_id.get_or_init(|| id);
        self.content.is_restarting.store(false, Ordering::Relaxed);
    }

    /// Stops the threads, and returns the open sockets of those that exit in time.
    pub(crate) fn end(self) -> HeartbeatSockets {
        drop((self.threads, self.socket_sender));
        let until = Instant::now() + THREAD_WAIT;
        HeartbeatSockets(std::iter::from_fn(|| self.sockets.recv_deadline(until).ok()).collect())
    }
}

impl Content {
    /// Runs the heartbeat loop for one controller. Returns the open socket on exit.
    fn run(
        &self,
        at: &HostPort,
        inherited: Option<TcpStream>,
        asks: &flume::Receiver<BeatRequest>,
        is_listed: &AtomicBool,
    ) -> Option<TcpStream> {
        // A TLS session does not survive a restart. Its socket stays open beside the new one, so that the controller
        // does not consider this broker dead.
        let (mut stream, mut former) = match self.transport.client_tls(Purpose::Remoting) {
            None => (inherited.map(Stream::plain), None),
            Some(_) => (None, inherited),
        };
        let mut retry_at = Instant::now();
        let mut first_sent = None;
        // That socket is replaced once, even if its address is no longer listed.
        let mut must_replace = former.is_some();
        loop {
            let (id, tried) = match asks.recv_timeout(self.period) {
                Ok((id, tried)) => (Some(id), Some(tried)),
                Err(RecvTimeoutError::Timeout) => (self.periodic_id.get().copied(), None),
                Err(RecvTimeoutError::Disconnected) => return stream.map(Stream::into_socket).or(former),
            };
            let Some(id) = id else { continue };
            if Instant::now() < retry_at {
                continue;
            }
            // The first write to a connection that the controller has closed still succeeds, so check for the close
            // beforehand.
            let open = match stream.take().take_if(Stream::is_open) {
                Some(open) => Ok(open),
                None if must_replace || is_listed.load(Ordering::Relaxed) => {
                    must_replace = false;
                    self.connect(at)
                }
                None => return None,
            };
            match open.and_then(|open| self.send(id, at, open)) {
                Ok(open) => {
                    stream = Some(open);
                    if let Some(tried) = tried {
                        let _ = tried.try_send(()); // the agent may have stopped waiting
                    }
                    if former.is_some() && first_sent.get_or_insert_with(Instant::now).elapsed() > OVERLAP {
                        former = None;
                    }
                }
                Err(e) => {
                    debug!(controller = %at, error = %e, "failed to send a heartbeat to the controller");
                    retry_at = Instant::now() + RETRY;
                }
            }
        }
    }

    /// Heartbeats have no response, so only the kernel notices an outage. It doubles the pause between retransmissions
    /// up to 2 minutes, and the broker would count as dead for that long after the outage. So it is told to end the
    /// connection soon after the controller has given up on it.
    fn connect(&self, at: &HostPort) -> io::Result<Stream> {
        let stream = call::connect(&self.transport, at)?;
        let unacknowledged_max = (Duration::from_millis(self.alive_ms as u64) + RETRY).min(UNACKNOWLEDGED_MAX);
        SockRef::from(stream.socket()).set_tcp_user_timeout(Some(unacknowledged_max))?;
        Ok(stream)
    }

    fn send(&self, id: i64, at: &HostPort, mut stream: Stream) -> io::Result<Stream> {
        let alive_ms = if self.is_restarting.load(Ordering::Relaxed) { self.restart_alive_ms } else { self.alive_ms };
        let header = BrokerHeartbeat {
            cluster_name: &self.endpoint.cluster,
            broker_addr: &self.address,
            broker_name: &self.endpoint.broker,
            broker_id: Some(id),
            epoch: Some(self.offsets.epoch.load(Ordering::Relaxed) as i32),
            max_offset: Some(self.offsets.max_offset.load(Ordering::Relaxed)),
            confirm_offset: Some(self.offsets.confirm_offset.load(Ordering::Relaxed)),
            heartbeat_timeout_ms: Some(alive_ms),
            election_priority: Some(self.priority),
        };
        let mut ext = header.ext();
        let mut own = Standing::clone(&self.standing.load());
        own.cannot_ask = self.unusable.contains(at);
        ext.push((standing::FIELD, serde_json::to_string(&own)?.into()));
        call::oneway(&self.transport, &mut stream, request::BROKER_HEARTBEAT, &ext).map(|()| stream)
    }
}
