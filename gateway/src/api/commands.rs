//! The messages that client and server exchange on a telemetry stream.
use super::*;

#[derive(Clone, PartialEq, prost::Message)]
pub struct PrintThreadStackTraceCommand {
    #[prost(string, tag = "1")]
    pub(crate) nonce: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ThreadStackTrace {
    #[prost(string, tag = "1")]
    pub(crate) nonce: String,
    #[prost(string, optional, tag = "2")]
    pub(crate) thread_stack_trace: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct VerifyMessageCommand {
    #[prost(string, tag = "1")]
    pub(crate) nonce: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) message: Option<Message>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct VerifyMessageResult {
    #[prost(string, tag = "1")]
    pub(crate) nonce: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RecoverOrphanedTransactionCommand {
    #[prost(message, optional, tag = "1")]
    pub message: Option<Message>,
    #[prost(string, tag = "2")]
    pub transaction_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NotifyUnsubscribeLiteCommand {
    #[prost(string, tag = "1")]
    pub(crate) lite_topic: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TelemetryCommand {
    #[prost(message, optional, tag = "1")]
    pub status: Option<Status>,
    #[prost(oneof = "Command", tags = "2, 3, 4, 5, 6, 7, 9")]
    pub command: Option<Command>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Command {
    #[prost(message, boxed, tag = "2")]
    Settings(Box<Settings>),
    #[prost(message, tag = "3")]
    ThreadStackTrace(ThreadStackTrace),
    #[prost(message, tag = "4")]
    VerifyMessageResult(VerifyMessageResult),
    #[prost(message, boxed, tag = "5")]
    RecoverOrphanedTransaction(Box<RecoverOrphanedTransactionCommand>),
    #[prost(message, tag = "6")]
    PrintThreadStackTrace(PrintThreadStackTraceCommand),
    #[prost(message, boxed, tag = "7")]
    VerifyMessage(Box<VerifyMessageCommand>),
    #[prost(message, tag = "9")]
    NotifyUnsubscribeLite(NotifyUnsubscribeLiteCommand),
}
