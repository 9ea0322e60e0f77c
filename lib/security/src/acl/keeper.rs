//! Loads, updates and persists a broker's user table. A change is saved to disk before it is published, and all shards
//! see it at the same moment.
//!
//! ACL 2.0 has users and policies, which `AUTH_*` requests change and `stored.rs` saves. ACL 1.0, called *plain*, has
//! accounts in YAML files that people edit. The *inner* user is that of `innerClientAuthenticationCredentials`, as whom
//! the servers sign their own requests. It comes from the configuration, and is added to every table.
//!
//! [`AclStore::table`] takes no lock. The methods that load or manage the table block, and must not run on a shard.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "callers run it outside the shards")]
pub(super) mod changes;
pub(super) mod mirror;

use super::admin::{self, RequestContext};
use super::echo;
use super::error::AclError;
use super::first_user::{self, IfDeleted};
use super::ineffective;
use super::plain::{AclPaths, Files, Texts};
use super::stored::{Loaded, Saved, StoredUsers, UserFiles};
use super::table::{Table, User};
use super::wire::UserInfo;
use crate::config::{AclConfig, SecurityConfig, is_set};
use crate::signature::Credentials;
use arc_swap::{ArcSwap, Guard};
use changes::{CHANGES_FIELD, RecentChanges};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::{info, warn};
use uringmq_config::settings::security::world_readable_warning;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};
use uringmq_proto::fastjson;

/// The header field that carries the user table's version. An `AUTH_LIST_USER` request with the current version gets a
/// response without a body.
pub const VERSION_FIELD: &str = "uringmqVersion";
/// The response field that says when the user table last changed, in ms. Unlike the version, it outlasts a restart.
pub const REVISION_FIELD: &str = "uringmqRevision";
/// The field in which a super user's `AUTH_LIST_USER` returns the table's `first_users`.
const FIRST_USERS_FIELD: &str = "uringmqFirstUsers";

/// `ACCOUNT_NOT_UPDATED`, `ACCOUNT_NOT_DELETED` and `WHITE_ADDRESSES_NOT_UPDATED` are ACL 1.0 response codes. Later
/// RocketMQ versions reuse the numbers for other errors.
const ACCOUNT_NOT_UPDATED: i32 = 209;
const ACCOUNT_NOT_DELETED: i32 = 210;
const WHITE_ADDRESSES_NOT_UPDATED: i32 = 211;

/// The time of a change that a start makes. Configured users must not make an old table look newer than another
/// replica's.
const AT_START: u64 = 0;

pub struct AclStore {
    table: ArcSwap<Table>,
    state: Mutex<State>,
    files: UserFiles,
    found: ArcSwap<StoredUsers>,
    /// The start found no stored users, and none have come from a master since.
    is_blank: AtomicBool,
    is_slave: AtomicBool,
    /// The location of the ACL 1.0 files, or `None` if ACL 1.0 is off.
    plain: Option<AclPaths>,
    inner: Option<Credentials>,
    authenticates: bool,
    authorizes: bool,
    admits_unsigned: bool,
    /// The request codes of `authenticationWhitelist`.
    codes_without_signature: Vec<i32>,
    /// The request codes of `authorizationWhitelist`.
    codes_without_policy: Vec<i32>,
    /// Called after each change of the table. See `mirror.rs`.
    on_change: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

struct State {
    /// The table's version. It is seeded from the clock, so that versions do not repeat after a restart.
    version: u128,
    revision: u64,
    /// `None` until a change has rewritten the files, and after a failed save.
    saved: Option<Saved>,
    seen: LastRead,
    recent: RecentChanges,
    /// See [`AclStore::copied_version`].
    copied_version: Option<String>,
}

impl State {
    fn new(version: u128) -> Self {
        let seen = LastRead::Texts(Texts::new());
        State { version, revision: 0, saved: None, seen, recent: RecentChanges::default(), copied_version: None }
    }
}

/// The outcome of the last read of the files of ACL 1.0.
#[derive(PartialEq)]
enum LastRead {
    Texts(Texts),
    /// The files could not be read. The error message is kept so that a lasting failure is logged only once.
    Unreadable {
        message: String,
    },
}

fn plain_paths(config: &AclConfig, home: Option<&Path>) -> Result<AclPaths, AclError> {
    match home {
        _ if is_set(&config.plain_file) => Ok(AclPaths { main: config.plain_file.clone(), more: None }),
        Some(home) => Ok(AclPaths { main: home.join("conf/plain_acl.yml"), more: Some(home.join("conf/acl")) }),
        None => Err(AclError::NoPlainFile),
    }
}

impl AclStore {
    /// Fails if [`AclStore::load`] would find no users by these settings, or unusable accounts. Writes nothing.
    pub fn check(
        security: &SecurityConfig,
        config: &AclConfig,
        root: &Path,
        home: Option<&Path>,
    ) -> Result<(), AclError> {
        let accounts = || Files::parse(&plain_paths(config, home)?.read()?)?.table();
        if config.plain {
            return accounts().map(drop);
        }
        if !security.authentication {
            return Ok(());
        }
        let has_accounts = config.migrates && !accounts()?.users.is_empty();
        let has_stored_users = UserFiles::in_store(root, false).all().any(|path| path.exists());
        let names_user = security.check_without_users().is_ok();
        if has_accounts || has_stored_users || names_user { Ok(()) } else { Err(AclError::NoFirstUser) }
    }

