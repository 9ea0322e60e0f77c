//! The error type of the benchmarks.
use std::io;
use thiserror::Error;
use uringmq_proto::command::OwnedCommand;
use uringmq_remoting::connection::CallError;

#[derive(Debug, Error)]
pub enum BenchError {
    #[error("{name}: {why}")]
    Address { name: String, why: String },
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{what} refused with code {code}: {remark}")]
    Refused { what: &'static str, code: i32, remark: String },
    #[error("{what}: invalid response: {why}")]
    Answer { what: &'static str, why: String },
    #[error("the broker closed a connection under load")]
    Closed,
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
    #[error("the load generator's executor: {0}")]
    Executor(String),
    #[error("{0}")]
    Process(String),
    /// The broker failed a correctness check, for example by losing or corrupting messages.
    #[error("{0}")]
    Wrong(String),
}

impl BenchError {
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> BenchError {
        let what = what.into();
        move |source| BenchError::Io { what, source }
    }

    pub fn refused(what: &'static str, answer: &OwnedCommand) -> BenchError {
        BenchError::Refused { what, code: answer.code, remark: answer.remark.clone().unwrap_or_default() }
    }
}
