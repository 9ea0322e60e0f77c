//! Lite topic requests: subscriptions, pops and `mqadmin` queries.
pub(crate) mod info;
pub(crate) mod pop;
pub(crate) mod subscribe;
