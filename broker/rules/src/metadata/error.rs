//! The error type for decoding the topic table or the subscription group table.
use uringmq_proto::body::BodyError;

/// Why a stored table, or one that a master sent, is invalid.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Json(#[from] BodyError),
    #[error("topic {key} has mismatched topicName {name}")]
    TopicNameMismatch { key: String, name: String },
    #[error("group {key} has mismatched groupName {name}")]
    GroupNameMismatch { key: String, name: String },
}