    /// Loads the users and policies of the store at `root`. `home` is the RocketMQ installation directory, if known.
    /// `is_shared` says that other replicas have the table; a changed file then counts as damaged, not as edited.
    pub fn load(
        security: &SecurityConfig,
        config: &AclConfig,
        root: &Path,
        home: Option<&Path>,
        is_shared: bool,
    ) -> Result<Self, AclError> {
        let files = UserFiles::in_store(root, is_shared);
        let paths = || plain_paths(config, home);
        let version = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let authenticates = security.authentication || config.plain;
        let [codes_without_signature, codes_without_policy] =
            if security.authentication { config.white_lists().unwrap_or_default() } else { Default::default() };
        let acl_store = AclStore {
            table: ArcSwap::default(),
            state: Mutex::new(State::new(version)),
            files,
            found: ArcSwap::from_pointee(StoredUsers::Intact),
            is_blank: AtomicBool::new(false),
            is_slave: AtomicBool::new(false),
            plain: config.plain.then(paths).transpose()?,
            inner: if authenticates { security.inner().unwrap_or_default() } else { None },
            authenticates,
            authorizes: security.authorization || config.plain,
            admits_unsigned: security.is_being_secured,
            codes_without_signature,
            codes_without_policy,
            on_change: OnceLock::new(),
        };
        if let Some(paths) = &acl_store.plain {
            let texts = paths.read()?;
            texts.iter().filter_map(|(path, _)| world_readable_warning(path)).for_each(|warning| warn!("{warning}"));
            let table = Files::parse(&texts)?.table()?;
            if table == Table::default() {
                warn!("{} has no account, so all clients are refused", paths.main.display());
            }
            acl_store.publish_plain(table);
            acl_store.state().seen = LastRead::Texts(texts);
            return Ok(acl_store);
        }
        let mut table = acl_store.read_stored()?;
        if !security.authentication || acl_store.stored() == StoredUsers::Lost {
            return Ok(acl_store);
        }
        if !acl_store.files.main.exists() && acl_store.files.main.with_file_name("users").is_dir() {
            warn!(
                "the users that Apache's broker keeps in RocksDB are not read; docs/deploy/security.md tells how to copy them"
            );
        }
        if config.migrates {
            for user in Files::parse(&paths()?.read()?)?.table()?.by_name() {
                if table.user(user.name()).is_none() {
                    table.put(User { white: Default::default(), ..user.clone() });
                }
            }
        }
        ineffective::log(&table);
        let has_other_super = security.node_host.is_some() && acl_store.inner.is_some();
        // An empty node may have an outdated file, so its administrator waits for `apply_first_user` on a master.
        let waits_for_role = has_other_super && acl_store.has_only_inner(&table);
        acl_store.is_blank.fetch_or(waits_for_role, Ordering::AcqRel);
        if !waits_for_role && let Some(first) = security.administrator().unwrap_or_default() {
            let if_deleted = if has_other_super { IfDeleted::LeaveOut } else { IfDeleted::CreateAgain };
            first_user::prepare(&mut table, &first, acl_store.inner.as_ref(), if_deleted)?;
        }
        acl_store.add_inner(&mut table);
        if table.users.is_empty() {
            return Err(AclError::NoFirstUser);
        }
        acl_store.commit_at(&mut acl_store.state(), table, AT_START)?;
        acl_store.files.reserve_space();
        Ok(acl_store)
    }

