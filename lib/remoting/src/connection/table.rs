//! The live connections of one shard, by serial number.
use super::Conn;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::rc::Rc;

pub(crate) type Table = RefCell<HashMap<u64, Rc<Conn>>>;

/// Visits a copy of the table, so `each` may open and close connections.
pub(super) fn for_each(table: &Table, each: impl FnMut(&Rc<Conn>)) {
    let all: Vec<Rc<Conn>> = table.borrow().values().cloned().collect();
    all.iter().for_each(each);
}
