//! The messages of the protobuf package `apache.rocketmq.v2`, declared directly for prost so that a build needs no
//! `protoc`. Unused fields are omitted, and the decoder skips them.
mod calls;
mod commands;
mod enums;
mod types;

pub use calls::*;
pub use commands::*;
pub use enums::*;
pub use types::*;

use std::time::{SystemTime, UNIX_EPOCH};

/// The prefix of every method's HTTP/2 path. The method name follows it.
pub const SERVICE_PATH: &str = "/apache.rocketmq.v2.MessagingService/";

/// The size of gRPC's message prefix: a 1-byte compression flag and a 4-byte length.
pub const PREFIX_BYTES: usize = 5;

/// Appends a message to `out`, uncompressed and with its gRPC length prefix.
pub fn frame(out: &mut Vec<u8>, message: &impl prost::Message) {
    let bytes = message.encoded_len();
    out.reserve(PREFIX_BYTES + bytes);
    out.push(0);
    out.extend_from_slice(&(bytes as u32).to_be_bytes());
    message.encode_raw(out);
}

/// The names of the gRPC metadata headers.
pub mod header {
    pub const CLIENT_ID: &str = "x-mq-client-id";
    pub const LANGUAGE: &str = "x-mq-language";
    pub const VERSION: &str = "x-mq-client-version";
    pub(crate) const DATE_TIME: &str = "x-mq-date-time";
    pub(crate) const AUTHORIZATION: &str = "authorization";
    pub const TIMEOUT: &str = "grpc-timeout";
}

pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

macro_rules! in_milliseconds {
    ($($name:ident)*) => {$(
        impl $name {
            pub fn of_ms(ms: i64) -> Self {
                $name { seconds: ms / 1000, nanos: (ms % 1000) as i32 * 1_000_000 }
            }

            pub fn ms(&self) -> i64 {
                self.seconds.saturating_mul(1000).saturating_add(i64::from(self.nanos) / 1_000_000)
            }
        }
    )*};
}

in_milliseconds!(Duration Timestamp);

impl Resource {
    pub fn named(name: &str) -> Option<Self> {
        Some(Resource { resource_namespace: String::new(), name: name.to_owned() })
    }
}

impl Status {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Status { code: code.into(), message: message.into() }
    }

    pub fn ok() -> Self {
        Status::new(Code::Ok, "OK")
    }

    pub fn is_ok(&self) -> bool {
        self.code() == Code::Ok
    }
}