    /// Applies a new value of `initAuthenticationUser`. A broker calls this once it has a role, so that a start with
    /// secrets that its controllers refuse revokes nothing.
    pub fn apply_first_user(&self, security: &SecurityConfig, is_master: bool) -> Result<(), AclError> {
        let has_users = security.authentication && !self.is_plain() && self.stored() != StoredUsers::Lost;
        if !has_users {
            return Ok(());
        }
        let Some(first) = security.administrator().unwrap_or_default() else { return Ok(()) };
        let mut state = self.state();
        let mut table = Table::clone(&self.table());
        if is_master && self.has_only_inner(&table) {
            first_user::prepare(&mut table, &first, self.inner.as_ref(), IfDeleted::LeaveOut)?;
        }
        first_user::apply(&mut table, &first);
        self.commit_at(&mut state, table, AT_START)
    }

    pub fn table(&self) -> Guard<Arc<Table>> {
        self.table.load()
    }

    /// What the start found in the files. Takes no lock.
    pub fn stored(&self) -> StoredUsers {
        **self.found.load()
    }

    /// Records that this broker gets its users from a master.
    pub fn follow_master(&self) {
        self.is_slave.store(true, Ordering::Release);
    }

    /// Says why a failed authentication proves nothing yet, so that the client should try again. Takes no lock.
    pub fn why_incomplete(&self) -> Option<&'static str> {
        let waits = self.is_slave.load(Ordering::Acquire) && self.is_blank.load(Ordering::Acquire);
        waits.then_some("this replica has not yet received its master's users")
    }

    pub fn authenticates(&self) -> bool {
        self.authenticates
    }

    pub fn authorizes(&self) -> bool {
        self.authorizes
    }

    /// Whether the broker uses ACL 1.0 (`plain_acl.yml`).
    pub fn is_plain(&self) -> bool {
        self.plain.is_some()
    }

    /// Whether any request may be unsigned, because the node is still being secured.
    pub fn admits_unsigned(&self) -> bool {
        self.admits_unsigned
    }

    /// Whether strangers are kept out.
    pub fn needs_login(&self) -> bool {
        self.authenticates && !self.admits_unsigned
    }

    pub fn needs_signature(&self, code: i32) -> bool {
        !self.admits_unsigned && !self.codes_without_signature.contains(&code)
    }

    pub fn needs_policy(&self, code: i32) -> bool {
        self.authorizes && !self.codes_without_policy.contains(&code)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    /// Whether the table has never had a user that the configuration of this broker did not bring.
    fn has_only_inner(&self, table: &Table) -> bool {
        let inner = self.inner.as_ref().map(Credentials::name);
        table.first_users.is_empty() && table.users.keys().all(|name| Some(&**name) == inner)
    }

    fn add_inner(&self, table: &mut Table) {
        self.inner.iter().for_each(|inner| table.put(User::new(inner.clone(), true)));
    }

    fn publish(&self, table: Table) {
        self.table.store(Arc::new(table));
        if let Some(on_change) = self.on_change.get() {
            on_change();
        }
    }

    /// Loads and publishes the stored table, and repairs its files.
    fn read_stored(&self) -> Result<Table, AclError> {
        let can_fetch = self.inner.is_some();
        let Loaded { mut table, revision, found, needs_save } = self.files.load(can_fetch)?;
        let revision = revision + u64::from(needs_save);
        if needs_save && let Err(error) = self.files.save(&table, revision) {
            warn!(%error, "failed to rewrite the files of users");
        }
        self.is_blank.store(table.users.is_empty(), Ordering::Release);
        if found == StoredUsers::Lost {
            self.add_inner(&mut table);
        }
        self.state().revision = revision;
        self.found.store(Arc::new(found));
        self.table.store(Arc::new(table.clone()));
        Ok(table)
    }

    /// Saves and publishes an ACL 2.0 table, unless it is unchanged.
    fn commit(&self, state: &mut State, table: Table) -> Result<(), AclError> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        self.commit_at(state, table, now_ms)
    }

