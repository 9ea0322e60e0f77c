//! The write task of a connection. The first output of an event loop iteration wakes it, and it writes all output of
//! that iteration at once. It also closes the connection on request.
use super::shared::SPARE_BYTES_MAX;
use super::{Conn, VECTORED_BYTES_MIN};
use futures_lite::future::or;
use std::future::poll_fn;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;
use tracing::debug;
use uringmq_runtime::{Timer, timeout};

/// How long a closing connection may take to flush its output.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long to wait, after the flush, for the peer to close its side before the socket is dropped.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Writes output until the connection is closed and flushed, or a write fails.
pub(crate) async fn run(conn: Rc<Conn>) {
    let mut spare = Vec::new();
    loop {
        while conn.is_open() && !conn.has_output() {
            conn.writer_wakeup().wait().await;
        }
        let Some(mut output) = conn.take_output(std::mem::take(&mut spare)) else { break };
        let sent = or(send(&conn, &mut output), async {
            conn.closing().await;
            Timer::new(FLUSH_MAX).await;
            Err(std::io::ErrorKind::TimedOut.into())
        });
        if let Err(error) = sent.await {
            debug!(peer = %conn.peer(), %error, "write failed; closing the connection");
            // On a connection that this side is closing, the failure does not show that the peer has gone.
            conn.has_lost_peer.set(conn.is_open());
            conn.abort();
            break;
        }
        // The buffer that was sent replaces the next one that is taken. An idle connection returns it to the shard.
        spare = output;
        spare.clear();
        if !conn.has_output() || spare.capacity() > SPARE_BYTES_MAX {
            conn.shared().put_spare(std::mem::take(&mut spare));
        }
    }
    if conn.shut(Shutdown::Write) {
        timeout(LINGER_MAX, conn.read_ended()).await;
    }
    conn.abort();
}

async fn send(conn: &Conn, output: &mut Vec<u8>) -> std::io::Result<()> {
    let mut sent = send_with_others(conn, output).await?;
    while sent < output.len() {
        sent += poll_fn(|cx| conn.poll_write(cx, &output[sent..])).await?;
        conn.set_sending(output.len() - sent);
    }
    Ok(())
}

/// Lets a small output share a system call with those of other connections. Returns the number of bytes sent.
/// That is 0 for a large output, with TLS, and on an executor without its own ring. The caller sends the rest.
async fn send_with_others(conn: &Conn, output: &mut Vec<u8>) -> std::io::Result<usize> {
    if output.len() >= VECTORED_BYTES_MIN || conn.tls.borrow().is_some() {
        return Ok(0);
    }
    let queued = conn.socket.borrow().as_ref().and_then(|socket| socket.queue_send(output));
    let Some(queued) = queued else { return Ok(0) };
    let (sent, bytes) = queued.await;
    *output = bytes;
    let sent = sent?;
    if sent > 0 {
        conn.count_sent(sent);
        conn.set_sending(output.len() - sent);
    }
    Ok(sent)
}
