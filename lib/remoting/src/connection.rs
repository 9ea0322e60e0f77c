//! A framed connection, which reads frames and writes responses in batches. Each socket has one owner. A connection can
//! also send requests, as a client or from server to client, and matches their responses by `opaque`, the request's id.
//!
//! Two tasks serve a connection, both started by [`drive`]. The *read task* (`reader.rs`) passes frames to the
//! [`Service`]. Output is appended to a buffer, which the *write task* (`writer.rs`) takes and sends.
//!
//! Back-pressure works by pausing the read task, while too much output is unsent or the service *holds* too many bytes
//! of requests in flight ([`Conn::must_pause`]). Buffered input and output also count against two memory pools that all
//! connections share: see `backlog.rs` and `pressure.rs`.
mod backlog;
mod conns;
mod detach;
mod incoming;
mod pressure;
mod reader;
mod refusals;
mod shared;
mod table;
mod waiters;
mod writer;

use crate::party::Party;
use crate::{Limits, Service};
use backlog::{Backlog, SOCKET_BYTES};
use futures_lite::{AsyncRead, AsyncWrite};
use pressure::{ConnectionUsage, ROUND};
use reader::{End, Reader};
use shared::Shared;
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::debug;
use uringmq_base::memory::quarters;
use uringmq_base::wake::{Event, WaitQueue};
use uringmq_net::client::Request;
use uringmq_net::listen::canonical;
use uringmq_proto::command::{self, Head, OwnedCommand, Response, Value};
use uringmq_proto::types::ConnId;
use uringmq_runtime::net::Stream;
use uringmq_runtime::spawn_local;
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Session;
use waiters::Waiters;

pub use backlog::Reserved;
pub use conns::Conns;

/// While at least half of the response memory is in use, reading pauses on connections with more unsent bytes than
/// this.
const PRESSED_OUT_BYTES: usize = 64 * 1024;
/// The minimum body size for a vectored write. A smaller body is copied, so that it shares one write with the other
/// output of the same event loop iteration.
const VECTORED_BYTES_MIN: usize = 16 * 1024;
/// The placeholder address for an endpoint of an in-process connection.
const IN_PROCESS_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

#[derive(Debug, Error)]
pub enum CallError {
    #[error("connection to {0} closed")]
    Closed(SocketAddr),
    #[error("request timed out: no response from {peer} in {ms} ms")]
    Timeout { peer: SocketAddr, ms: u64 },
    #[error("connect to {peer}: {source}")]
    Connect {
        peer: SocketAddr,
        #[source]
        source: io::Error,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The connection accepts no new output, but flushes its buffered output.
    Closing,
    /// The socket has been shut down.
    Shut,
}

/// An open or recently closed connection. Apart from `call` and `reserve`, its public methods are cheap and
/// synchronous.
pub struct Conn {
    id: ConnId,
    peer: Cell<SocketAddr>,
    local: SocketAddr,
    is_servers_own: Cell<bool>,
    is_of_replica: Cell<bool>,
    /// Whether the PROXY protocol header and the TLS handshake, if any, have been processed.
    is_greeted: Cell<bool>,
    /// Requests that were read and await a response.
    unanswered: Cell<usize>,
    /// See [`Conn::set_leaving`].
    is_leaving: Cell<bool>,
    resets_on_crash: Cell<bool>,
    /// Whether a write has failed, which means that the peer has gone.
    has_lost_peer: Cell<bool>,
    limits: Limits,
    shared: Rc<Shared>,
    /// The requests that [`Conn::call`] has sent, and that await their responses.
    calls: Waiters,
    phase: Cell<Phase>,
    /// `None` once the connection has ended. The read and write tasks borrow it only for the duration of a poll.
    socket: RefCell<Option<Stream>>,
    tls: RefCell<Option<Session>>,
    /// For an outgoing connection, the transport whose credentials sign its requests.
    signer: Option<Arc<Transport>>,
    /// The output that the write task has not taken yet.
    out: RefCell<Vec<u8>>,
    /// The length of `out`, which can be read while `out` is borrowed.
    out_bytes: Cell<usize>,
    /// The unsent remainder of the buffer that the write task is sending.
    sending_bytes: Cell<usize>,
    backlog: Backlog,
    /// Accounts for the memory of input that has been read but not yet dispatched.
    input: ConnectionUsage,
    /// See [`Conn::hold`].
    held_bytes: Cell<usize>,
    /// Whether `held_bytes` is ignored for now, so that it does not pause reading. The read task sets it after a long
    /// pause, if the service can reject requests instead. `hold` and `release` clear it.
    congested: Cell<bool>,
    /// The size of the requests from the last read that were rejected because of overload.
    refused_bytes: Cell<usize>,
    /// The last result of [`Conn::must_pause`]. Whatever lowers the counts behind it must call `wake_if_paused`.
    paused: Cell<bool>,
    reader: Event,
    writer: Event,
    /// Tasks that wait for `phase` to leave `Open`, or for the read or write task to end.
    closing: WaitQueue,
    read_ended: Cell<bool>,
    write_ended: Cell<bool>,
    /// Whether the socket has been read or written since the last idle check.
    active: Cell<bool>,
    /// The time of the last idle check that found `active` set.
    quiet_since: Cell<Instant>,
    /// When the read task began to read a large frame that is still incomplete.
    frame_since: Cell<Option<Instant>>,
}

impl Conn {
    pub fn id(&self) -> ConnId {
        self.id
    }