    /// As [`AclStore::commit`]. The revision grows by one, and to at least `changed_ms`.
    fn commit_at(&self, state: &mut State, table: Table, changed_ms: u64) -> Result<(), AclError> {
        let was_lost = self.stored() == StoredUsers::Lost;
        if table == **self.table() && !was_lost {
            return Ok(());
        }
        state.revision = (state.revision + 1).max(changed_ms);
        state.saved = Some(match state.saved.take() {
            Some(saved) => self.files.save_change(&saved, &self.table(), &table, state.revision)?,
            None => self.files.save(&table, state.revision)?,
        });
        state.recent.record(state.version, &self.table(), &table);
        state.copied_version = None;
        self.publish(table);
        state.version += 1;
        if was_lost {
            self.found.store(Arc::new(StoredUsers::Restored));
        }
        Ok(())
    }

    /// Rewrites the files if changes were appended to them. A stop calls this to leave one JSON object, which an operator
    /// can edit and an earlier release can read.
    pub fn merge_files(&self) -> Result<(), AclError> {
        let mut state = self.state();
        if state.saved.take().is_some_and(|saved| saved.has_appended_parts()) {
            self.files.save(&self.table(), state.revision)?;
        }
        Ok(())
    }

    /// Handles an `AUTH_*` request that reads or changes users or policies. It also finds the entries that name another
    /// cluster than `cluster`.
    pub fn manage(&self, cluster: Option<&str>, cmd: &OwnedCommand, by_super: bool, may_repeat: bool) -> Response {
        if self.is_plain() {
            return Response::err(response::SYSTEM_ERROR, "this broker uses ACL 1.0 (aclEnable), which has no users");
        }
        if self.stored() == StoredUsers::Lost {
            return Response::err(response::SYSTEM_ERROR, "this broker has lost its users, and waits for a replica's");
        }
        let mut state = self.state();
        let version = state.version.to_string();
        if cmd.code == request::AUTH_LIST_USER && cmd.get(VERSION_FIELD) == Some(&version) {
            return Response::ok().with(VERSION_FIELD, version);
        }
        let context = RequestContext {
            may_change_supers: by_super || !self.authenticates,
            sees_passwords: by_super,
            inner: self.inner.as_ref().map(Credentials::name),
            may_repeat,
            cluster,
        };
        let lists_all = by_super && cmd.code == request::AUTH_LIST_USER;
        let since = if lists_all { cmd.get(CHANGES_FIELD) } else { None };
        let changes = since.and_then(|since| state.recent.response(&self.table(), since, state.version));
        let read = changes.map(Ok).or_else(|| admin::read(&self.table(), cmd, &context).transpose());
        let outcome = read.unwrap_or_else(|| {
            let mut table = Table::clone(&self.table());
            let response = admin::change(&mut table, cmd, &context)?;
            self.commit(&mut state, table).map_err(|why| Response::err(response::SYSTEM_ERROR, why.to_string()))?;
            Ok(response)
        });
        match outcome {
            Ok(mut response) => {
                if lists_all {
                    response = response.with(FIRST_USERS_FIELD, self.table().first_users.join(" "));
                }
                response.with(VERSION_FIELD, state.version.to_string()).with(REVISION_FIELD, state.revision)
            }
            Err(refusal) => refusal,
        }
    }

    /// The value of [`REVISION_FIELD`]. It takes a lock, so do not call it on a shard.
    pub fn revision(&self) -> u64 {
        self.state().revision
    }

