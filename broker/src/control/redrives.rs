//! Lets one connection at a time *redrive* a group's dead letters, that is, send them again.
//!
//! A tool first asks for a *claim* on the dead-letter topic (`handlers/redriven.rs`), and repeats that request to renew
//! it. A claim ends with its connection, so a redrive that was killed does not delay the next one. Claims are kept in
//! memory on shard 0: after a restart or a failover, clients claim again.
use hashbrown::HashMap;
use std::cell::RefCell;
use std::net::SocketAddr;
use uringmq_broker_shard::clients::Origin;
use uringmq_proto::body::bulk::{CLAIM_GRANTED, CLAIM_RENEWED};
use uringmq_proto::types::ConnId;
use uringmq_proto::types::TopicId;

/// A claim that is not renewed for this long can be taken over, as when its client's host has failed.
const CLAIM_MS: i64 = 60_000;

struct Claim {
    conn: ConnId,
    peer: SocketAddr,
    renewed_ms: i64,
}

/// The claims of the running redrives, by dead-letter topic.
#[derive(Default)]
pub(crate) struct Redrives(RefCell<HashMap<TopicId, Claim>>);

impl Redrives {
    /// Grants or renews a claim, unless another connection has it. Returns the response's field `claim`:
    /// [`CLAIM_GRANTED`], [`CLAIM_RENEWED`], or the address of that other connection. `now_ms` is steady time.
    pub(crate) fn claim(&self, topic: TopicId, by: Origin, now_ms: i64) -> String {
        let mut claims = self.0.borrow_mut();
        let outcome = match claims.get(&topic) {
            Some(held) if held.conn == by.conn => CLAIM_RENEWED,
            Some(held) if now_ms - held.renewed_ms < CLAIM_MS => return held.peer.to_string(),
            _ => CLAIM_GRANTED,
        };
        claims.insert(topic, Claim { conn: by.conn, peer: by.peer, renewed_ms: now_ms });
        outcome.to_owned()
    }

    pub(super) fn release(&self, conn: ConnId) {
        self.0.borrow_mut().retain(|_, claim| claim.conn != conn);
    }
}