    pub fn peer(&self) -> SocketAddr {
        self.peer.get()
    }

    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Whether this is an in-process connection that carries the server's own requests ([`Party::Server`]).
    pub fn is_servers_own(&self) -> bool {
        self.is_servers_own.get()
    }

    /// Whether the service has recognized the peer as a replica of this server.
    pub fn is_of_replica(&self) -> bool {
        self.is_of_replica.get()
    }

    pub fn set_of_replica(&self) {
        self.is_of_replica.set(true);
    }

    pub fn is_open(&self) -> bool {
        self.phase.get() == Phase::Open
    }

    /// Calls `fill` to append whole frames to the output buffer. All output of one event loop iteration is sent in one
    /// write. Does nothing if the connection is closed. `fill` must not call this connection's write methods.
    pub fn write(&self, fill: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_open() {
            return;
        }
        let mut out = self.out.borrow_mut();
        if out.capacity() == 0 {
            *out = self.shared.take_spare();
        }
        let before = out.len();
        fill(&mut out);
        self.out_bytes.set(out.len());
        if before == 0 && !out.is_empty() {
            self.writer.set();
        }
        self.count_backlog();
        self.check_overdraft(out.len().saturating_sub(before));
    }

    /// Sends a frame whose body is the concatenation of `body`. A large body is sent without a copy, in one vectored
    /// write. Only the part that the socket does not accept immediately is copied, so a slow reader does not pin cache
    /// memory.
    pub fn write_frame(&self, head: &Head<'_>, body: &[&[u8]]) {
        self.count_responses(usize::from(head.flag & command::FLAG_RESPONSE != 0));
        let body_bytes: usize = body.iter().map(|part| part.len()).sum();
        // A direct write would overtake the output that the write task is sending, and would bypass TLS.
        if body_bytes < VECTORED_BYTES_MIN || self.sending_bytes.get() > 0 || self.tls.borrow().is_some() {
            return self.write(|out| command::write_frame(out, head, body));
        }
        self.write(|out| {
            if !command::write_head(out, head, body) {
                return;
            }
            // `out` has any earlier output, and then this frame's header. What the socket leaves ends up in `out`.
            let sent = self.send_vectored(out, body);
            let sent_of_out = sent.min(out.len());
            out.drain(..sent_of_out);
            let mut sent_of_body = sent - sent_of_out;
            out.reserve(body_bytes - sent_of_body);
            for part in body {
                out.extend_from_slice(part.get(sent_of_body..).unwrap_or_default());
                sent_of_body = sent_of_body.saturating_sub(part.len());
            }
        });
        if !self.has_output() {
            self.shared.put_spare(self.out.take());
        }
        self.backlog_shrank();
    }

