//! Applies each value of `initAuthenticationUser` once. The table keeps the fingerprints of the applied values, and
//! slaves copy them with it. So a new value revokes the old password, but an unchanged or an old file changes nothing.
//!
//! The *first* user is the super user that this key defines. The *inner* user is that of
//! `innerClientAuthenticationCredentials`, as whom the servers sign their own requests. A broker calls [`prepare`] when
//! it loads its table, and [`apply`] once it has a role.
use super::error::AclError;
use super::table::{Table, User};
use crate::signature::Credentials;
use tracing::{info, warn};

const REMEMBERED_MAX: usize = 100;

/// What a start does if the user of a value that was applied before is missing.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum IfDeleted {
    CreateAgain,
    /// Each election restarts a node's broker, which must not bring a deleted user back.
    LeaveOut,
}

/// Creates the user if it is missing, and refuses outdated secrets. The table must still have its stored inner user.
pub(super) fn prepare(
    table: &mut Table,
    first: &Credentials,
    inner: Option<&Credentials>,
    if_deleted: IfDeleted,
) -> Result<(), AclError> {
    let may_create = if_deleted == IfDeleted::CreateAgain || !table.first_users.contains(&first.fingerprint());
    let changes_inner = inner.is_some_and(|inner| other_password(table, inner).is_some());
    if table.first_users.is_empty() {
        // The table has no fingerprints yet. If its password differs, either the file is new, or `updateUser` has
        // changed the password. Only a new inner secret shows that it is the file.
        let applied = match other_password(table, first) {
            Some(stored) if changes_inner => stored,
            Some(_) => {
                let user = first.name();
                warn!(user, "the stored password stays valid, although initAuthenticationUser has another");
                first
            }
            None => first,
        };
        table.first_users = vec![applied.fingerprint()];
    }
    let own = first.fingerprint();
    let is_replaced = table.first_users.contains(&own) && table.first_users.last() != Some(&own);
    // The whole file is outdated, and would bring an old inner secret back.
    if is_replaced && changes_inner {
        return Err(AclError::ReplacedSecrets);
    }
    if is_replaced {
        warn!(user = first.name(), "ignoring initAuthenticationUser, because a newer value has replaced it");
    } else if may_create && table.user(first.name()).is_none() {
        table.put(User::new(first.clone(), true));
    }
    Ok(())
}

/// Sets the user's password, if this value is new.
pub(super) fn apply(table: &mut Table, first: &Credentials) {
    if table.first_users.is_empty() || table.first_users.contains(&first.fingerprint()) {
        return;
    }
    record(table, first);
    if let Some(user) = table.user(first.name()) {
        info!(user = first.name(), "initAuthenticationUser has changed; replacing the user's password");
        table.put(User { credentials: first.clone(), ..User::clone(user) });
    }
}

/// Counts `first` as the newest applied value, so that no start applies it again.
pub(super) fn record(table: &mut Table, first: &Credentials) {
    let own = first.fingerprint();
    table.first_users.retain(|other| *other != own);
    if table.first_users.len() >= REMEMBERED_MAX {
        table.first_users.remove(0);
    }
    table.first_users.push(own);
}

/// The stored credentials of the user, if they differ from the `configured` ones.
fn other_password<'a>(table: &'a Table, configured: &Credentials) -> Option<&'a Credentials> {
    Some(table.user(configured.name())?.credentials()).filter(|stored| !stored.matches(configured))
}
