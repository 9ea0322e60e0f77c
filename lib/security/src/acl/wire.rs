//! The JSON bodies of the `AUTH_*` user and ACL requests. The stored table uses the same types.
use serde::{Deserialize, Serialize};
use uringmq_proto::body::identity::RandomId;

/// An `AUTH_LIST_ACL` request with this field gets no policies. Its response has the same field, with a line for each
/// stored entry that can never match.
pub const INEFFECTIVE_FIELD: &str = "uringmqIneffective";
/// Marks a request's policy as a copy from another broker. It is stored even if its entries can never match.
pub const COPY_FIELD: &str = "uringmqCopy";
/// The [`fingerprint`](super::fingerprint) of the policies from which a request's entries were computed. If they have
/// changed since, the response is `SYSTEM_BUSY`.
pub const BASED_ON_FIELD: &str = "uringmqBasedOn";
/// UringMQ only: a field of `AUTH_UPDATE_USER` which says that `initAuthenticationUser` will get this password.
pub const AS_INITIAL_FIELD: &str = "asInitialUser";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserInfo {
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    pub user_type: Option<String>,
    pub user_status: Option<String>,
    /// See [`User::login_id`](super::User::login_id). It accompanies the password, and requests cannot set it.
    #[serde(default, rename = "uringmqLoginId", skip_serializing_if = "Option::is_none")]
    pub login_id: Option<RandomId>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct AclInfo {
    pub subject: Option<String>,
    pub policies: Option<Vec<PolicyInfo>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyInfo {
    pub policy_type: Option<String>,
    pub entries: Option<Vec<EntryInfo>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EntryInfo {
    pub resource: Option<String>,
    pub actions: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ips: Option<Vec<String>>,
    pub decision: Option<String>,
}
