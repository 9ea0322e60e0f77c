//! Tells a tool what a broker would store for a user, without a request.
use super::error::RuleError;
use super::table::User;
use super::wire::{AclInfo, UserInfo};
use super::{ineffective, surprises};

/// A user and its policies in the spelling in which a broker lists them.
pub struct Preview {
    /// It has no password.
    pub user: UserInfo,
    pub acl: AclInfo,
    /// What would be stored, but can never match or is unlikely to be meant.
    pub warnings: Vec<String>,
}

impl Preview {
    /// Checks a new user with a copy of these policies, as a broker of `cluster` would. The password may be absent.
    pub fn of(info: &UserInfo, acl: &AclInfo, cluster: Option<&str>) -> Result<Self, RuleError> {
        let name = info.username.as_deref().filter(|name| !name.trim().is_empty()).ok_or(RuleError::NoUsername)?;
        let password = info.password.clone().or_else(|| Some("unknown".to_owned()));
        let bare = User::from_info(name, &UserInfo { password, ..info.clone() }, None)?;
        let mut user = bare.clone();
        user.merge(acl)?;
        let is_copy = true;
        let mut warnings = Vec::from_iter(ineffective::check_request(&user, acl, cluster, is_copy)?);
        warnings.extend(surprises::of_change(&bare, &user, acl)?);
        Ok(Preview { user: user.info(false), acl: user.acl("").unwrap_or_default(), warnings })
    }
}
