//! Yields to network and disk I/O. glommio's own yield functions only yield to tasks that are already runnable. While
//! any task is runnable, the executor neither submits I/O nor reaps completions until its preemption timer fires after
//! 100 ms.
use futures_lite::future::poll_once;
use glommio::timer::Timer;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// Yields until the executor has submitted pending I/O and woken the tasks whose I/O is complete. Call it in loops that
/// might otherwise never suspend. It returns early if another future of the same task is woken first.
pub async fn yield_to_io() {
    // glommio fires timers when it polls its rings, but a timer that is already due completes without being registered.
    // So register a long timer first, and then reset it to zero.
    let mut timer = Timer::new(Duration::from_secs(3600));
    poll_once(&mut timer).await;
    timer.reset(Duration::ZERO);
    let mut woken = false;
    poll_fn(|_| if std::mem::replace(&mut woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::{AsyncReadExt, AsyncWriteExt};
    use glommio::net::UnixStream;

    #[test]
    fn a_busy_task_lets_a_socket_be_read() {
        let executor = glommio::LocalExecutorBuilder::default().io_memory(64 * 1024).make().unwrap();
        executor.run(async {
            let (mut near, mut far) = UnixStream::pair().unwrap();
            let mut reader = glommio::spawn_local(async move { far.read(&mut [0]).await.unwrap() });
            yield_to_io().await;
            near.write_all(b"x").await.unwrap();
            for _ in 0..3 {
                yield_to_io().await;
            }
            assert_eq!(poll_once(&mut reader).await, Some(1));
        });
    }
}
