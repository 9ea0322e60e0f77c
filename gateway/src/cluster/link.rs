//! A remoting connection to a broker or NameServer. Requests can be queued immediately, while it connects in the
//! background.
//!
//! Callers append their frames to `State::out`. One task, started by `links.rs`, calls [`Link::run`], which writes,
//! reads and times requests out. A closed link is never reopened; `links.rs` creates another.
use crate::api::Code;
use crate::base::budget::{Budgets, Charge};
use crate::base::fault::{Fault, Outcome};
use crate::base::lock;
use bytes::{BufMut, Bytes, BytesMut};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};
use uringmq_net::client::{self, Calls, Decoded, Framing};
use uringmq_net::tokio::Stream;
use uringmq_proto::codes::{self, response};
use uringmq_proto::command::{self, Command, Response, Value};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_security::signature::Credentials;

/// How long pops are awaited after `END_POPS`. A broker without that request does not end a pop early.
pub(crate) const END_POPS_MAX: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 8192;
const RESERVE_BYTES_MAX: usize = 128 * 1024;
const BUDGET_POLL: Duration = Duration::from_millis(5);
/// A connection is closed if the server sends nothing for this long after a request timed out, since the server may
/// have vanished without closing it. The next request resolves the host name again.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const FRAMING: Framing = Framing { bytes_max: LARGE_FRAME_BYTES_MAX, detects_protocols: false };

/// A callback for requests that a broker sends to the client, such as transaction checks.
pub(crate) type Listener = Arc<dyn Fn(&Arc<Link>, Frame) + Send + Sync>;

pub(crate) struct Request<'a> {
    pub code: i32,
    pub ext: &'a [(&'a str, Value<'a>)],
    pub body: &'a [u8],
    pub timeout: Duration,
    /// The gRPC client's language code, for requests from which the broker records it.
    pub language: Option<u8>,
}

impl<'a> Request<'a> {
    pub(crate) fn new(code: i32, ext: &'a [(&'a str, Value<'a>)], timeout: Duration) -> Self {
        Request { code, ext, body: &[], timeout, language: None }
    }
}

/// A remoting response or request received from a server.
pub(crate) struct Frame {
    pub head: Head,
    pub body: Bytes,
    _charge: Charge,
}

/// A decoded remoting header. All its extension fields share two allocations.
pub(crate) struct Head {
    pub code: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: Option<String>,
    /// The concatenated field names and values. `ends` holds the end positions of each name and value.
    text: String,
    ends: Vec<[usize; 2]>,
}

impl Head {
    fn of(command: &Command<'_>, bytes: usize) -> Self {
        let mut text = String::with_capacity(bytes);
        let mut push = |part: &str| {
            text.push_str(part);
            text.len()
        };
        let ends = command.ext.0.iter().map(|(name, value)| [push(name), push(value)]).collect();
        let remark = command.remark.as_deref().map(str::to_owned);
        Head { code: command.code, opaque: command.opaque, flag: command.flag, remark, text, ends }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let mut start = 0;
        self.ends.iter().find_map(|&[middle, end]| {
            let key = &self.text[start..middle];
            start = end;
            (key == name).then(|| &self.text[middle..end])
        })
    }
}

impl Frame {
    /// Converts any response other than `SUCCESS` to an error.
    pub(crate) fn ok(self) -> Outcome<Self> {
        match self.head.code {
            response::SUCCESS => Ok(self),
            code => Err(Fault::of_response(code, self.head.remark.as_deref())),
        }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, field: &str) -> Outcome<T> {
        let number = self.head.get(field).and_then(|text| text.parse().ok());
        number.ok_or_else(|| Fault::internal(format!("the broker's response has no number in {field}")))
    }
}

pub(crate) struct Link {
    pub address: Box<str>,
    budgets: Arc<Budgets>,
    state: Mutex<State>,
    /// Notified when `State::out` ceases to be empty. Each `Notify` here has one waiter, and keeps a notification that
    /// comes before the wait.
    has_output: Notify,
    /// Notified when `State::first_deadline` becomes earlier.
    has_deadline: Notify,
    closed: Notify,
    is_closing: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    out: Vec<u8>,
    out_charge: Option<Charge>,
    /// The size of the last write, used to preallocate the next output buffer. An idle link keeps no buffer.
    last_write_bytes: usize,
    /// The pending calls, each with its deadline.
    calls: Calls<(oneshot::Sender<Frame>, Instant)>,
    /// A lower bound on the deadlines of all pending requests.
    first_deadline: Option<Instant>,
    /// When the first request timed out since the server last sent anything.
    overdue_since: Option<Instant>,
    has_popped: bool,
    /// Why the link was closed, or `None` while it is open.
    end: Option<Fault>,
}

