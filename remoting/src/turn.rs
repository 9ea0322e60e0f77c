//! The path of `yield_to_io` in earlier releases.

/// Calls [`uringmq_runtime::yield_to_io`].
pub async fn yield_to_io() {
    uringmq_runtime::yield_to_io().await;
}
