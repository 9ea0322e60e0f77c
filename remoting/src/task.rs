//! Starts tasks on the current executor. For each type of future, glommio compiles its task code and the future's body twice. These
//! functions erase the type, for one more allocation.
use glommio::{GlommioError, Task, TaskQueueHandle};
use std::pin::Pin;

type Erased<T> = Pin<Box<dyn Future<Output = T>>>;

/// As [`glommio::spawn_local`].
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    glommio::spawn_local(Box::pin(future) as Erased<T>)
}

/// As [`glommio::spawn_local_into`].
pub fn spawn_into<T: 'static>(
    future: impl Future<Output = T> + 'static,
    queue: TaskQueueHandle,
) -> Result<Task<T>, GlommioError<()>> {
    glommio::spawn_local_into(Box::pin(future) as Erased<T>, queue)
}
