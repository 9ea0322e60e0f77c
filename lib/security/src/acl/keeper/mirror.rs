//! Keeps a read-only copy of a broker's users in another process of that broker. The broker sends the [`Snapshot`]s of a
//! [`Feed`], and the other process applies them to its *mirror*. Both are the same binary, so the format has no version.
use super::{AclStore, State};
use crate::acl::policy::Policy;
use crate::acl::stored::{StoredUsers, UserFiles};
use crate::acl::table::{Table, User};
use crate::acl::white::WhiteList;
use crate::signature::Credentials;
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use uringmq_proto::body::identity::RandomId;

/// All that is needed to authenticate and authorize a caller, with the passwords. Of the users, it has those that have
/// changed since the previous snapshot.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    authenticates: bool,
    authorizes: bool,
    admits_unsigned: bool,
    is_incomplete: bool,
    white: WhiteList,
    accounts: Vec<Account>,
    deleted: Vec<Arc<str>>,
}

/// A [`User`]. That type cannot be serialized, so that no password reaches a response by mistake.
#[derive(Serialize, Deserialize)]
struct Account {
    name: String,
    secret: String,
    is_super: bool,
    is_enabled: bool,
    policies: [Policy; 2],
    white: WhiteList,
    login_id: Option<RandomId>,
}

impl Account {
    fn of(user: &User) -> Self {
        let User { credentials, is_super, is_enabled, policies, white, login_id } = user.clone();
        let (name, secret) = (credentials.name().to_owned(), credentials.secret().to_owned());
        Account { name, secret, is_super, is_enabled, policies, white, login_id }
    }

    fn into_user(self) -> User {
        let Account { name, secret, is_super, is_enabled, policies, white, login_id } = self;
        User { credentials: Credentials::new(&name, &secret), is_super, is_enabled, policies, white, login_id }
    }
}

/// Takes a snapshot of a store whenever that has changed.
pub struct Feed {
    store: Arc<AclStore>,
    /// The table of the last snapshot, and its `is_incomplete`.
    last: Option<(Arc<Table>, bool)>,
}

impl Feed {
    /// A store has at most one feed. Each change calls `on_change`, and is confirmed to its author only after that call.
    pub fn new(store: Arc<AclStore>, on_change: impl Fn() + Send + Sync + 'static) -> Self {
        assert!(store.on_change.set(Box::new(on_change)).is_ok(), "this store has a feed already");
        Feed { store, last: None }
    }

    /// Returns `None` if nothing has changed since the last snapshot.
    pub fn take_snapshot(&mut self) -> Option<Snapshot> {
        let store = &self.store;
        // A slave's first table is published before it counts as complete, so read them in the other order.
        let is_incomplete = store.why_incomplete().is_some();
        let table = store.table.load_full();
        let last = self.last.replace((table.clone(), is_incomplete));
        if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.0, &table) && last.1 == is_incomplete) {
            return None;
        }
        let (earlier, _) = last.unwrap_or_default();
        let changed = Vec::from_iter(table.changed_since(&earlier));
        Some(Snapshot {
            authenticates: store.authenticates,
            authorizes: store.authorizes,
            admits_unsigned: store.admits_unsigned,
            is_incomplete,
            white: table.white.clone(),
            accounts: changed.iter().filter_map(|name| table.user(name)).map(|user| Account::of(user)).collect(),
            deleted: changed.into_iter().filter(|name| table.user(name).is_none()).cloned().collect(),
        })
    }
}

impl AclStore {
    /// Creates a mirror. It has no files, so only [`AclStore::follow`] may change it.
    pub fn mirror(first: Snapshot) -> Self {
        let mirror = AclStore {
            table: ArcSwap::default(),
            state: Mutex::new(State::new(0)),
            files: UserFiles::in_store(Path::new("/dev/null"), false),
            found: ArcSwap::from_pointee(StoredUsers::Intact),
            is_blank: AtomicBool::new(false),
            is_slave: AtomicBool::new(true),
            plain: None,
            inner: None,
            authenticates: first.authenticates,
            authorizes: first.authorizes,
            admits_unsigned: first.admits_unsigned,
            codes_without_signature: Vec::new(),
            codes_without_policy: Vec::new(),
            on_change: OnceLock::new(),
        };
        mirror.follow(first);
        mirror
    }

    /// Applies the next snapshot of the feed to a mirror.
    pub fn follow(&self, snapshot: Snapshot) {
        let mut table = Table { white: snapshot.white, ..Table::clone(&self.table()) };
        snapshot.deleted.iter().for_each(|name| table.remove(name));
        for account in snapshot.accounts {
            table.put(account.into_user());
        }
        self.publish(table);
        self.is_blank.store(snapshot.is_incomplete, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{AclConfig, SecurityConfig};
    use std::sync::atomic::AtomicUsize;

    const ACCOUNTS: &str = "
globalWhiteRemoteAddresses: [10.0.0.0/8, '192.168.1-10.*']
accounts:
  - accessKey: application
    secretKey: first-secret
    whiteRemoteAddress: 172.16.0.1
    defaultTopicPerm: DENY
    topicPerms: [orders=PUB]
  - accessKey: unchanged
    secretKey: other-secret
  - accessKey: former-user
    secretKey: other-secret
";

    #[test]
    fn a_mirror_equals_its_store_after_each_change() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = AclConfig::default();
        (config.plain, config.plain_file) = (true, dir.path().join("acl.yml"));
        std::fs::write(&config.plain_file, ACCOUNTS).unwrap();
        let store = Arc::new(AclStore::load(&SecurityConfig::default(), &config, dir.path(), None, false).unwrap());
        let changes = Arc::new(AtomicUsize::new(0));
        let counted = changes.clone();
        let mut feed = Feed::new(store.clone(), move || _ = counted.fetch_add(1, Ordering::Relaxed));
        let mut next = || {
            let text = serde_json::to_string(&feed.take_snapshot()?).unwrap();
            Some(serde_json::from_str::<Snapshot>(&text).unwrap())
        };

        let mirror = AclStore::mirror(next().unwrap());
        assert!(mirror.authenticates() && mirror.authorizes() && mirror.why_incomplete().is_none());
        assert_eq!(**mirror.table(), **store.table());
        assert!(next().is_none());

        std::fs::write(&config.plain_file, ACCOUNTS.replace("first", "second").replace("former", "latter")).unwrap();
        assert!(store.reload());
        assert_eq!(changes.load(Ordering::Relaxed), 1);
        assert_ne!(**mirror.table(), **store.table());
        let changed = next().unwrap();
        assert_eq!(Vec::from_iter(changed.accounts.iter().map(|it| &it.name)), ["application", "latter-user"]);
        mirror.follow(changed);
        assert_eq!(**mirror.table(), **store.table());
    }
}
