//! A master's connections from its slaves. A slave that reconnects may have several for a while.
use crate::replication::peers::connected_slave::ConnectedSlave;
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::Shard;

/// Empty on a slave.
#[derive(Default)]
pub(crate) struct Slaves {
    connections: RefCell<Vec<Rc<ConnectedSlave>>>,
}

impl Slaves {
    /// The connections, from oldest to newest.
    pub(crate) fn all(&self) -> Ref<'_, Vec<Rc<ConnectedSlave>>> {
        self.connections.borrow()
    }

    pub(crate) fn add(&self, slave: Rc<ConnectedSlave>) {
        self.connections.borrow_mut().push(slave);
    }

    pub(crate) fn remove(&self, slave: &Rc<ConnectedSlave>) {
        self.connections.borrow_mut().retain(|other| !Rc::ptr_eq(other, slave));
    }

    /// Tells the other shards how many connections there are.
    pub(crate) fn publish_count(&self, shard: &Shard) {
        shard.marks.slaves.store(self.all().len() as u64, Ordering::Relaxed);
    }

    pub(crate) fn is_connected(&self, id: i64) -> bool {
        self.all().iter().any(|slave| slave.id() == Some(id))
    }

    /// The offset up to which a replica has this log: `None` if it is not connected, and 0 until its first report.
    pub(crate) fn ack_of(&self, shard: &Shard, id: i64) -> Option<u64> {
        self.all().iter().filter(|slave| slave.id() == Some(id)).map(|slave| slave.confirmed(shard)).max()
    }

    /// Like [`Slaves::ack_of`], but `None` until the replica's first report.
    pub(crate) fn report_of(&self, shard: &Shard, id: i64) -> Option<u64> {
        let all = self.all();
        let reporting = all.iter().filter(|slave| slave.id() == Some(id) && slave.has_reported());
        reporting.map(|slave| slave.confirmed(shard)).max()
    }
}
