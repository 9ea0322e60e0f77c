//! Reports to shard 0 which connections send transactions to which topics, and which answer their checks. It chooses the
//! producer of a check by that. In turn it tells a connection's shard the client's id, for the half messages.
use super::HalfMessages;
use crate::base::placement::ShardId;
use crate::control::Control;
use crate::metadata::senders::client_hash;
use crate::shard::Shard;
use crate::shard::mesh::Msg;
use std::rc::Rc;
use uringmq_proto::types::TopicId;
use uringmq_remoting::ConnId;

/// A shard that has reported this many forgets them, and reports each again.
const REPORTED_MAX: usize = 4096;
/// Shard 0 gets no longer message id, which bounds the memory that a client can make it keep.
const ID_BYTES_MAX: usize = 64;

/// Call on the connection's shard for each half message, with its real topic and its message id. Only the first one of
/// a connection and topic is reported.
pub(crate) fn note(shard: &Shard, conn: ConnId, topic: TopicId, id: &str) {
    let mut reported = shard.get::<HalfMessages>().reported.borrow_mut();
    // Shard 0 has already heard of the end of a closed connection, and would keep its row for ever.
    if reported.contains(&(conn, topic)) || shard.conns.get(conn).is_none() {
        return;
    }
    if reported.len() >= REPORTED_MAX {
        reported.clear();
    }
    reported.insert((conn, topic));
    let id = if id.len() <= ID_BYTES_MAX { id.to_owned() } else { String::new() };
    tell(shard, 0, move |control| control.get::<Control>().clients.borrow_mut().senders.note(conn, topic, &id));
}

/// Call on the connection's shard for each answer to a check, also one that decides nothing.
pub(crate) fn note_answer(shard: &Shard, conn: ConnId) {
    tell(shard, 0, move |control| control.get::<Control>().clients.borrow_mut().senders.answered(conn));
}

/// Call on shard 0 for each heartbeat of a producer.
pub(crate) fn note_client(shard: &Shard, conn: ConnId, client_id: &str) {
    let hash = client_hash(client_id);
    tell(shard, conn.shard, move |own| {
        if own.conns.get(conn).is_some() {
            own.get::<HalfMessages>().clients.borrow_mut().insert(conn, hash);
        }
    });
}

/// The value of `TRAN_SENDER` for a connection of this shard, once it has sent a heartbeat.
pub(crate) fn client_of(shard: &Shard, conn: ConnId) -> Option<u32> {
    shard.get::<HalfMessages>().clients.borrow().get(&conn).copied()
}

/// Call on the connection's shard when it closes.
pub(crate) fn forget(shard: &Shard, conn: ConnId) {
    shard.get::<HalfMessages>().clients.borrow_mut().remove(&conn);
}

fn tell(shard: &Shard, other: ShardId, record: impl FnOnce(&Shard) + Send + 'static) {
    if shard.id == other {
        record(shard);
    } else {
        shard.mesh.push(other, Msg::Run(Box::new(move |other: Rc<Shard>| record(&other))));
    }
}
