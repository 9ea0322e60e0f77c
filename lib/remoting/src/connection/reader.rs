//! The read task of a connection. After each read it dispatches all complete frames and keeps the start of the next
//! one.
//!
//! Data is read into `scratch`, a buffer that all connections of the shard share, and frames are dispatched from there.
//! So a trailing frame is copied only if its rest has not arrived. A large frame is read into a buffer of its own,
//! which grows as the bytes arrive. Once half of the memory for such frames is used, a frame that has to grow waits
//! until memory for all its remaining bytes can be reserved, so that half-read frames never block each other.
//!
//! Buffered input is charged to the shard's `requests` budget, through `conn.input()`. That also has a *stall timer*:
//! while memory is short, a connection whose peer leaves a frame incomplete is closed (`pressure.rs`). The peer is not
//! to blame while this task chooses to wait, so `resume` stops the timer before each pause, and
//! [`Reader::charge_input`] starts it again.
use super::Conn;
use crate::Service;
use futures_lite::future::or;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use uringmq_base::memory::quarters;
use uringmq_net::client::{Decoded, Framing, InvalidFrame};
use uringmq_proto::frame::FrameError;
use uringmq_runtime::{Timer, yield_to_io};

/// The number of bytes that a connection may always read and buffer, even when memory is short.
const FREE_BYTES: usize = 8 * 1024;
/// The growth factor of a large frame's buffer, relative to the bytes received so far.
const GROWTH: usize = 4;
/// The minimum input that counts as progress, so that a peer cannot hold memory by trickling bytes.
const PROGRESS_BYTES: usize = 16 * 1024;
/// The longest that requests in flight can pause reading, if the service is able to reject further requests instead.
const HELD_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Why reading ended.
pub(crate) enum End {
    /// The peer closed its side.
    Eof,
    /// The connection is being closed locally.
    Closing,
    /// The peer violated the protocol. The string describes what it sent.
    Broken(String),
    Failed(io::Error),
}

pub(crate) struct Reader<'a, S> {
    conn: &'a Rc<Conn>,
    service: &'a S,
    /// Buffered input: an incomplete frame, or frames that a pause left undispatched.
    rest: Vec<u8>,
    /// `rest` may hold complete frames, which must be dispatched before the next read.
    held_back: bool,
    /// The total length of the incomplete frame in `rest`, or 0 if it is not known yet.
    frame_bytes: usize,
    /// True until the first complete frame has been read. Only that one is checked for being another protocol's.
    is_first_frame: bool,
}

impl<'a, S: Service> Reader<'a, S> {
    /// `rest` holds any bytes that have already been read from the connection.
    pub(crate) fn new(conn: &'a Rc<Conn>, service: &'a S, rest: Vec<u8>) -> Self {
        Reader { conn, service, held_back: !rest.is_empty(), rest, frame_bytes: 0, is_first_frame: true }
    }

    /// Reads until the connection ends.
    pub(crate) async fn run(mut self) -> End {
        loop {
            if let Err(end) = self.read_once().await {
                if self.held_back && self.conn.has_lost_peer.get() {
                    self.dispatch_held_oneways();
                }
                return end;
            }
        }
    }

    /// Dispatches the one-way requests that a pause held back until the peer had gone. Their sender counts them as
    /// delivered, whereas it sees its other requests fail.
    fn dispatch_held_oneways(&self) {
        let mut rest = self.rest.as_slice();
        loop {
            let framing = Framing { bytes_max: self.service.frame_bytes_max(), detects_protocols: false };
            let decoded = framing.decode(rest, |command, frame| {
                if command.is_oneway() && !command.is_response() {
                    self.service.on_request(self.conn, command, frame);
                }
            });
            let Ok(Decoded::Complete { bytes, .. }) = decoded else { break };
            rest = &rest[bytes..];
        }
        self.service.on_turn(self.conn);
    }

    /// Waits out any pause, and then dispatches the frames that were held back, or else reads and dispatches.
    async fn read_once(&mut self) -> Result<(), End> {
        if let Some(pause) = self.conn.take_refusal_pause() {
            self.conn.input().resume();
            Timer::new(pause).await;
            self.charge_input(self.rest.capacity());
        }
        while self.conn.is_open() && self.conn.must_pause() {
            self.conn.input().resume();
            // After a long pause, the connection is marked as *congested*: requests in flight then no longer pause it,
            // and the service rejects those that would hold more memory.
            let too_long = async {
                if self.service.refuses_when_congested() {
                    Timer::new(HELD_PAUSE_MAX).await;
                } else {
                    std::future::pending::<()>().await;
                }
                self.conn.set_congested();
            };
            or(self.conn.reader_wakeup().wait(), too_long).await;
            self.charge_input(self.rest.capacity());
        }
        if !self.conn.is_open() {
            return Err(End::Closing);
        }
        if self.held_back {
            let rest = std::mem::take(&mut self.rest);
            return self.dispatch_and_keep(&rest);
        }
        // `read_small` copies the incomplete frame again for each read, which is cheap only for a small one.
        let small_bytes = (self.conn.limits().read_bytes / 4).min(self.read_bytes_allowed());
        if self.frame_bytes > small_bytes { self.read_large().await } else { self.read_small().await }
    }

