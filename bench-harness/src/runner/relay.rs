//! A TCP relay that holds all bytes for a fixed time, like a long cable. Unlike netem, it needs no root.
//!
//! Each direction of a connection has a thread, which keeps reading while earlier bytes wait. So the delay does not
//! limit the throughput. The thread sleeps in `ppoll`, because the timers of tokio and `poll` count whole milliseconds.
use socket2::SockRef;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 256 << 10;
/// One direction stops reading while it holds this much, as a full TCP window would stop the sender.
const HELD_BYTES_MAX: usize = 64 << 20;
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Stops accepting when it is dropped. A connection lasts until one of its ends closes it.
pub(super) struct Relay {
    listener: TcpListener,
}

impl Relay {
    pub(super) fn start(listener: TcpListener, target: SocketAddr, each_way: Duration) -> io::Result<Relay> {
        let accepting = listener.try_clone()?;
        thread::Builder::new().name("relay".to_owned()).spawn(move || {
            loop {
                match accepting.accept() {
                    // If the target does not listen yet, the caller sees its connection close, and tries again.
                    Ok((caller, _)) => _ = connect(caller, target, each_way),
                    Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                    Err(_) => return,
                }
            }
        })?;
        Ok(Relay { listener })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both); // This makes the pending `accept` fail.
    }
}

fn connect(caller: TcpStream, target: SocketAddr, each_way: Duration) -> io::Result<()> {
    let callee = TcpStream::connect_timeout(&target, CONNECT_MAX)?;
    for (source, sink) in [(caller.try_clone()?, callee.try_clone()?), (callee, caller)] {
        sink.set_nodelay(true)?;
        thread::Builder::new().name("relay".to_owned()).spawn(move || {
            remove_timer_slack();
            let how = if forward(&source, &sink, each_way).is_ok() { Shutdown::Write } else { Shutdown::Both };
            let _ = sink.shutdown(how); // The other end may have closed it already.
        })?;
    }
    Ok(())
}

/// Writes what it reads from `source` to `sink`, each piece `delay` after its arrival, until `source` ends.
fn forward(mut source: &TcpStream, mut sink: &TcpStream, delay: Duration) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    let mut held = VecDeque::<(Instant, Vec<u8>)>::new();
    let mut held_bytes = 0;
    let mut is_open = true;
    while is_open || !held.is_empty() {
        let until_due = held.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        if until_due == Some(Duration::ZERO) {
            let (_, piece) = held.pop_front().expect("a piece is due");
            held_bytes -= piece.len();
            sink.write_all(&piece)?;
        } else if !is_open || held_bytes >= HELD_BYTES_MAX {
            thread::sleep(until_due.expect("a piece is held"));
        } else if await_readable(source, until_due)? {
            match source.read(&mut buffer) {
                // After a reset too, the bytes that came before it are delivered.
                Ok(0) | Err(_) => is_open = false,
                Ok(bytes) => {
                    held.push_back((Instant::now() + delay, buffer[..bytes].to_vec()));
                    held_bytes += bytes;
                }
            }
        }
    }
    Ok(())
}

/// Returns false after `limit`, or after a signal.
fn await_readable(socket: &TcpStream, limit: Option<Duration>) -> io::Result<bool> {
    let mut wanted = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let limit = limit.map(|time| libc::timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() });
    let limit = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: `wanted` is one valid entry, and `limit` is null or points to a value that outlives the call.
    let ready = unsafe { libc::ppoll(&mut wanted, 1, limit, std::ptr::null()) };
    if ready >= 0 {
        return Ok(ready > 0);
    }
    let error = io::Error::last_os_error();
    if error.kind() == ErrorKind::Interrupted { Ok(false) } else { Err(error) }
}

/// By default the kernel may end each of this thread's sleeps 50 µs late.
fn remove_timer_slack() {
    const SLACK_NS: libc::c_ulong = 1;
    // SAFETY: this option takes no pointers.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, SLACK_NS) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALL_MAX: Duration = Duration::from_secs(60);

    /// The two ends of a connection through a relay.
    fn link(each_way: Duration) -> (TcpStream, TcpStream) {
        let [front, back] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = front.local_addr().unwrap();
        let _relay = Relay::start(front, back.local_addr().unwrap(), each_way).unwrap();
        let caller = TcpStream::connect(address).unwrap();
        let (callee, _) = back.accept().unwrap();
        for end in [&caller, &callee] {
            end.set_read_timeout(Some(STALL_MAX)).unwrap();
            end.set_write_timeout(Some(STALL_MAX)).unwrap();
        }
        (caller, callee)
    }

    #[test]
    fn each_direction_takes_at_least_the_delay() {
        let each_way = Duration::from_millis(30);
        let (caller, callee) = link(each_way);
        for (mut from, mut to) in [(&caller, &callee), (&callee, &caller)] {
            let begun = Instant::now();
            from.write_all(b"x").unwrap();
            to.read_exact(&mut [0]).unwrap();
            assert!(begun.elapsed() >= each_way, "{:?}", begun.elapsed());
        }
    }

    #[test]
    fn all_bytes_arrive_in_order_before_the_end_of_the_stream() {
        let (mut caller, mut callee) = link(Duration::from_millis(30));
        let sent = Vec::from_iter((0..3 * READ_BYTES).map(|n| (n % 251) as u8));
        caller.write_all(&sent).unwrap();
        drop(caller);
        let mut arrived = Vec::new();
        callee.read_to_end(&mut arrived).unwrap();
        assert!(arrived == sent, "{} of {} bytes arrived", arrived.len(), sent.len());
    }

    #[test]
    fn a_sender_does_not_wait_for_earlier_bytes_to_be_delivered() {
        let (mut caller, _callee) = link(10 * STALL_MAX);
        // That is far more than the sockets' buffers take.
        caller.write_all(&vec![0; HELD_BYTES_MAX / 2]).unwrap();
    }
}
