//! Each test runs on both back ends, and on io_uring with and without a ring of its own. All must behave alike.
mod ring;

use crate::net::{Listener, Stream};
use crate::*;
use futures_lite::future::{pending, poll_once, zip};
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use std::cell::RefCell;
use std::io::{ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use uringmq_config::io_backend::IoBackend;

const LONG: Duration = Duration::from_secs(60);

fn backends() -> impl Iterator<Item = Backend> {
    let io_uring = Selection::new(IoBackend::IoUring, 1).map(|selection| selection.backend);
    if io_uring.is_err() {
        let line = "\nskip  part of uringmq-runtime: io_uring is unavailable [machine]\n";
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    io_uring.into_iter().chain([Backend::Epoll])
}

fn on_both<F: Future<Output = ()> + 'static>(test: fn() -> F) {
    let with_own_ring = backends().filter(|backend| *backend == Backend::IoUring).map(|backend| (backend, true));
    for (backend, has_own_ring) in backends().map(|backend| (backend, false)).chain(with_own_ring) {
        let work = move || async move {
            assert_eq!(Backend::current(), backend);
            timeout(LONG, test()).await.expect("the test hangs");
        };
        let executor = Executor::new(backend, "test").rings(64, 64 << 10);
        let executor = if has_own_ring { executor.own_ring() } else { executor };
        executor.run(work).unwrap_or_else(|e| panic!("{backend:?}, own ring: {has_own_ring}: {e}"));
    }
}

#[test]
fn a_spawned_task_runs_at_once_and_a_background_task_later() {
    on_both(|| async {
        let steps = Rc::new(RefCell::new(Vec::new()));
        let (first, later) = (steps.clone(), steps.clone());
        Background::create().spawn(async move { later.borrow_mut().push("background") });
        let task = spawn_local(async move {
            first.borrow_mut().push("task");
            sleep(Duration::from_millis(1)).await;
            7
        });
        steps.borrow_mut().push("spawner");
        assert_eq!((task.await, spawn_local(async { 8 }).await), (7, 8));
        yield_to_io().await;
        assert_eq!(*steps.borrow(), ["task", "spawner", "background"]);
    });
}

#[test]
fn a_dropped_task_is_cancelled_and_a_detached_one_runs_on() {
    on_both(|| async {
        let alive = Rc::new(());
        let waiting = |alive: Rc<()>| spawn_local(async move { (pending::<()>().await, alive) });
        drop(waiting(alive.clone()));
        assert!(waiting(alive.clone()).cancel().await.is_none());
        let permits = Rc::new(Semaphore::new(0));
        let theirs = permits.clone();
        let detached = spawn_local(async move { theirs.acquire(1).await.is_ok() }).detach();
        permits.signal(1);
        assert_eq!(detached.await, Some(true));
        yield_to_io().await;
        assert_eq!(Rc::strong_count(&alive), 1);
        let (done, finished) = (Rc::new(Semaphore::new(0)), Rc::new(Semaphore::new(0)));
        let (begin, end) = (done.clone(), finished.clone());
        drop(spawn_local(async move { begin.acquire(1).await.map(|()| end.signal(1)) }).detach());
        done.signal(1);
        finished.acquire(1).await.unwrap();
    });
}

#[test]
fn a_timer_is_never_early_and_a_zero_timer_is_ready_at_once() {
    on_both(|| async {
        let begun = Instant::now();
        assert_eq!(timeout(Duration::from_millis(5), pending::<()>()).await, None);
        assert!(begun.elapsed() >= Duration::from_millis(5));
        assert_eq!(poll_once(sleep(Duration::ZERO)).await, Some(()));
    });
}

async fn socket_is_read_within(steps: u32, step: impl AsyncFn()) {
    let (mut near, far) = UnixStream::pair().unwrap();
    let mut far = Stream::adopt(far.into()).unwrap();
    let mut reader = spawn_local(async move { far.read(&mut [0]).await.unwrap() });
    yield_to_io().await;
    near.write_all(b"x").unwrap();
    for _ in 0..steps {
        step().await;
    }
    assert_eq!(poll_once(&mut reader).await, Some(1));
}

#[test]
fn a_busy_task_lets_a_socket_be_read() {
    on_both(|| socket_is_read_within(3, yield_to_io));
    on_both(|| socket_is_read_within(3 * timer::STEPS_PER_YIELD, yield_if_needed));
}

#[test]
fn a_connection_carries_more_than_its_buffers_hold_and_then_eof() {
    on_both(|| async {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let listener = Listener::adopt(socket).unwrap();
        let (accepted, client) = zip(listener.accept(), Stream::connect(address, LONG)).await;
        let (mut server, mut client) = (accepted.unwrap().bind_to_executor().unwrap(), client.unwrap());
        assert_eq!((client.peer_addr().unwrap(), client.local_addr().unwrap()), (address, server.peer_addr().unwrap()));
        let (sent, mut received) = (b"0123456".repeat(2 << 20), Vec::new());
        let send = async { client.write_all(&sent).await.and(client.close().await) };
        let (written, read) = zip(send, server.read_to_end(&mut received)).await;
        assert!(written.and(read).is_ok() && sent == received);
        drop(listener);
        let refused = Stream::connect(address, LONG).await.err().expect("nothing listens");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn a_connection_accepted_from_the_backlog_is_close_on_exec() {
    on_both(|| async {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let stream = Listener::adopt(socket).unwrap().accept().await.unwrap().bind_to_executor().unwrap();
        assert_eq!(fcntl(stream.as_fd(), FcntlArg::F_GETFD), Ok(libc::FD_CLOEXEC));
    });
}

#[test]
fn blocking_calls_keep_their_order() {
    on_both(|| async {
        let order = Arc::new(Mutex::new(Vec::new()));
        let call = |n| {
            let order = order.clone();
            spawn_local(blocking::in_order(move || order.lock().unwrap().push(n)))
        };
        for task in Vec::from_iter((0..100).map(call)) {
            task.await;
        }
        assert_eq!(*order.lock().unwrap(), Vec::from_iter(0..100));
    });
}

#[test]
fn a_call_on_its_own_thread_holds_up_no_other_call() {
    on_both(|| async {
        let (release, released) = mpsc::channel();
        let slow = spawn_local(blocking::on_own_thread(move || released.recv()));
        let value = blocking::on_own_thread(|| 7).await.unwrap();
        blocking::in_order(move || release.send(value)).await.unwrap();
        assert_eq!(slow.await.unwrap(), Ok(7));
    });
}

#[test]
fn a_log_write_does_not_wait_for_stalled_reads() {
    let test = || async {
        let (release, released) = mpsc::channel::<()>();
        let released = Arc::new(Mutex::new(released));
        let stalled = Vec::from_iter((0..2 * blocking::THREADS_MAX).map(|_| {
            let released = released.clone();
            spawn_local(blocking::on_pool(blocking::Priority::Normal, move || _ = released.lock().unwrap().recv()))
        }));
        sleep(Duration::from_millis(1)).await;
        let written = timeout(LONG, blocking::on_pool(blocking::Priority::Log, || 7)).await;
        drop((release, stalled));
        written
    };
    assert_eq!(Executor::new(Backend::Epoll, "test").run(test).unwrap(), Some(7));
}

#[test]
fn pool_threads_do_not_inherit_the_pinning() {
    let cpus = || {
        let set = sched_getaffinity(Pid::from_raw(0)).unwrap();
        Vec::from_iter((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap()))
    };
    let all = cpus();
    let work =
        move || async move { [cpus(), blocking::in_order(cpus).await, blocking::on_own_thread(cpus).await.unwrap()] };
    for backend in backends() {
        let found = Executor::new(backend, "test").rings(64, 64 << 10).cpu(Some(all[0])).run(work).unwrap();
        assert_eq!(found, [&all[..1], &all[..], &all[..]], "{backend:?}");
    }
    assert!(Executor::new(Backend::Epoll, "test").cpu(Some(CpuSet::count())).run(work).is_err());
}

/// Makes a system call fail with `errno` on the calling thread.
fn forbid(call: libc::c_long, errno: i32) {
    const LOAD_WORD: u16 = 0x20; // BPF_LD | BPF_W | BPF_ABS
    const JUMP_EQUAL: u16 = 0x15; // BPF_JMP | BPF_JEQ | BPF_K
    const RETURN: u16 = 0x06; // BPF_RET | BPF_K
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    let mut steps = [
        step(LOAD_WORD, 0, 0, 0), // seccomp_data.nr
        step(JUMP_EQUAL, 0, 1, call as u32),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO | errno as u32),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: all arguments are integers, and the call affects only this thread.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }, 0);
    // SAFETY: `program` points to `steps`, both alive through the call, which copies them.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) }, 0);
}

/// Each seccomp filter is installed on a thread of its own, because a filter cannot be removed.
#[test]
fn under_a_seccomp_filter_auto_falls_back_and_io_uring_refuses() {
    for (call, errno) in [
        (libc::SYS_io_uring_setup, libc::EPERM),
        (libc::SYS_io_uring_setup, libc::ENOSYS),
        (libc::SYS_io_uring_register, libc::EPERM),
        (libc::SYS_io_uring_enter, libc::EPERM),
    ] {
        let selecting = std::thread::spawn(move || {
            forbid(call, errno);
            [IoBackend::Auto, IoBackend::IoUring, IoBackend::Epoll].map(|choice| Selection::new(choice, 1))
        });
        let [auto, io_uring, epoll] = selecting.join().unwrap();
        let (auto, why) = (auto.unwrap(), io_uring.unwrap_err());
        // On a machine that has no io_uring anyway, another reason may be found first.
        assert!(why == Unavailable::Filtered || check_io_uring().is_err(), "{why}");
        assert!(auto.backend == Backend::Epoll && auto.fallback_warning().unwrap().contains(&why.to_string()));
        assert_eq!(epoll.unwrap().fallback_warning(), None);
    }
}

/// Between runnable tasks, glommio polls for I/O only when the watchdog preempts it.
#[test]
fn a_task_that_keeps_waking_itself_does_not_starve_timers() {
    on_both(|| async {
        let timer = spawn_local(sleep(Duration::from_millis(1)));
        let begun = Instant::now();
        let busy = async {
            while begun.elapsed() < LONG / 2 {
                futures_lite::future::yield_now().await;
            }
            panic!("the timer never fired");
        };
        futures_lite::future::or(timer, busy).await;
    });
}