    /// The size of the next read into `scratch`. It is small while memory is short, because a pause can leave all that
    /// was read in `rest`.
    fn read_bytes_allowed(&self) -> usize {
        let most = self.conn.limits().read_bytes;
        if self.conn.shared().requests.account.is_below(quarters::THREE_QUARTERS) { most } else { most.min(FREE_BYTES) }
    }

    /// Reads once into `scratch`, behind space for the bytes in `rest`, and dispatches. Other connections use `scratch`
    /// while this task waits, so it is taken anew in each poll, and `rest` is copied in only after the read.
    async fn read_small(&mut self) -> Result<(), End> {
        let kept = self.rest.len();
        let mut read_bytes = 0;
        let shared = self.conn.shared().clone();
        let (mut scratch, read) = poll_fn(|cx| {
            read_bytes = self.read_bytes_allowed();
            let mut scratch = shared.take_scratch(kept + read_bytes);
            match self.conn.poll_read(cx, &mut scratch[kept..kept + read_bytes]) {
                Poll::Ready(read) => Poll::Ready((scratch, read)),
                Poll::Pending => {
                    shared.put_scratch(scratch);
                    Poll::Pending
                }
            }
        })
        .await;
        let total_read = match received(read) {
            Ok(_) if !self.conn.is_open() => Err(End::Closing),
            Ok(got) => {
                scratch[..kept].copy_from_slice(&self.rest);
                // This never waits. `poll_fn` only supplies the context.
                poll_fn(|cx| Poll::Ready(self.dispatch_read(cx, &mut scratch, kept + got))).await.map(|more| got + more)
            }
            Err(end) => Err(end),
        };
        shared.put_scratch(scratch);
        let was_read_full = total_read? >= read_bytes;
        if was_read_full {
            if read_bytes < self.conn.limits().read_bytes {
                shared.requests.account.pool().record_shortage();
            }
            // The socket may always have more data, so yield to avoid starving other connections.
            yield_to_io().await;
        }
        Ok(())
    }

    /// Dispatches the first `filled` bytes of the shard's buffer. If a full read has cut a frame, the socket probably
    /// has its rest, so that is read into the same buffer. Returns the number of bytes that this adds.
    fn dispatch_read(&mut self, cx: &mut Context<'_>, scratch: &mut Vec<u8>, filled: usize) -> Result<usize, End> {
        let frame_start = self.dispatch_frames(&scratch[..filled])?;
        let full_read_bytes = self.conn.limits().read_bytes;
        if filled >= full_read_bytes && (FREE_BYTES..=full_read_bytes).contains(&self.frame_bytes) {
            let frame_end = frame_start + self.frame_bytes;
            scratch.resize(scratch.len().max(frame_end), 0);
            if let Poll::Ready(read) = self.conn.poll_read(cx, &mut scratch[filled..frame_end]) {
                let more = received(read)?;
                return self.dispatch_and_keep(&scratch[frame_start..filled + more]).map(|()| more);
            }
        }
        self.keep(&scratch[frame_start..filled]);
        Ok(0)
    }

    /// Reads the rest of the frame that begins in `rest`, and nothing beyond it, and dispatches it. The buffer grows
    /// only with the bytes received, so a peer cannot take memory by merely announcing a large frame.
    async fn read_large(&mut self) -> Result<(), End> {
        let mut frame = std::mem::take(&mut self.rest);
        let mut got = frame.len();
        let mut got_at_last_progress = frame.len();
        let mut reservation = None;
        self.conn.set_frame_since(Some(Instant::now()));
        while got < self.frame_bytes {
            if got == frame.len() {
                let account = &self.conn.shared().requests.account;
                let mut buffer_bytes = (got * GROWTH).max(FREE_BYTES).min(self.frame_bytes);
                if buffer_bytes > FREE_BYTES && account.used() + buffer_bytes - got > account.limit() / 2 {
                    reservation = Some(self.await_memory().await?);
                    buffer_bytes = self.frame_bytes;
                }
                frame.reserve_exact(buffer_bytes - got);
                frame.resize(buffer_bytes, 0);
                self.charge_input(buffer_bytes);
            }
            got += received(poll_fn(|cx| self.conn.poll_read(cx, &mut frame[got..])).await)?;
            if !self.conn.is_open() {
                return Err(End::Closing);
            }
            if got - got_at_last_progress >= PROGRESS_BYTES {
                got_at_last_progress = got;
                self.charge_input(frame.len());
            }
        }
        self.conn.set_frame_since(None);
        let dispatched = self.dispatch_and_keep(&frame);
        drop((frame, reservation));
        yield_to_io().await;
        dispatched
    }

