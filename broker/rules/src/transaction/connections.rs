//! What one shard knows of its connections that send transactions.
use hashbrown::{HashMap, HashSet};
use uringmq_proto::types::{ConnId, TopicId};

/// A shard that has reported this many forgets them, and reports each again.
const REPORTED_MAX: usize = 4096;

#[derive(Default)]
pub struct Connections {
    /// The connections and topics that the shard has reported to shard 0.
    reported: HashSet<(ConnId, TopicId)>,
    /// The hash of each producer connection's client id.
    clients: HashMap<ConnId, u32>,
}

impl Connections {
    pub fn is_reported(&self, conn: ConnId, topic: TopicId) -> bool {
        self.reported.contains(&(conn, topic))
    }

    pub fn add_reported(&mut self, conn: ConnId, topic: TopicId) {
        if self.reported.len() >= REPORTED_MAX {
            self.reported.clear();
        }
        self.reported.insert((conn, topic));
    }

    pub fn client_of(&self, conn: ConnId) -> Option<u32> {
        self.clients.get(&conn).copied()
    }

    pub fn set_client(&mut self, conn: ConnId, hash: u32) {
        self.clients.insert(conn, hash);
    }

    pub fn forget_client(&mut self, conn: ConnId) {
        self.clients.remove(&conn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONN: ConnId = ConnId { shard: 1, serial: 1 };

    #[test]
    fn a_full_table_of_reports_starts_again() {
        let mut connections = Connections::default();
        for topic in 0..4096 {
            connections.add_reported(CONN, TopicId(topic));
        }
        assert!(connections.is_reported(CONN, TopicId(0)));
        connections.add_reported(CONN, TopicId(4096));
        assert!(!connections.is_reported(CONN, TopicId(0)));
        assert!(connections.is_reported(CONN, TopicId(4096)));
    }

    #[test]
    fn a_client_is_known_until_its_connection_closes() {
        let mut connections = Connections::default();
        connections.set_client(CONN, 7);
        assert_eq!(connections.client_of(CONN), Some(7));
        connections.forget_client(CONN);
        assert_eq!(connections.client_of(CONN), None);
    }
}
