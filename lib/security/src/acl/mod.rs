//! A broker's users and their policies. ACL 2.0 and ACL 1.0 store them differently, but share one evaluator.
mod admin;
mod amend;
mod error;
mod first_user;
pub(crate) mod followed;
mod ineffective;
mod keeper;
mod plain;
mod policy;
mod preview;
pub(crate) mod servers;
mod stored;
mod surprises;
mod table;
mod white;
pub mod wire;

pub use amend::{amended, fingerprint};
pub use error::AclError;
pub(crate) use error::AuthError;
pub use keeper::changes::CHANGES_FIELD;
pub use keeper::mirror::{Feed, Snapshot};
pub use keeper::{AclStore, REVISION_FIELD, VERSION_FIELD};
pub use policy::{Actions, Entry, Kind};
pub use preview::Preview;
pub use stored::StoredUsers;
pub use table::{Caller, Table, User};

/// Truncates client-supplied text for inclusion in a remark.
fn echo(text: &str) -> String {
    text.chars().take(300).collect()
}
