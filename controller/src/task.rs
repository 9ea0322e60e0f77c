//! tokio compiles its task code again for each type of future that is spawned, so the controller's tasks share one type.
use std::pin::Pin;

pub(crate) fn erased(task: impl Future<Output = ()> + Send + 'static) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(task)
}
