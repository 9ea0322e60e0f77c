//! Lets a slave copy only the users that have changed since its last copy.
//!
//! A master remembers which users its latest changes have touched. A slave names the version of its last copy in
//! [`CHANGES_FIELD`], and gets those users in place of the whole table. It may do so only while its own table is still
//! that copy.
use super::{AclStore, FIRST_USERS_FIELD, VERSION_FIELD};
use crate::acl::error::AclError;
use crate::acl::table::Table;
use crate::acl::wire::{AclInfo, UserInfo};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use uringmq_proto::command::{OwnedCommand, Response};

/// In `AUTH_LIST_USER`, the version from which the changes are wanted. A response that has only those repeats it.
pub const CHANGES_FIELD: &str = "uringmqChangesSince";
const REMEMBERED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct RecentChanges {
    /// The version before each change, and the names of the users that it created, changed or deleted. Oldest first.
    changes: VecDeque<(u128, Vec<Arc<str>>)>,
}

#[derive(Serialize, Deserialize)]
struct Changes {
    users: Vec<UserInfo>,
    acls: Vec<AclInfo>,
    deleted: Vec<String>,
}

impl RecentChanges {
    pub(super) fn record(&mut self, version_before: u128, before: &Table, after: &Table) {
        let names = Vec::from_iter(after.changed_since(before).take(REMEMBERED_MAX + 1).cloned());
        if names.len() > REMEMBERED_MAX {
            return self.changes.clear();
        }
        if self.changes.len() == REMEMBERED_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((version_before, names));
    }

    /// The response for a slave that has the version `since` of `table`, or `None` if it needs the whole table.
    pub(super) fn response(&self, table: &Table, since: &str, version: u128) -> Option<Response> {
        let known: u128 = since.parse().ok()?;
        let first = self.changes.iter().position(|(before, _)| *before == known);
        let first = if known == version { self.changes.len() } else { first? };
        let names = BTreeSet::from_iter(self.changes.range(first..).flat_map(|(_, names)| names));
        let users = || names.iter().filter_map(|name| table.user(name));
        let changes = Changes {
            users: users().map(|user| user.info(true)).collect(),
            acls: users().filter_map(|user| user.acl("")).collect(),
            deleted: names.iter().filter(|name| table.user(name).is_none()).map(|name| name.to_string()).collect(),
        };
        let body = serde_json::to_vec(&changes).expect("texts and lists");
        Some(Response::ok().with(CHANGES_FIELD, since.to_owned()).body(body))
    }
}

impl AclStore {
    /// The master's version of which this table is an unchanged copy. It takes a lock, so do not call it on a shard.
    pub fn copied_version(&self) -> Option<String> {
        self.state().copied_version.clone()
    }

    /// Applies a response that has [`CHANGES_FIELD`]. Returns false if this table has changed since the request.
    pub fn copy_changes(&self, response: &OwnedCommand) -> Result<bool, AclError> {
        let mut state = self.state();
        if state.copied_version.as_deref() != response.get(CHANGES_FIELD) {
            return Ok(false);
        }
        let changes: Changes = serde_json::from_slice(&response.body).map_err(|_| AclError::MasterListNotJson)?;
        let changed = Table::from_infos(&changes.users, &changes.acls).map_err(AclError::InvalidMasterRule)?;
        let mut table = Table::clone(&self.table());
        for name in &changes.deleted {
            table.remove(name);
        }
        table.extend(&changed);
        self.commit_copy(&mut state, table, response)?;
        Ok(true)
    }

