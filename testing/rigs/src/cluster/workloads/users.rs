//! The workload of the cluster rig that changes users and their policies. Each read also tries to send as the user,
//! even if it is deleted.
use super::keys::{Change, KEYS, Table};
use super::requests::SCRATCH;
use super::session::Session;
use crate::cluster::operation::Action;
use crate::cluster::secrets;
use serde_json::json;
use std::{fmt, mem};
use uringmq_proto::codes::{request, response};
use uringmq_security::signature::Credentials;

#[derive(Default)]
pub(super) struct Users {
    /// The last password read for each user.
    passwords: [String; KEYS],
}

#[derive(Default, PartialEq)]
pub(super) struct User {
    password: Option<String>,
    /// The decision of the user's policy on sending: `Allow` or `Deny`.
    decision: Option<String>,
    can_send: bool,
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [password, decision] = [&self.password, &self.decision].map(|text| text.as_deref().unwrap_or("none"));
        write!(f, "password {password}, policy {decision}, {} send", if self.can_send { "can" } else { "cannot" })
    }
}

fn can_send(session: &mut Session, user: Credentials) -> Option<bool> {
    let operator = mem::replace(&mut session.user, user);
    let sent = session.send_expecting(SCRATCH, 0, &[], &[response::NO_PERMISSION, response::FLUSH_SLAVE_TIMEOUT]);
    session.user = operator;
    Some(sent?.code != response::NO_PERMISSION)
}

impl Table for Users {
    type Value = User;

    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<User>> {
        let name = format!("Users{key}");
        let mut user = User::default();
        let found = session.query(request::AUTH_GET_USER, &[("username", name.as_str().into())], &[])?;
        if !found.is_null() {
            self.passwords[key] = found["password"].as_str().unwrap_or_default().to_owned();
            let acl = session.query(request::AUTH_GET_ACL, &[("subject", format!("User:{name}").into())], &[])?;
            user.password = Some(self.passwords[key].clone());
            user.decision = acl["policies"][0]["entries"][0]["decision"].as_str().map(str::to_owned);
        }
        user.can_send = can_send(session, Credentials::new(&name, &self.passwords[key]))?;
        Some((user != User::default()).then_some(user))
    }

    fn change(&mut self, session: &mut Session, key: usize, old: Option<User>) -> Option<Change<User>> {
        let name = format!("Users{key}");
        let password = Some(secrets::password(session.serial()));
        let named = [("username", name.as_str().into())];
        let subject = [("subject", format!("User:{name}").into())];
        let info = json!({"username": name, "password": password, "userType": "Normal"}).to_string();
        Some(match (old, fastrand::u8(..4)) {
            (None, _) => {
                session.change(request::AUTH_CREATE_USER, &named, info.as_bytes());
                (Action::Create, Some(User { password, ..User::default() }))
            }
            (Some(old), roll) if old.decision.is_none() || roll == 0 => {
                let decision = if old.can_send { "Deny" } else { "Allow" };
                let entry = json!({"resource": format!("Topic:{SCRATCH}"), "actions": ["Pub"], "decision": decision});
                let acl = json!({"policies": [{"policyType": "Custom", "entries": [entry]}]});
                let code = if old.decision.is_none() { request::AUTH_CREATE_ACL } else { request::AUTH_UPDATE_ACL };
                session.change(code, &subject, acl.to_string().as_bytes());
                (Action::SetPolicy, Some(User { decision: Some(decision.to_owned()), can_send: !old.can_send, ..old }))
            }
            (Some(old), 1) => {
                session.change(request::AUTH_UPDATE_USER, &named, info.as_bytes());
                (Action::Change, Some(User { password, ..old }))
            }
            (Some(old), 2) => {
                session.change(request::AUTH_DELETE_ACL, &subject, b"");
                (Action::DeletePolicy, Some(User { password: old.password, ..User::default() }))
            }
            _ => {
                session.change(request::AUTH_DELETE_USER, &named, b"");
                (Action::Delete, None)
            }
        })
    }
}
