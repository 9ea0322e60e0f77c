//! A broker's users and their policies. ACL 2.0 and ACL 1.0 differ in where these come from, and share one evaluator.
mod admin;
mod error;
mod keeper;
mod plain;
mod policy;
mod table;
mod white;
pub mod wire;

pub use error::{AclError, AuthError, RuleError, YamlError};
pub use keeper::{Keeper, VERSION_FIELD};
pub use policy::{Actions, Entry, Kind};
pub use table::{Caller, Table, User};

/// As much of a client's text as a remark repeats.
fn echo(text: &str) -> String {
    text.chars().take(300).collect()
}
