//! The header fields of `SEND_MESSAGE_V2` and `SEND_BATCH_MESSAGE`, which have one letter on the wire.
pub const PRODUCER_GROUP: &str = "a";
pub const TOPIC: &str = "b";
pub const DEFAULT_TOPIC: &str = "c";
pub const DEFAULT_TOPIC_QUEUE_NUMS: &str = "d";
pub const QUEUE_ID: &str = "e";
pub const SYS_FLAG: &str = "f";
pub const BORN_TIMESTAMP: &str = "g";
pub const FLAG: &str = "h";
pub const PROPERTIES: &str = "i";
pub const RECONSUME_TIMES: &str = "j";
pub const UNIT_MODE: &str = "k";
pub const BATCH: &str = "m";