    /// Tries one non-blocking vectored write, and returns the number of bytes sent. Errors are ignored here, because
    /// the write task will encounter and handle them.
    fn send_vectored(&self, first: &[u8], rest: &[&[u8]]) -> usize {
        let parts = std::iter::once(first).chain(rest.iter().copied());
        let slices: Vec<IoSlice<'_>> = parts.take(libc::UIO_MAXIOV as usize).map(IoSlice::new).collect();
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let sent = self.with_socket(|socket| socket.send_vectored_with_flags(&slices, flags)).unwrap_or(0);
        if sent > 0 {
            self.count_sent(sent);
        }
        sent
    }

    fn count_sent(&self, bytes: usize) {
        self.active.set(true);
        self.backlog.sent_bytes.set(self.backlog.sent_bytes.get() + bytes as u64);
        self.backlog.usage.resume();
    }

    pub fn respond(&self, opaque: i32, response: &Response) {
        self.respond_with(|out| command::write_response(out, opaque, response));
    }

    /// Like [`Conn::write`], but `fill` must append exactly one response, and one pending request is counted as
    /// complete.
    pub fn respond_with(&self, fill: impl FnOnce(&mut Vec<u8>)) {
        self.count_responses(1);
        self.write(fill);
    }

    fn count_responses(&self, count: usize) {
        self.unanswered.update(|left| left.saturating_sub(count));
    }

