//! Runs several operations concurrently in one task. With thousands of small files, each step costs a round trip to the
//! kernel or the blocking thread, and this overlaps them. All operations run to completion, because a storage operation
//! must not be cancelled midway.
use crate::StoreError;
use futures_util::stream::{self, StreamExt};

/// Maximum number of concurrent operations.
pub(crate) const WIDTH: usize = 32;

/// Runs `operations`, starting them in order and at most [`WIDTH`] at a time. Waits for all of them, then returns the
/// first error.
pub(crate) async fn all<F>(operations: impl IntoIterator<Item = F>) -> Result<(), StoreError>
where
    F: Future<Output = Result<(), StoreError>>,
{
    stream::iter(operations).buffer_unordered(WIDTH).fold(Ok(()), async |first, next| first.and(next)).await
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::block_on;
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;
    use uringmq_proto::types::PhyOffset;

    #[test]
    fn all_operations_run_with_bounded_concurrency_and_an_error_is_returned() {
        for count in [0, 1, WIDTH, 3 * WIDTH + 1] {
            let (running, most, done) = (Cell::new(0), Cell::new(0), Cell::new(0));
            let operation = |n: usize| {
                let (running, most, done) = (&running, &most, &done);
                async move {
                    running.set(running.get() + 1);
                    most.set(most.get().max(running.get()));
                    let mut turns = n % 3;
                    poll_fn(|cx| {
                        cx.waker().wake_by_ref();
                        turns = turns.saturating_sub(1);
                        if turns == 0 { Poll::Ready(()) } else { Poll::Pending }
                    })
                    .await;
                    running.set(running.get() - 1);
                    done.set(done.get() + 1);
                    if n % 10 == 7 { Err(StoreError::OutOfRange(PhyOffset(n as u64))) } else { Ok(()) }
                }
            };
            let outcome = block_on(all((0..count).map(operation)));
            assert_eq!(done.get(), count);
            assert!(most.get() <= WIDTH);
            assert_eq!(outcome.is_err(), count > 7, "{count}");
        }
    }
}