    /// Replaces the table with a master's, from its responses to `AUTH_LIST_USER` and `AUTH_LIST_ACL`.
    pub fn copy_responses(&self, users: &OwnedCommand, acls: &OwnedCommand) -> Result<(), AclError> {
        fn list<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, AclError> {
            let parsed = if body.is_empty() { Ok(Vec::new()) } else { fastjson::from_slice(body) };
            parsed.map_err(|_| AclError::MasterListNotJson)
        }
        let infos: Vec<UserInfo> = list(&users.body)?;
        if infos.is_empty() || infos.iter().any(|user| user.password.is_none()) {
            self.is_blank.store(false, Ordering::Release); // Its own users are all that it will have.
            return Err(AclError::MasterHidesPasswords);
        }
        let table = Table::from_infos(&infos, &list(&acls.body)?).map_err(AclError::InvalidMasterRule)?;
        self.commit_copy(&mut self.state(), table, users)?;
        self.is_blank.store(false, Ordering::Release);
        Ok(())
    }
}

/// The methods for ACL 1.0.
impl AclStore {
    fn publish_plain(&self, mut table: Table) {
        ineffective::log(&table);
        self.add_inner(&mut table);
        self.publish(table);
    }

    /// Reloads the ACL files if they have changed, and returns whether a new table was published. If the files are
    /// invalid, the old table stays in use.
    pub fn reload(&self) -> bool {
        let Some(paths) = &self.plain else { return false };
        let mut state = self.state();
        let now = paths.read();
        let seen = match &now {
            Ok(texts) => LastRead::Texts(texts.clone()),
            Err(error) => LastRead::Unreadable { message: error.to_string() },
        };
        if seen == state.seen {
            return false;
        }
        state.seen = seen;
        let table = now.and_then(|texts| Files::parse(&texts)?.table()).and_then(|table| {
            // Reject an empty table, because a file can be briefly empty while an editor saves it.
            let is_empty = table == Table::default();
            if is_empty { Err(AclError::NoAccounts { path: paths.main.clone() }) } else { Ok(table) }
        });
        match table.map(|table| self.publish_plain(table)) {
            Ok(()) => info!("ACL files reloaded"),
            Err(why) => {
                warn!("{why}; the previous ACL rules stay in force");
                return false;
            }
        }
        true
    }

    /// Handles an ACL 1.0 request that changes an account or the global whitelist, or `GET_BROKER_CLUSTER_ACL_INFO`.
    pub fn manage_plain(&self, cmd: &OwnedCommand) -> Response {
        let Some(paths) = &self.plain else {
            return Response::err(response::SYSTEM_ERROR, "ACL 1.0 is off on this broker (aclEnable)");
        };
        let mut state = self.state();
        let outcome = paths.read().and_then(|texts| Files::parse(&texts)).and_then(|mut files| {
            if cmd.code == request::GET_BROKER_CLUSTER_ACL_INFO {
                return Ok(versions(&files));
            }
            let changed = files.change(cmd)?;
            let table = files.table()?;
            changed.into_iter().try_for_each(|index| files.save(index))?;
            self.publish_plain(table);
            state.seen = LastRead::Texts(Texts::new());
            Ok(Response::ok())
        });
        outcome.unwrap_or_else(|why| {
            let code = match cmd.code {
                request::UPDATE_AND_CREATE_ACL_CONFIG => ACCOUNT_NOT_UPDATED,
                request::DELETE_ACL_CONFIG => ACCOUNT_NOT_DELETED,
                request::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => WHITE_ADDRESSES_NOT_UPDATED,
                _ => response::SYSTEM_ERROR,
            };
            let account = cmd.get("accessKey").map(|key| format!("accessKey {}: ", echo(key)));
            Response::err(code, account.unwrap_or_default() + &why.to_string())
        })
    }
}

fn versions(files: &Files) -> Response {
    let all: BTreeMap<_, _> = files.0.iter().map(|(path, file)| (path.display().to_string(), file.version())).collect();
    let texts = [serde_json::to_string(&files.0[0].1.version()), serde_json::to_string(&all)];
    let [main, all] = texts.map(|text| text.expect("numbers"));
    Response::ok().with("version", main).with("allAclFileVersion", all)
}
