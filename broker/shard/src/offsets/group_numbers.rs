//! Numbers the groups that have rows in a shard's table of offsets, so that a row's key needs no name. A group is
//! forgotten with its last row, and its number is never reused.
use hashbrown::HashMap;
use std::sync::Arc;

pub(super) type GroupNo = u64;

#[derive(Default)]
pub(super) struct GroupNumbers {
    /// Each group's number, and how many rows it has.
    by_name: HashMap<Arc<str>, (GroupNo, usize)>,
    names: HashMap<GroupNo, Arc<str>>,
    last: GroupNo,
}

impl GroupNumbers {
    pub(crate) fn get(&self, name: &str) -> Option<GroupNo> {
        self.by_name.get(name).map(|(no, _)| *no)
    }

    pub(crate) fn names(&self) -> &HashMap<GroupNo, Arc<str>> {
        &self.names
    }

    /// The name of a group that has a row.
    pub(crate) fn name(&self, no: GroupNo) -> Arc<str> {
        self.names[&no].clone()
    }

    pub(crate) fn add_row(&mut self, name: &str) -> GroupNo {
        if let Some((no, rows)) = self.by_name.get_mut(name) {
            *rows += 1;
            return *no;
        }
        self.last += 1;
        let name = Arc::<str>::from(name);
        self.by_name.insert(name.clone(), (self.last, 1));
        self.names.insert(self.last, name);
        self.last
    }

    pub(crate) fn remove_row(&mut self, no: GroupNo) {
        let name = &self.names[&no];
        let (_, rows) = self.by_name.get_mut(name).expect("both tables have the same groups");
        *rows -= 1;
        if *rows == 0 {
            self.by_name.remove(name);
            self.names.remove(&no);
        }
    }
}