impl Link {
    pub(crate) fn new(address: &str, budgets: Arc<Budgets>) -> Arc<Self> {
        let (has_output, has_deadline, closed, is_closing) = Default::default();
        Arc::new(Link {
            address: address.into(),
            budgets,
            state: Mutex::default(),
            has_output,
            has_deadline,
            closed,
            is_closing,
        })
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.state).end.is_none()
    }

    /// Call before the link is closed for its broker's silence. A broker that only changes its role may be passing a pop
    /// on just now, and a response that is cut off hides its messages.
    pub(super) async fn let_pops_end(&self) {
        if lock(&self.state).has_popped {
            self.is_closing.send_replace(true);
            sleep(END_POPS_MAX).await;
        }
    }

    /// Returns when the link's pops must be ended, because it closes after [`END_POPS_MAX`].
    pub(crate) async fn closing(&self) {
        let _ = self.is_closing.subscribe().wait_for(|is_closing| *is_closing).await; // The link has the sender.
    }

    /// Closes the link and fails all pending requests.
    pub(crate) fn close(&self, why: Fault) {
        let mut state = lock(&self.state);
        let end = Some(state.end.take().unwrap_or(why));
        *state = State { end, ..State::default() };
        self.closed.notify_one();
    }

    /// Queues the request immediately, so the returned future need not borrow it. The future yields the response.
    pub(crate) fn ask(
        self: Arc<Self>,
        request: Request<'_>,
        signer: Option<&Credentials>,
    ) -> impl Future<Output = Outcome<Frame>> + use<> {
        let started = self.start(&request, signer);
        let timeout = request.timeout;
        async move {
            // The sender is dropped without a response when the link closes, or when `expire` times the request out.
            started?.await.map_err(|_| match lock(&self.state).end.clone() {
                Some(end) => Fault { is_cut_off: true, ..end },
                None => {
                    let why = format!("no response from {} in {} ms", self.address, timeout.as_millis());
                    Fault::new(Code::ProxyTimeout, why)
                }
            })
        }
    }

    fn start(&self, request: &Request<'_>, signer: Option<&Credentials>) -> Outcome<oneshot::Receiver<Frame>> {
        let ((sender, receiver), mut state) = (oneshot::channel(), lock(&self.state));
        if let Some(end) = &state.end {
            return Err(Fault { is_unsent: true, ..end.clone() });
        }
        state.has_popped |= matches!(request.code, codes::request::POP_MESSAGE | codes::request::POP_LITE_MESSAGE);
        let deadline = Instant::now() + request.timeout;
        let opaque = state.calls.start((sender, deadline));
        if state.first_deadline.is_none_or(|first| deadline < first) {
            state.first_deadline = Some(deadline);
            self.has_deadline.notify_one();
        }
        let signed = client::Request { code: request.code, ext: request.ext, body: request.body, signer };
        self.queue(&mut state, &|out| match request.language {
            None => signed.write(out, opaque),
            Some(language) => {
                let mut frame = Vec::new();
                signed.write(&mut frame, opaque);
                command::set_language(&mut frame, language);
                out.append(&mut frame);
            }
        });
        Ok(receiver)
    }

    pub(crate) fn respond(&self, opaque: i32, response: &Response) {
        let mut state = lock(&self.state);
        if state.end.is_none() {
            self.queue(&mut state, &|out| command::write_response(out, opaque, response));
        }
    }

    fn queue(&self, state: &mut State, write: &dyn Fn(&mut Vec<u8>)) {
        let before = state.out.len();
        if before == 0 {
            state.out.reserve(state.last_write_bytes.next_power_of_two().min(RESERVE_BYTES_MAX));
        }
        write(&mut state.out);
        state.out_charge.get_or_insert_with(|| self.budgets.requests.charge(0)).add(state.out.len() - before);
        if before == 0 {
            self.has_output.notify_one();
        }
    }

    /// Serves the socket until either end closes, or a remote server has fallen silent.
    pub(crate) async fn run(self: &Arc<Self>, socket: Stream, listener: Option<Listener>, is_remote: bool) {
        let (mut reading, mut writing) = tokio::io::split(socket);
        let Err(error) = tokio::select! {
            ended = self.read(&mut reading, listener) => ended,
            ended = self.write(&mut writing) => ended,
            ended = self.expire(is_remote) => ended,
            () = self.closed.notified() => return,
        };
        self.close(Fault::internal(format!("lost the connection to {}: {error}", self.address)));
    }

    /// Times out pending requests. All requests share one timer, because a timer per request would cost more than the
    /// request itself. It ends only with an error, once a remote server has been silent for `SILENCE_MAX`.
    async fn expire(&self, is_remote: bool) -> io::Result<std::convert::Infallible> {
        loop {
            let overdue_since = if is_remote { lock(&self.state).overdue_since } else { None };
            let give_up_at = overdue_since.map(|since| since + SILENCE_MAX);
            if give_up_at.is_some_and(|time| time <= Instant::now()) {
                return Err(io::Error::other("the server has stopped responding"));
            }
            let next_check = lock(&self.state).first_deadline.into_iter().chain(give_up_at).min();
            let Some(next_check) = next_check else {
                self.has_deadline.notified().await;
                continue;
            };
            if timeout_at(next_check, self.has_deadline.notified()).await.is_err() {
                let mut state = lock(&self.state);
                let now = Instant::now();
                if state.calls.waiters().any(|(_, deadline)| *deadline <= now) {
                    state.overdue_since.get_or_insert(now);
                }
                state.calls.retain(|(_, deadline)| *deadline > now);
                state.first_deadline = state.calls.waiters().map(|(_, deadline)| *deadline).min();
            }
        }
    }

    async fn write(&self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<std::convert::Infallible> {
        loop {
            self.has_output.notified().await;
            // Yield so that other calls from the same socket read can queue their requests, and one write sends them
            // all.
            tokio::task::yield_now().await;
            let (out, _charge) = {
                let mut state = lock(&self.state);
                state.last_write_bytes = state.out.len();
                (std::mem::take(&mut state.out), state.out_charge.take())
            };
            socket.write_all(&out).await?;
            socket.flush().await?;
        }
    }

    async fn read(
        self: &Arc<Self>,
        socket: &mut (impl AsyncRead + Unpin),
        listener: Option<Listener>,
    ) -> io::Result<std::convert::Infallible> {
        let mut buffer = BytesMut::new();
        // The charge for a large frame, which is taken before its rest is read.
        let mut reserved = None;
        loop {
            let decoded = FRAMING.decode(&buffer, |command, frame| {
                let body_start = frame.len() - command.body.len();
                (Head::of(command, body_start), body_start, command.is_response())
            });
            let need = match decoded.map_err(io::Error::other)? {
                Decoded::Partial { need } => need,
                Decoded::Complete { value: (head, body_start, is_response), bytes } => {
                    let body = buffer.split_to(bytes).freeze().slice(body_start..);
                    if bytes > READ_BYTES {
                        // Reallocate, so that an idle link does not keep the memory of its largest frame.
                        buffer = BytesMut::from(&buffer[..]);
                    }
                    let _charge = reserved.take().unwrap_or_else(|| self.budgets.responses.charge(bytes));
                    self.dispatch(Frame { head, body, _charge }, is_response, &listener);
                    continue;
                }
            };
            if need > READ_BYTES && reserved.is_none() {
                // Stop reading until the budget has space. Meanwhile the broker buffers the rest of the frame, within
                // its own limits.
                while self.budgets.responses.check(0).is_err() {
                    // The server is not silent while it is this side that does not read.
                    lock(&self.state).overdue_since = None;
                    sleep(BUDGET_POLL).await;
                }
                reserved = Some(self.budgets.responses.charge(need));
            }
            let read_bytes = if need > READ_BYTES { need - buffer.len() } else { READ_BYTES };
            buffer.reserve(read_bytes);
            if socket.read_buf(&mut (&mut buffer).limit(read_bytes)).await? == 0 {
                return Err(io::Error::other("the server closed it"));
            }
            lock(&self.state).overdue_since = None;
        }
    }

    fn dispatch(self: &Arc<Self>, frame: Frame, is_response: bool, listener: &Option<Listener>) {
        if is_response {
            let waiting = lock(&self.state).calls.finish(frame.head.opaque);
            if let Some((sender, _)) = waiting {
                let _ = sender.send(frame); // The caller may have stopped waiting.
            }
        } else if let Some(listener) = listener {
            listener(self, frame);
        }
    }
}
