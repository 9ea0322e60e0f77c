//! How a replica reaches the others: their sockets, the requests between them, and what it asks before it trusts one.
pub(crate) mod agree;
pub(crate) mod calls;
pub(crate) mod connected_slave;
pub(crate) mod link;
pub(crate) mod master_clock;
pub(crate) mod master_identity;
pub(crate) mod replica;
pub(crate) mod slaves;
