//! Keeps `yield_to_io` available under its deprecated path, for external programs.

/// Calls [`uringmq_runtime::yield_to_io`].
pub async fn yield_to_io() {
    uringmq_runtime::yield_to_io().await;
}
