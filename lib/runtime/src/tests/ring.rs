//! What only an executor with its own ring can get wrong. The crate's other tests run on one too.
use crate::net::{Listener, Stream};
use crate::ring::state::{COMPLETIONS, create_uring};
use crate::ring::{is_present, on_glommio, perform};
use crate::{Backend, Executor, check_io_uring, sleep, spawn_local, timeout, yield_to_io};
use futures_lite::future::{pending, poll_once, yield_now};
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use io_uring::{opcode, types};
use std::cell::Cell;
use std::future::poll_fn;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Runs `test` three times: sleeping in the ring, sleeping in glommio, and spinning.
fn on_ring<F: Future<Output = ()> + 'static>(test: fn() -> F) {
    if check_io_uring().is_err() || create_uring().is_err() {
        let line = "\nskip  part of uringmq-runtime: a shard's own ring is unavailable [machine]\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    for (is_glommio_busy, spin_us) in [(false, 0), (true, 0), (false, 50)] {
        let work = move || async move {
            assert!(is_present());
            let _busy = is_glommio_busy.then(|| spawn_local(on_glommio(pending::<()>())));
            timeout(Duration::from_secs(120), test()).await.expect("the test hangs");
        };
        let executor = Executor::new(Backend::IoUring, "test").rings(64, 64 << 10).own_ring();
        executor.spin_before_park(Duration::from_micros(spin_us)).run(work).unwrap();
    }
}

/// Returns a blocking socket, and its peer with a poll in the kernel.
async fn polled_pair() -> (UnixStream, Stream) {
    let (near, far) = UnixStream::pair().unwrap();
    let mut far = Stream::adopt(far.into()).unwrap();
    assert!(poll_once(far.read(&mut [0])).await.is_none());
    yield_to_io().await;
    (near, far)
}

/// In glommio, each lost wake-up would cost a second.
#[test]
fn other_threads_and_sockets_end_a_sleep() {
    on_ring(|| async {
        let (mut near, mut far) = polled_pair().await;
        let echo = std::thread::spawn(move || std::io::copy(&mut near.try_clone().unwrap(), &mut near).unwrap());
        for n in 0..1000 {
            assert_eq!(crate::blocking::in_order(move || n).await, n);
            far.write_all(b"x").await.unwrap();
            far.read_exact(&mut [0]).await.unwrap();
        }
        drop(far);
        assert_eq!(echo.join().unwrap(), 1000, "dropping a polled socket closes it at once");
    });
}

#[test]
fn an_end_that_arrives_with_the_last_bytes_is_seen() {
    on_ring(|| async {
        let (mut near, mut far) = polled_pair().await;
        near.write_all(b"x").unwrap();
        near.shutdown(Shutdown::Write).unwrap();
        assert_eq!(far.read(&mut [0; 9]).await.unwrap(), 1);
        assert_eq!(far.read(&mut [0; 9]).await.unwrap(), 0);
    });
}

#[test]
fn a_writer_does_not_spin_on_a_peer_that_has_closed_its_side() {
    on_ring(|| async {
        let (near, mut far) = polled_pair().await;
        near.shutdown(Shutdown::Write).unwrap();
        let bytes = vec![0; 8 << 20];
        let mut write = pin!(far.write_all(&bytes));
        let mut polls = 0;
        let counted = poll_fn(|cx| {
            polls += 1;
            write.as_mut().poll(cx)
        });
        assert!(timeout(Duration::from_millis(50), counted).await.is_none());
        assert!(polls < 10, "{polls}");
    });
}

#[test]
fn a_socket_is_read_after_the_completion_queue_has_overflowed() {
    on_ring(|| async {
        let (mut near, mut far) = polled_pair().await;
        // SAFETY: the request points to no memory.
        let nop = |_| spawn_local(unsafe { perform(opcode::Nop::new().build(), ()) });
        let nops = Vec::from_iter((0..3 * COMPLETIONS).map(nop));
        for _ in 0..2 {
            near.write_all(b"x").unwrap();
            assert_eq!(far.read(&mut [0; 9]).await.unwrap(), 1);
        }
        for nop in nops {
            nop.await.0.unwrap();
        }
    });
}

#[test]
fn a_dropped_request_reaches_its_own_file_and_keeps_its_memory_until_it_ends() {
    on_ring(|| async {
        let (near, mut far) = UnixStream::pair().unwrap();
        let memory = Rc::new(*b"x");
        let write = opcode::Write::new(types::Fd(near.as_raw_fd()), memory.as_ptr(), 1).build();
        // SAFETY: the request reads the byte that the clone keeps alive.
        assert!(poll_once(unsafe { perform(write, memory.clone()) }).await.is_none());
        drop(near);
        assert_eq!(Rc::strong_count(&memory), 2);
        assert_eq!(far.read(&mut [0; 9]).unwrap(), 1);
        yield_to_io().await;
        assert_eq!(Rc::strong_count(&memory), 1);
    });
}

#[test]
fn a_queued_send_never_waits_for_the_peer_and_precedes_the_close() {
    on_ring(|| async {
        let (_near, far) = polled_pair().await;
        let (sent, bytes) = far.queue_send(&mut vec![7; 8 << 20]).unwrap().await;
        assert!((1..bytes.len()).contains(&sent.unwrap()));
        assert_eq!(far.queue_send(&mut vec![7]).unwrap().await.0.unwrap(), 0, "the socket is full");

        let (mut near, far) = UnixStream::pair().unwrap();
        let _queued = Stream::adopt(far.into()).unwrap().queue_send(&mut vec![7]).unwrap();
        assert_eq!(near.read(&mut [0; 9]).unwrap(), 1);
    });
}

#[test]
fn a_dropped_accept_leaves_the_connection_in_the_backlog() {
    on_ring(|| async {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let listener = Listener::adopt(socket.try_clone().unwrap()).unwrap();
        let mut accept = Box::pin(listener.accept());
        assert!(poll_once(&mut accept).await.is_none());
        let client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        sleep(Duration::from_millis(5)).await;
        drop(accept);
        let accepted = listener.accept().await.unwrap().bind_to_executor().unwrap();
        assert_eq!(accepted.peer_addr().unwrap(), client.local_addr().unwrap());
    });
}

#[test]
fn glommios_own_tasks_and_timers_still_run_beside_a_task_that_never_waits() {
    on_ring(|| async {
        let is_done = Rc::new(Cell::new(false));
        let theirs = is_done.clone();
        let _task = glommio::spawn_local(async move {
            glommio::timer::sleep(Duration::from_millis(1)).await;
            sleep(Duration::from_millis(1)).await;
            theirs.set(true);
        });
        while !is_done.get() {
            yield_now().await;
        }
    });
}
