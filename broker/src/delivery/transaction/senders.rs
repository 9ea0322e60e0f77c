//! Reports to shard 0 which connections send transactions to which topics, and which answer their checks. It chooses the
//! producer of a check by that. In turn it tells a connection's shard the client's id, for the half messages.
use super::Transactions;
use uringmq_broker_rules::metadata::senders::client_hash;
use uringmq_proto::types::{ConnId, TopicId};

/// Shard 0 gets no longer message id, which bounds the memory that a client can make it keep.
const ID_BYTES_MAX: usize = 64;

/// Call on the connection's shard for each half message, with its real topic and its message id. Only the first one of
/// a connection and topic is reported.
pub(crate) fn note(transactions: &Transactions, conn: ConnId, topic: TopicId, id: &str) {
    let mut connections = transactions.connections.borrow_mut();
    // Shard 0 has already heard of the end of a closed connection, and would keep its row for ever.
    if connections.is_reported(conn, topic) || transactions.shard.conns.get(conn).is_none() {
        return;
    }
    connections.add_reported(conn, topic);
    let id = if id.len() <= ID_BYTES_MAX { id.to_owned() } else { String::new() };
    transactions.control.tell(move |control| control.clients.record_half(conn, topic, &id));
}

/// Call on the connection's shard for each answer to a check, also one that decides nothing.
pub(crate) fn note_answer(transactions: &Transactions, conn: ConnId) {
    transactions.control.tell(move |control| control.clients.record_check_answer(conn));
}

/// Call on shard 0 for each heartbeat of a producer.
pub(crate) fn note_client(transactions: &Transactions, conn: ConnId, client_id: &str) {
    let hash = client_hash(client_id);
    transactions.shards.tell(conn.shard, move |transactions| {
        if transactions.shard.conns.get(conn).is_some() {
            transactions.connections.borrow_mut().set_client(conn, hash);
        }
    });
}

/// The value of `TRAN_SENDER` for a connection of this shard, once it has sent a heartbeat.
pub(crate) fn client_of(transactions: &Transactions, conn: ConnId) -> Option<u32> {
    transactions.connections.borrow().client_of(conn)
}

/// Call on the connection's shard when it closes.
pub(crate) fn forget(transactions: &Transactions, conn: ConnId) {
    transactions.connections.borrow_mut().forget_client(conn);
}
