//! Accepts connections on one shard and hands each socket to the least loaded shard.
//!
//! Listening on every shard with SO_REUSEPORT could put two or three connections on the same core. This module balances
//! by connection count instead.
use crate::connection::{self, Conns, Start};
use crate::party::Party;
use crate::stop::Gate;
use crate::{Limits, Service};
use futures_lite::future::or;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tracing::{debug, warn};
use uringmq_base::memory::CONNECTIONS_DEFAULT_MAX;
use uringmq_net::listen;
use uringmq_proto::refusal_log::RefusalLog;
use uringmq_runtime::net::{Accepted, Listener, Stream};
use uringmq_runtime::{Timer, spawn_local};

/// The maximum number of accepted sockets queued for one shard.
const QUEUED_SOCKETS_MAX: usize = 1024;
/// How long `bind` retries a port that is in use. `RETRY_PAUSE` is the interval between attempts.
const IN_USE_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// How long accepting pauses when the process or the system is out of file descriptors or memory.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(200);

/// The number of open accepted connections, over all listeners of the process.
static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
static CONNECTIONS_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
static CONFIGURED_MAX: AtomicUsize = AtomicUsize::new(CONNECTIONS_DEFAULT_MAX);

/// Sets the connection limit that follows from the open-file limit. Excess connections are closed immediately, so that
/// their clients can try another server and the process can still open files.
pub fn limit_connections(most: usize) {
    CONNECTIONS_MAX.store(most, Ordering::Relaxed);
}

/// As [`limit_connections`], for the key `maxConnections`. The lower of the two limits holds.
pub fn configure_connections(most: usize) {
    CONFIGURED_MAX.store(most, Ordering::Relaxed);
}

/// A permit for one connection under the process-wide limit, released on drop.
pub struct ConnectionPermit(());