    /// Saves and publishes the users and policies of a master's `response` to `AUTH_LIST_USER`.
    pub(super) fn commit_copy(
        &self,
        state: &mut super::State,
        mut table: Table,
        response: &OwnedCommand,
    ) -> Result<(), AclError> {
        let first_users = response.get(FIRST_USERS_FIELD).unwrap_or_default();
        table.first_users = first_users.split_whitespace().map(str::to_owned).collect();
        self.add_inner(&mut table);
        self.commit(state, table)?;
        state.copied_version = response.get(VERSION_FIELD).map(str::to_owned);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{AclConfig, SecurityConfig};
    use serde_json::json;
    use tempfile::TempDir;
    use uringmq_config::settings::listed::Listed;
    use uringmq_proto::codes::{request, response};
    use uringmq_proto::command::{Command, write_request, write_response};
    use uringmq_proto::frame::{self, Split};

    struct Replica {
        store: AclStore,
        _dir: TempDir,
    }

    fn decoded(bytes: &[u8]) -> OwnedCommand {
        let Ok(Split::Whole { frame, .. }) = frame::split(bytes, false) else { panic!("not a frame") };
        OwnedCommand::from(&Command::decode(frame).unwrap())
    }

    impl Replica {
        fn new() -> Self {
            let (dir, mut security) = (tempfile::tempdir().unwrap(), SecurityConfig::default());
            security.authentication = true;
            let inner = r#"{"accessKey":"node","secretKey":"node-secret"}"#;
            assert_eq!(security.assign("innerClientAuthenticationCredentials", inner), Some(Ok(())));
            let store = AclStore::load(&security, &AclConfig::default(), dir.path(), None, true).unwrap();
            Replica { store, _dir: dir }
        }

        fn ask(&self, code: i32, fields: &[(&str, &str)], body: &str, by_super: bool) -> OwnedCommand {
            let ext = Vec::from_iter(fields.iter().map(|(name, value)| (*name, (*value).into())));
            let (mut asked, mut answered) = (Vec::new(), Vec::new());
            write_request(&mut asked, code, 0, false, &ext, body.as_bytes());
            write_response(&mut answered, 0, &self.store.manage(None, &decoded(&asked), by_super, false));
            let answer = decoded(&answered);
            assert_eq!(answer.code, response::SUCCESS, "{answer:?}");
            answer
        }

        fn create(&self, name: &str) {
            self.ask(request::AUTH_CREATE_USER, &[], &json!({"username": name, "password": "p"}).to_string(), true);
        }

        /// Returns the size of the changes, or `None` after a copy of the whole table.
        fn copy(&self, master: &Replica) -> Option<usize> {
            let since = self.store.copied_version().unwrap_or_default();
            let users = master.ask(request::AUTH_LIST_USER, &[(CHANGES_FIELD, &since)], "", true);
            match users.get(CHANGES_FIELD) {
                Some(_) => assert!(self.store.copy_changes(&users).unwrap()),
                None => self.store.copy_responses(&users, &master.ask(request::AUTH_LIST_ACL, &[], "", true)).unwrap(),
            }
            assert_eq!(**self.store.table(), **master.store.table());
            users.get(CHANGES_FIELD).map(|_| users.body.len())
        }
    }

    #[test]
    fn a_slave_gets_only_what_has_changed() {
        let (master, slave) = (Replica::new(), Replica::new());
        (0..50).for_each(|n| master.create(&format!("user{n}")));
        assert_eq!(slave.copy(&master), None);
        master.create("new");
        master.ask(request::AUTH_DELETE_USER, &[("username", "user1")], "", true);
        let entry = json!({"resource": "Topic:T", "actions": ["Pub"], "decision": "Allow"});
        let acl = json!({"subject": "User:user2", "policies": [{"entries": [entry]}]});
        master.ask(request::AUTH_CREATE_ACL, &[], &acl.to_string(), true);
        assert!(slave.copy(&master).unwrap() < 600);
        master.ask(request::AUTH_DELETE_ACL, &[("subject", "User:user2")], "", true);
        assert!(slave.copy(&master).unwrap() < 200);
        assert!(slave.copy(&master).unwrap() < 50);
    }

    #[test]
    fn a_slave_gets_the_whole_table_if_the_changes_would_not_do() {
        let (master, slave) = (Replica::new(), Replica::new());
        slave.copy(&master);
        slave.create("own");
        assert_eq!(slave.copy(&master), None);
        (0..=REMEMBERED_MAX).for_each(|n| master.create(&format!("user{n}")));
        assert_eq!(slave.copy(&master), None);
        assert_eq!(slave.copy(&Replica::new()), None);
    }

    #[test]
    fn only_a_super_user_gets_the_changes_with_their_passwords() {
        let (master, slave) = (Replica::new(), Replica::new());
        slave.copy(&master);
        master.create("new");
        let since = slave.store.copied_version().unwrap();
        let answer = master.ask(request::AUTH_LIST_USER, &[(CHANGES_FIELD, &since)], "", false);
        assert!(!String::from_utf8_lossy(&answer.body).contains("password"));
    }
}
