//! The header fields of `SEND_MESSAGE_V2` and `SEND_BATCH_MESSAGE`, which have one letter on the wire.
pub(crate) const PRODUCER_GROUP: &str = "a";
pub(crate) const TOPIC: &str = "b";
pub(crate) const DEFAULT_TOPIC: &str = "c";
pub(crate) const DEFAULT_TOPIC_QUEUE_NUMS: &str = "d";
pub(crate) const QUEUE_ID: &str = "e";
pub(crate) const SYS_FLAG: &str = "f";
pub(crate) const BORN_TIMESTAMP: &str = "g";
pub(crate) const FLAG: &str = "h";
pub(crate) const PROPERTIES: &str = "i";
pub(crate) const RECONSUME_TIMES: &str = "j";
pub(crate) const UNIT_MODE: &str = "k";
pub(crate) const BATCH: &str = "m";
