//! Mechanisms that several crates share. They depend on neither RocketMQ's protocol nor a runtime.
pub mod atomic_file;
pub mod log_limiter;
pub mod wake;