    /// Sends a one-way request.
    pub fn oneway(&self, code: i32, ext: &[(&str, Value<'_>)], body: &[u8]) {
        let request = Request { code, ext, body, signer: self.credentials() };
        self.write(|out| request.write_oneway(out, self.calls.next_opaque()));
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.signer.as_deref().and_then(Transport::credentials)
    }

    /// Sends a request and waits for its response. The connection assigns the `opaque`.
    ///
    /// # Errors
    /// Returns [`CallError::Closed`] if the connection closes before the response arrives, and [`CallError::Timeout`]
    /// after `timeout`. A late response goes to `Service::on_answer`, which drops it by default.
    pub async fn call(
        &self,
        code: i32,
        ext: &[(&str, Value<'_>)],
        body: &[u8],
        timeout: Duration,
    ) -> Result<OwnedCommand, CallError> {
        if !self.is_open() {
            return Err(CallError::Closed(self.peer()));
        }
        let started = self.calls.start();
        self.write(|out| Request { code, ext, body, signer: self.credentials() }.write(out, started.opaque));
        match uringmq_runtime::timeout(timeout, started.answer()).await {
            Some(answer) => answer.ok_or(CallError::Closed(self.peer())),
            None => Err(CallError::Timeout { peer: self.peer(), ms: timeout.as_millis() as u64 }),
        }
    }

    /// Counts `bytes` of a request in flight; reading pauses above `held_bytes_high`. Each `hold` is matched by a
    /// `release`.
    pub fn hold(&self, bytes: usize) {
        self.held_bytes.set(self.held_bytes.get() + bytes);
        self.congested.set(false);
    }

    pub fn release(&self, bytes: usize) {
        let held = self.held_bytes.get();
        assert!(bytes <= held, "released {bytes} bytes of {held} held");
        self.held_bytes.set(held - bytes);
        if held - bytes <= self.limits.held_bytes_high / 2 {
            self.congested.set(false);
        }
        self.wake_if_paused();
    }

    /// Whether reading continues although requests in flight hold too many bytes; see
    /// [`Service::refuses_when_congested`]. The next `hold` clears this state, which pauses reading again.
    pub fn is_congested(&self) -> bool {
        self.congested.get()
    }

    /// Records a request that was rejected because of overload. Reading is throttled on a connection with many such
    /// requests.
    pub fn note_refused(&self, frame_bytes: usize) {
        self.refused_bytes.set(self.refused_bytes.get() + frame_bytes.max(refusals::REQUEST_BYTES_MIN));
    }

    /// Flushes buffered output, then closes the connection. `why` is logged at debug level.
    pub fn close(&self, why: &'static str) {
        if self.is_open() {
            debug!(peer = %self.peer(), why, "closing");
            // Undoes `reset_on_crash`, also that of a server that handed the socket on. A reset would discard output.
            let _ = self.with_socket(|socket| socket.set_linger(None));
            self.leave_open(Phase::Closing);
        }
    }

    /// Has the kernel reset the connection if this process dies. Apache's Java client then retries its open requests at
    /// once; after an orderly close it can wait for their timeout, and then retries nothing.
    #[inline]
    pub fn reset_on_crash(&self) {
        if !self.resets_on_crash.replace(true) && self.is_open() {
            let _ = self.with_socket(|socket| socket.set_linger(Some(Duration::ZERO)));
        }
    }

    /// Has the kernel probe an idle connection, and end it once the peer's host has acknowledged nothing for `limit`.
    /// The probes also keep a firewall from forgetting it. `limit` must be at least 4 s.
    pub fn end_after_silence(&self, limit: Duration) {
        let probes = socket2::TcpKeepalive::new().with_time(limit / 2).with_interval(limit / 4);
        // This fails only for a connection that has ended already.
        let _ = self.with_socket(|socket| {
            socket.set_tcp_keepalive(&probes)?;
            socket.set_tcp_user_timeout(Some(limit))
        });
    }
}

/// Internal methods for the read task, the write task and the idle timer.
impl Conn {
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn shared(&self) -> &Rc<Shared> {
        &self.shared
    }

    pub(crate) fn calls(&self) -> &Waiters {
        &self.calls
    }

    pub(crate) fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    pub(crate) fn input(&self) -> &ConnectionUsage {
        &self.input
    }

    /// The event that wakes the read task when it can resume or must stop.
    pub(crate) fn reader_wakeup(&self) -> &Event {
        &self.reader
    }

    /// The event that wakes the write task when there is output or it must stop.
    pub(crate) fn writer_wakeup(&self) -> &Event {
        &self.writer
    }

    pub(crate) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let polled = match self.socket.borrow_mut().as_mut() {
            None => Poll::Ready(Ok(0)),
            Some(socket) => match self.tls.borrow_mut().as_mut() {
                None => Pin::new(socket).poll_read(cx, buf),
                Some(tls) => tls.poll_read(cx, socket, buf),
            },
        };
        if polled.is_ready() {
            self.active.set(true);
        }
        polled
    }

    pub(crate) fn poll_write(&self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = match self.socket.borrow_mut().as_mut() {
            None => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            Some(socket) => match self.tls.borrow_mut().as_mut() {
                None => Pin::new(socket).poll_write(cx, buf),
                Some(tls) => tls.poll_write(cx, socket, buf),
            },
        };
        match polled {
            Poll::Ready(Ok(bytes)) => self.count_sent(bytes),
            Poll::Pending if !self.backlog.usage.is_stalled() => {
                self.backlog.usage.stall(&self.shared.responses, self.shared.watch());
            }
            Poll::Ready(Err(_)) | Poll::Pending => {}
        }
        polled
    }

    pub(crate) fn poll_handshake(&self, cx: &mut Context<'_>, session: &mut Session) -> Poll<io::Result<()>> {
        match self.socket.borrow_mut().as_mut() {
            None => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            Some(socket) => session.poll_handshake(cx, socket),
        }
    }

    pub(crate) fn set_tls(&self, session: Session) {
        self.tls.replace(Some(session));
    }

    /// Overrides the peer address, for a connection that is proxied or forwarded on behalf of the client at `peer`.
    pub fn set_peer(&self, peer: SocketAddr) {
        self.peer.set(peer);
    }

    pub(crate) fn has_output(&self) -> bool {
        self.out_bytes.get() > 0
    }

    /// The number of buffered output bytes that the write task has not taken yet.
    pub(crate) fn gathered_bytes(&self) -> usize {
        self.out_bytes.get()
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.out_bytes.get() + self.sending_bytes.get()
    }

    /// Takes the output buffer and replaces it with the empty `spare`. Returns `None` if there is no output or the
    /// socket is shut down.
    pub(crate) fn take_output(&self, spare: Vec<u8>) -> Option<Vec<u8>> {
        if !self.has_output() || self.phase.get() == Phase::Shut {
            return None;
        }
        let output = self.out.replace(spare);
        self.out_bytes.set(0);
        self.sending_bytes.set(output.len());
        self.backlog.buffer_bytes.set(output.len());
        Some(output)
    }

    /// Records how much of the write task's buffer is unsent. The whole buffer stays charged until that is 0.
    pub(crate) fn set_sending(&self, bytes: usize) {
        self.sending_bytes.set(bytes);
        if bytes == 0 {
            self.backlog.buffer_bytes.set(0);
        }
        self.backlog_shrank();
    }

    pub(crate) fn set_frame_since(&self, since: Option<Instant>) {
        self.frame_since.set(since);
    }

    /// Whether reading must pause because unsent output or requests in flight exceed their high watermark, or response
    /// memory is low. Once paused, reading resumes only when both are down to half their watermark.
    pub(crate) fn must_pause(&self) -> bool {
        let divisor = if self.paused.get() { 2 } else { 1 };
        let unsent = self.unsent_bytes();
        let must_pause = unsent + self.backlog.promised_bytes() > self.limits.out_bytes_high / divisor
            || (unsent > PRESSED_OUT_BYTES && !self.shared.responses.account.is_below(quarters::HALF))
            || (self.held_bytes.get() > self.limits.held_bytes_high / divisor && !self.congested.get());
        self.paused.set(must_pause);
        must_pause
    }

    /// Returns how long to pause reading for the requests that were rejected as overload since the previous call.
    pub(crate) fn take_refusal_pause(&self) -> Option<Duration> {
        match self.refused_bytes.take() {
            0 => None,
            bytes => self.shared.refusals.pause(Instant::now(), bytes),
        }
    }

    /// Lets reading resume although requests in flight hold too many bytes. This lasts until the held bytes grow, or
    /// fall to half their limit.
    pub(crate) fn set_congested(&self) {
        self.congested.set(self.held_bytes.get() > self.limits.held_bytes_high / 2);
    }

    pub(crate) fn wake_if_paused(&self) {
        if self.paused.get() && !self.must_pause() {
            self.reader.set();
        }
    }

    /// Closes the connection immediately, discarding unsent output.
    pub(crate) fn abort(&self) {
        if self.phase.get() != Phase::Shut {
            self.leave_open(Phase::Shut);
            self.shut(Shutdown::Both);
        }
    }

    /// Aborts the connection of a misbehaving peer, and logs `fault`. It sends a TCP reset, which also frees the
    /// kernel's socket buffers.
    pub(crate) fn evict(&self, fault: &str) {
        if self.phase.get() != Phase::Shut {
            self.shared.log_peer_fault(self.peer(), fault);
            // If this fails, the socket is still closed, only without a reset.
            let _ = self.with_socket(|socket| socket.set_linger(Some(Duration::ZERO)));
            self.abort();
        }
    }

    fn leave_open(&self, phase: Phase) {
        self.phase.set(phase);
        self.reader.set();
        self.writer.set();
        self.backlog.queue.wake_all();
        self.closing.wake_all();
    }

    /// Shuts the socket down, which wakes the tasks that wait on it. Returns false if it is already disconnected or
    /// dropped.
    pub(crate) fn shut(&self, how: Shutdown) -> bool {
        self.with_socket(|socket| socket.shutdown(how)).is_ok()
    }

    fn with_socket<T>(&self, call: impl FnOnce(&socket2::Socket) -> io::Result<T>) -> io::Result<T> {
        let socket = self.socket.borrow();
        call(&socket.as_ref().ok_or(io::ErrorKind::NotConnected)?.socket())
    }

    pub(crate) async fn closing(&self) {
        self.wait_until(|conn| !conn.is_open()).await;
    }

    pub(crate) async fn read_ended(&self) {
        self.wait_until(|conn| conn.read_ended.get()).await;
    }

    async fn wait_until(&self, done: impl Fn(&Conn) -> bool) {
        self.closing.waiter().until(|| done(self)).await
    }

    /// Called periodically. Closes the connection if it has been idle for `idle_ms`, or if an incoming frame or its
    /// unread responses have been pending for that long.
    pub(crate) fn check_idle(&self, now: Instant) {
        let idle = Duration::from_millis(self.limits.idle_ms);
        if self.active.take() {
            self.quiet_since.set(now);
        }
        if idle.is_zero() {
            return;
        }
        let is_over = |since: Instant| now.saturating_duration_since(since) > idle;
        let is_quiet = is_over(self.quiet_since.get());
        let ms = self.limits.idle_ms;
        // How long the socket has been too full to take any output.
        let stalled = ROUND.saturating_mul(self.backlog.usage.stalled_rounds(self.shared.round()) as u32);
        if stalled > idle || (is_quiet && self.sending_bytes.get() > 0) {
            self.evict(&format!("has not read its responses for {ms} ms"));
        } else if self.frame_since.get().is_some_and(is_over) || (is_quiet && self.input.is_stalled()) {
            if self.is_open() {
                self.shared.log_peer_fault(self.peer(), &format!("has not completed a frame in {ms} ms"));
            }
            self.close("timed out receiving a frame");
        } else if is_quiet {
            self.close("idle");
        }
    }
}

impl std::fmt::Debug for Conn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Conn {{ id: {:?}, peer: {}, phase: {:?} }}", self.id, self.peer(), self.phase.get())
    }
}

/// Serves an accepted or connected socket until it closes. Dispatches requests to `service`, and responses to their
/// callers. `party` is set for an in-process connection, which has no TCP options, PROXY protocol header or TLS
/// handshake.
/// Serves a connection until it ends. A local one has a `party`, and `unread` has what an earlier server read from it.
pub(crate) async fn run<S: Service>(
    party: Option<Party>,
    unread: Vec<u8>,
    stream: Stream,
    shard: u16,
    conns: Rc<Conns>,
    service: Rc<S>,
    limits: Limits,
) {
    conns.shard.set(shard);
    let opened = match party {
        None => open(stream, &conns, &limits, None),
        Some(Party::Client(peer)) => Ok(register(stream, (peer, IN_PROCESS_ADDR), &conns, &limits, None)),
        Some(Party::Server) => Ok(register(stream, (IN_PROCESS_ADDR, IN_PROCESS_ADDR), &conns, &limits, None)),
    };
    match opened {
        Ok(conn) if party.is_some() => {
            conn.is_servers_own.set(party == Some(Party::Server));
            drive(conn, conns, service, Start::With(unread)).await
        }
        Ok(conn) => {
            if let Err(error) = conn.with_socket(|socket| socket.set_tcp_notsent_lowat(SOCKET_BYTES as u32)) {
                debug!(%error, "cannot limit the socket's unsent bytes");
            }
            let start = conns.transport().map_or(Start::With(Vec::new()), Start::Greeting);
            drive(conn, conns, service, start).await
        }
        Err(error) => debug!(%error, "connection closed before it could be served"),
    }
}

/// Wraps a connected socket in a `Conn`, and registers it in `conns`.
pub(crate) fn open(
    stream: Stream,
    conns: &Rc<Conns>,
    limits: &Limits,
    signer: Option<Arc<Transport>>,
) -> io::Result<Rc<Conn>> {
    stream.socket().set_tcp_nodelay(true)?;
    let ends = (canonical(stream.peer_addr()?), canonical(stream.local_addr()?));
    Ok(register(stream, ends, conns, limits, signer))
}

fn register(
    stream: Stream,
    ends: (SocketAddr, SocketAddr),
    conns: &Rc<Conns>,
    limits: &Limits,
    signer: Option<Arc<Transport>>,
) -> Rc<Conn> {
    static SERIAL: AtomicU64 = AtomicU64::new(1);
    let id = ConnId { shard: conns.shard.get(), serial: SERIAL.fetch_add(1, Ordering::Relaxed) };
    let conn = new_conn(id, Some(stream), ends, conns, limits, signer);
    conns.insert(conn.clone());
    conn
}

/// Without a stream, the connection is closed from the start.
fn new_conn(
    id: ConnId,
    stream: Option<Stream>,
    (peer, local): (SocketAddr, SocketAddr),
    conns: &Conns,
    limits: &Limits,
    signer: Option<Arc<Transport>>,
) -> Rc<Conn> {
    Rc::new(Conn {
        id,
        peer: Cell::new(peer),
        local,
        is_servers_own: Cell::new(false),
        is_of_replica: Cell::new(false),
        is_greeted: Cell::new(false),
        unanswered: Cell::new(0),
        is_leaving: Cell::new(false),
        resets_on_crash: Cell::new(false),
        has_lost_peer: Cell::new(false),
        limits: limits.clone(),
        shared: conns.shared().clone(),
        calls: Waiters::default(),
        phase: Cell::new(if stream.is_some() { Phase::Open } else { Phase::Shut }),
        socket: RefCell::new(stream),
        tls: RefCell::default(),
        signer,
        out: RefCell::default(),
        out_bytes: Cell::new(0),
        sending_bytes: Cell::new(0),
        backlog: Backlog::default(),
        input: ConnectionUsage::default(),
        held_bytes: Cell::new(0),
        congested: Cell::new(false),
        refused_bytes: Cell::new(0),
        paused: Cell::new(false),
        reader: Event::default(),
        writer: Event::default(),
        closing: WaitQueue::default(),
        read_ended: Cell::new(false),
        write_ended: Cell::new(false),
        active: Cell::new(false),
        quiet_since: Cell::new(Instant::now()),
        frame_since: Cell::new(None),
    })
}

/// The input that a new connection expects first.
pub(crate) enum Start {
    /// A newly accepted socket, which may start with a PROXY protocol header or a TLS handshake.
    Greeting(Arc<Transport>),
    /// Remoting frames, starting with these bytes that have already been read.
    With(Vec<u8>),
}

/// Runs a connection's read and write tasks until it closes, and then releases its resources.
pub(crate) async fn drive<S: Service>(conn: Rc<Conn>, conns: Rc<Conns>, service: Rc<S>, start: Start) {
    service.on_open(&conn);
    let writing = conn.clone();
    spawn_local(async move {
        writer::run(writing.clone()).await;
        writing.write_ended.set(true);
        writing.closing.wake_all();
    })
    .detach();
    let first = match start {
        Start::Greeting(transport) => Box::pin(incoming::greet(&conn, &transport)).await,
        Start::With(first) => Ok(first),
    };
    conn.is_greeted.set(true);
    let end = match first {
        Ok(first) => Reader::new(&conn, &*service, first).run().await,
        Err(end) => end,
    };
    conn.input.set(&conn.shared.requests, 0);
    conn.input.resume();
    match end {
        End::Eof => conn.close("the peer closed"),
        End::Closing => reader::discard(&conn).await,
        End::Broken(reason) => {
            conn.shared.log_peer_fault(conn.peer(), &format!("sent {reason}"));
            conn.abort();
        }
        End::Failed(error) => {
            debug!(peer = %conn.peer(), %error, "read failed; closing the connection");
            conn.abort();
        }
    }
    conn.calls.fail_all();
    conn.read_ended.set(true);
    conn.closing.wake_all();
    // The connection is no longer open, so the write task ends, after a flush of limited time unless it was aborted.
    conn.wait_until(|conn| conn.write_ended.get()).await;
    conn.abort();
    *conn.socket.borrow_mut() = None;
    conn.out.take();
    conn.out_bytes.set(0);
    conn.set_sending(0);
    conns.remove(&conn);
    service.on_close(&conn);
}