impl ConnectionPermit {
    /// Acquires a permit. The error says which limit was reached.
    pub fn take() -> Result<Self, String> {
        let by_files = CONNECTIONS_MAX.load(Ordering::Relaxed);
        let most = by_files.min(CONFIGURED_MAX.load(Ordering::Relaxed));
        let before = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let permit = ConnectionPermit(());
        match before < most {
            true => Ok(permit),
            false if most < by_files => Err(format!("maxConnections allows {most} connections")),
            false => Err(format!("the open-file limit allows {most} connections; raise it (ulimit -n)")),
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        CONNECTIONS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Balances connections across shards, with a socket queue and a connection count for each shard. Create one per server
/// before the shards start, and clone it into each.
#[derive(Clone)]
pub struct ConnectionBalancer {
    queues: Arc<[ShardQueue]>,
    /// The preferred shard, where requests have the shortest path. Ties go to it, and then to the following shards in
    /// order.
    first: usize,
    /// The shards that are assigned no connections.
    spared: Range<usize>,
}

struct ShardQueue {
    sender: flume::Sender<(QueuedSocket, ConnectionGuard)>,
    receiver: flume::Receiver<(QueuedSocket, ConnectionGuard)>,
    /// The number of open connections assigned to this shard.
    count: Arc<AtomicUsize>,
}

impl ConnectionBalancer {
    pub fn new(shards: usize) -> Self {
        Self::preferring(shards, 0)
    }

    /// Like `new`, but ties between equally loaded shards go to `first`, and then to the following shards in order.
    pub fn preferring(shards: usize, first: usize) -> Self {
        assert!(first < shards, "the preferred shard does not exist");
        let queue = |_| {
            let (sender, receiver) = flume::bounded(QUEUED_SOCKETS_MAX);
            ShardQueue { sender, receiver, count: Arc::default() }
        };
        ConnectionBalancer { queues: (0..shards).map(queue).collect(), first, spared: 0..0 }
    }

    /// Like `new`, but assigns no connections to shard `spared`. Ties go to the shard after it. Requires at least two
    /// shards.
    pub fn sparing(shards: usize, spared: usize) -> Self {
        Self::excluding_range(shards, spared..spared + 1)
    }

    /// Like `sparing`, but assigns no connections to any shard in the range `spared`.
    pub fn excluding_range(shards: usize, spared: Range<usize>) -> Self {
        assert!(shards > spared.len(), "at least one shard must take connections");
        ConnectionBalancer { spared: spared.clone(), ..Self::preferring(shards, spared.end % shards) }
    }

    /// Returns the shard with the fewest connections. Ties are broken in order, starting at `first`.
    fn least_loaded(&self) -> usize {
        let shards = self.queues.len();
        let in_order = (0..shards).map(|step| (self.first + step) % shards);
        let open = in_order.filter(|shard| !self.spared.contains(shard));
        open.min_by_key(|shard| self.queues[*shard].count.load(Ordering::Relaxed)).expect("there are shards")
    }

    /// Assigns a connection to the least loaded shard. Returns that shard's socket queue, and a guard that counts the
    /// connection.
    pub(crate) fn assign(
        &self,
        permit: ConnectionPermit,
    ) -> (&flume::Sender<(QueuedSocket, ConnectionGuard)>, ConnectionGuard) {
        let queue = &self.queues[self.least_loaded()];
        queue.count.fetch_add(1, Ordering::Relaxed);
        (&queue.sender, ConnectionGuard { count: queue.count.clone(), _permit: permit })
    }

    #[cfg(test)]
    fn counts(&self) -> Vec<usize> {
        self.queues.iter().map(|queue| queue.count.load(Ordering::Relaxed)).collect()
    }
}

/// A bound listening socket. It needs no executor, so bind errors can be reported before any shard starts.
pub struct Bound {
    pub addr: SocketAddr,
    socket: std::net::TcpListener,
}

impl Bound {
    /// Wraps a socket that is already listening.
    pub fn from_socket(socket: std::net::TcpListener) -> std::io::Result<Self> {
        Ok(Bound { addr: socket.local_addr()?, socket })
    }

    /// Returns the standard listener, for a server that runs on another runtime.
    pub fn into_socket(self) -> std::net::TcpListener {
        self.socket
    }
}

/// Binds a listening socket by [`listen::on`]. Port 0 picks a free port, which `Bound::addr`
/// reports.
///
/// Call it only at startup, because it blocks while it briefly retries a port that is in use. A kernel worker closes
/// the sockets that a killed process's io_uring refers to only after the parent has seen the exit (10 ms later on an
/// idle machine), so an immediate restart would otherwise fail.
///
/// # Errors
/// Returns `AddrInUse` if the port stays in use, or the error of socket(2), bind(2) or listen(2).
pub fn bind(addr: SocketAddr) -> std::io::Result<Bound> {
    bind_within(addr, IN_USE_TIMEOUT)
}

/// Like [`bind`], but retries a port that is in use for up to `patience`.
#[expect(clippy::disallowed_methods, reason = "runs before the server takes requests")]
pub fn bind_within(addr: SocketAddr, patience: Duration) -> std::io::Result<Bound> {
    let begun = Instant::now();
    loop {
        match bind_once(addr) {
            Err(e) if e.kind() == ErrorKind::AddrInUse && begun.elapsed() < patience => std::thread::sleep(RETRY_PAUSE),
            done => return done,
        }
    }
}

fn bind_once(addr: SocketAddr) -> std::io::Result<Bound> {
    let (socket, addr) = listen::on(addr)?;
    Ok(Bound { addr, socket })
}

/// The accepting task of one shard: runs until `gate` closes. Each accepted socket goes to the shard with the fewest
/// connections.
pub async fn accept(bound: Bound, balancer: ConnectionBalancer, gate: Rc<Gate>) {
    let mut accepting = Accepting::new(bound, gate);
    let mut refusals = RefusalLog::default();
    while let Some(stream) = accepting.accept().await {
        match ConnectionPermit::take() {
            Ok(permit) => {
                let (queue, guard) = balancer.assign(permit);
                let handed = queue.send_async((QueuedSocket::Accepted(stream), guard)).await;
                assert!(handed.is_ok(), "the balancer keeps a receiver of each queue");
            }
            Err(why) => {
                let peer = stream.bind_to_executor().and_then(|stream| stream.peer_addr()).map(listen::canonical);
                let line = || {
                    let peer = peer.map_or("a client".to_owned(), |peer| peer.to_string());
                    format!("closed the connection of {peer}: {why}")
                };
                if let Some(line) = refusals.paced(Instant::now(), line) {
                    warn!("{line}");
                }
            }
        }
    }
}

/// Continues a connection that was [detached](connection::Conn::detach). The frames in `unread` are served first.
pub async fn resume(balancer: &ConnectionBalancer, socket: OwnedFd, peer: SocketAddr, unread: Vec<u8>) {
    hand_to_shard(balancer, QueuedSocket::Resumed(socket, peer, unread)).await
}

/// Like [`resume`], for a [local](crate::local) connection.
pub async fn resume_local(balancer: &ConnectionBalancer, socket: OwnedFd, party: Party, unread: Vec<u8>) {
    hand_to_shard(balancer, QueuedSocket::Local(socket, party, unread)).await
}

async fn hand_to_shard(balancer: &ConnectionBalancer, socket: QueuedSocket) {
    let Ok(permit) = ConnectionPermit::take() else { return };
    let (queue, guard) = balancer.assign(permit);
    let handed = queue.send_async((socket, guard)).await;
    assert!(handed.is_ok(), "the balancer keeps a receiver of each queue");
}

/// Accepts sockets on this executor until the gate closes. It does no framing, so other protocols can use it too.
pub struct Accepting {
    listener: Listener,
    addr: SocketAddr,
    gate: Rc<Gate>,
    exhausted: bool,
}

impl Accepting {
    pub fn new(bound: Bound, gate: Rc<Gate>) -> Self {
        let listener = Listener::adopt(bound.socket).expect("the kernel has the memory to watch a listener");
        Accepting { listener, addr: bound.addr, gate, exhausted: false }
    }

    /// Waits for the next connection, or returns `None` once the gate is closed. Pauses and retries while file
    /// descriptors or memory are exhausted.
    pub async fn accept(&mut self) -> Option<Accepted> {
        // Connections that still wait at shutdown stay in the backlog, where a restarted broker finds them.
        while !self.gate.is_closed() {
            let accepted = or(async { Some(self.listener.accept().await) }, async {
                self.gate.closed().await;
                None
            });
            match accepted.await? {
                Ok(stream) => {
                    self.exhausted = false;
                    return Some(stream);
                }
                Err(error) => {
                    if !is_exhaustion(&error) {
                        // The peer went away before it was accepted; the listener itself is sound.
                        debug!(%error, "accept failed on {}; retrying", self.addr);
                        futures_lite::future::yield_now().await;
                        continue;
                    }
                    if !self.exhausted {
                        warn!("out of file descriptors or memory; pausing accept on {}: {error}", self.addr);
                    }
                    self.exhausted = true;
                    Timer::new(EXHAUSTED_PAUSE).await;
                }
            }
        }
        None
    }
}

/// Whether the error means that file descriptors or memory ran out, in which case an immediate retry would only spin.
fn is_exhaustion(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::ENOBUFS))
}

/// The serving task of shard `shard`: takes the sockets handed to it and runs each as a task of its own, until `gate`
/// closes. The connections outlive it: [`Conns::close_all`] ends them, [`Conns::emptied`] waits for their end.
pub async fn serve<S: Service>(
    balancer: ConnectionBalancer,
    shard: u16,
    conns: Rc<Conns>,
    service: Rc<S>,
    limits: Limits,
    gate: Rc<Gate>,
) {
    let receiver = balancer.queues[shard as usize].receiver.clone();
    loop {
        let handed = or(async { receiver.recv_async().await.ok() }, async {
            gate.closed().await;
            None
        });
        let Some((handed, guard)) = handed.await else { break };
        let (conns, service, limits) = (conns.clone(), service.clone(), limits.clone());
        spawn_local(async move {
            handed.run(shard, conns, service, limits).await;
            drop(guard);
        })
        .detach();
    }
    // Close the sockets that are still queued for this shard, because nothing else owns their descriptors.
    for (handed, _) in receiver.try_iter() {
        if let QueuedSocket::Accepted(stream) = handed {
            drop(stream.bind_to_executor());
        }
    }
}

/// A socket on its way to a shard.
pub(crate) enum QueuedSocket {
    Accepted(Accepted),
    /// The socket of a local connection, its party, and the frames already read from it.
    Local(OwnedFd, Party, Vec<u8>),
    /// The socket of a detached connection, its peer address, and the frames already read from it.
    Resumed(OwnedFd, SocketAddr, Vec<u8>),
}

impl QueuedSocket {
    async fn run<S: Service>(self, shard: u16, conns: Rc<Conns>, service: Rc<S>, limits: Limits) {
        let (stream, party, unread) = match self {
            QueuedSocket::Accepted(stream) => (stream.bind_to_executor(), None, Vec::new()),
            QueuedSocket::Local(socket, party, unread) => (Stream::adopt(socket), Some(party), unread),
            QueuedSocket::Resumed(socket, peer, unread) => {
                conns.shard.set(shard);
                let opened = Stream::adopt(socket).and_then(|stream| connection::open(stream, &conns, &limits, None));
                let Ok(conn) = opened else { return };
                conn.set_peer(peer);
                return connection::drive(conn, conns, service, Start::With(unread)).await;
            }
        };
        match stream {
            Ok(stream) => connection::run(party, unread, stream, shard, conns, service, limits).await,
            Err(error) => warn!(%error, "closed a connection that epoll cannot watch; see fs.epoll.max_user_watches"),
        }
    }
}

/// Counts one connection of a shard until it ends.
pub(crate) struct ConnectionGuard {
    count: Arc<AtomicUsize>,
    _permit: ConnectionPermit,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_loaded_shard_is_next_and_the_preferred_one_wins_among_equals() {
        let balancer = ConnectionBalancer::preferring(3, 1);
        let handed = || {
            let shard = balancer.least_loaded();
            balancer.queues[shard].count.fetch_add(1, Ordering::Relaxed);
            shard
        };
        assert_eq!([handed(), handed(), handed()], [1, 2, 0]);
        assert_eq!(handed(), 1);
        assert_eq!(handed(), 2, "shard 1 has one more by now");
        drop(ConnectionGuard { count: balancer.queues[2].count.clone(), _permit: ConnectionPermit::take().unwrap() });
        assert_eq!(balancer.counts(), [1, 2, 1]);
    }

    #[test]
    fn an_excluded_shard_gets_no_connections() {
        let balancer = ConnectionBalancer::sparing(3, 2);
        let handed = [0; 4].map(|_| {
            let shard = balancer.least_loaded();
            balancer.queues[shard].count.fetch_add(1, Ordering::Relaxed);
            shard
        });
        assert_eq!((handed, balancer.counts()), ([0, 1, 0, 1], vec![2, 2, 0]));
    }

    #[test]
    fn a_port_that_is_about_to_be_free_is_waited_for_and_a_taken_one_refused() {
        let taken = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = taken.addr;
        let refused = bind_within(addr, Duration::from_millis(50)).err().expect("it is taken");
        assert_eq!(refused.kind(), ErrorKind::AddrInUse);
        let owner = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(100));
            drop(taken);
        });
        assert_eq!(bind(addr).unwrap().addr, addr);
        owner.join().unwrap();
    }
}