    /// Waits until memory for the entire rest of a frame can be reserved. One frame per shard is always admitted, which
    /// guarantees progress.
    async fn await_memory(&self) -> Result<ReservedFrame<'a>, End> {
        let conn: &'a Conn = self.conn;
        let shared = conn.shared();
        let place = conn.shared().requests.queue.waiter();
        conn.input().resume();
        poll_fn(|cx| {
            if !conn.is_open() {
                return Poll::Ready(Err(End::Closing));
            }
            if shared.requests.account.is_below(quarters::FULL) || shared.whole_frames.get() == 0 {
                shared.whole_frames.set(shared.whole_frames.get() + 1);
                return Poll::Ready(Ok(ReservedFrame(conn)));
            }
            shared.requests.account.pool().record_shortage();
            shared.watch();
            place.park(cx);
            // Closing the connection sets this event. Consume earlier notifications, so that this task's waker gets
            // registered.
            while conn.reader_wakeup().poll_wait(cx).is_ready() {}
            Poll::Pending
        })
        .await
    }

    fn dispatch_and_keep(&mut self, buf: &[u8]) -> Result<(), End> {
        let consumed = self.dispatch_frames(buf)?;
        self.keep(&buf[consumed..]);
        Ok(())
    }

    /// Dispatches the complete frames in `buf` until reading must pause, and returns their length. Sets `frame_bytes`
    /// and `held_back` for what remains, which the caller must pass to `keep`.
    fn dispatch_frames(&mut self, buf: &[u8]) -> Result<usize, End> {
        let (mut consumed, mut has_dispatched) = (0, false);
        self.frame_bytes = 0;
        self.held_back = false;
        let bytes_max = self.service.frame_bytes_max();
        let outcome = loop {
            if has_dispatched && (!self.conn.is_open() || self.conn.must_pause()) {
                self.held_back = consumed < buf.len();
                break Ok(());
            }
            let framing = Framing { bytes_max, detects_protocols: self.is_first_frame };
            let decoded = framing.decode(&buf[consumed..], |command, frame| {
                if !command.is_response() {
                    self.conn.unanswered.update(|count| count + usize::from(!command.is_oneway()));
                    self.service.on_request(self.conn, command, frame);
                } else if !self.conn.calls().answer(command) {
                    self.service.on_answer(self.conn, command);
                }
            });
            match decoded {
                Err(InvalidFrame::Prefix(FrameError::TooLong { bytes })) => {
                    break Err(End::Broken(format!("frame of {bytes} bytes, limit {bytes_max}")));
                }
                Err(error) => break Err(End::Broken(error.to_string())),
                Ok(Decoded::Partial { need }) => {
                    self.frame_bytes = need;
                    break Ok(());
                }
                Ok(Decoded::Complete { bytes, .. }) => {
                    self.is_first_frame = false;
                    has_dispatched = true;
                    consumed += bytes;
                }
            }
        };
        if has_dispatched {
            self.service.on_turn(self.conn);
        }
        outcome.map(|()| consumed)
    }

    /// Replaces the buffered input. Without any, the buffer is freed, so that an idle connection owns none.
    fn keep(&mut self, rest: &[u8]) {
        if rest.is_empty() {
            if self.rest.capacity() > 0 {
                self.rest = Vec::new();
            }
        } else {
            self.rest.clear();
            self.rest.reserve_exact(rest.len());
            self.rest.extend_from_slice(rest);
        }
        self.charge_input(self.rest.capacity());
    }

    /// Sets the memory charged for this connection's buffered input, and restarts its stall timer. Zero bytes stop the
    /// timer.
    fn charge_input(&self, bytes: usize) {
        let input = self.conn.input();
        let shared = self.conn.shared();
        input.set(&shared.requests, bytes);
        if bytes > 0 { input.stall(&shared.requests, shared.watch()) } else { input.resume() }
    }
}

/// A guard that keeps a fully reserved frame counted in `Shared::whole_frames` until it is dropped.
struct ReservedFrame<'a>(&'a Conn);

impl Drop for ReservedFrame<'_> {
    fn drop(&mut self) {
        let count = &self.0.shared().whole_frames;
        count.set(count.get() - 1);
    }
}

/// Returns the size of a read, which is never 0, or why reading has ended.
pub(crate) fn received(read: io::Result<usize>) -> Result<usize, End> {
    match read {
        Ok(0) => Err(End::Eof),
        Ok(got) => Ok(got),
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Err(End::Eof),
        Err(error) => Err(End::Failed(error)),
    }
}

/// Discards input until the peer closes its side or the socket is shut down. Closing a socket with unread input would
/// make the kernel drop output that the peer has not received yet.
pub(crate) async fn discard(conn: &Conn) {
    loop {
        let read = poll_fn(|cx| {
            let mut scratch = conn.shared().take_scratch(conn.limits().read_bytes);
            let read = conn.poll_read(cx, &mut scratch);
            conn.shared().put_scratch(scratch);
            read
        });
        match read.await {
            Ok(got) if got > 0 => yield_to_io().await,
            _ => return,
        }
    }
}
