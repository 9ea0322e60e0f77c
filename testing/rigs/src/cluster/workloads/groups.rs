//! Two workloads of the cluster rig, which change subscription groups and their request modes.
use super::keys::{Change, KEYS, Table};
use super::requests::{RETRIES, SCRATCH};
use super::session::Session;
use crate::cluster::operation::Action;
use serde_json::json;
use uringmq_proto::codes::{request, response};

/// The subscription group table. The value tracked for each group is its `retryMaxTimes`.
pub(super) struct Groups;

impl Table for Groups {
    type Value = u64;

    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<u64>> {
        let ext = [("group", format!("Groups{key}").into())];
        let absent = [response::SUBSCRIPTION_GROUP_NOT_EXIST];
        Some(session.query(request::GET_SUBSCRIPTIONGROUP_CONFIG, &ext, &absent)?["retryMaxTimes"].as_u64())
    }

    fn change(&mut self, session: &mut Session, key: usize, old: Option<u64>) -> Option<Change<u64>> {
        let name = format!("Groups{key}");
        let retries = session.serial();
        if old.is_some() && fastrand::u8(..3) == 0 {
            session.delete_group(&name);
            return Some((Action::Delete, None));
        }
        session.put_group(&name, retries);
        Some((if old.is_some() { Action::Change } else { Action::Create }, Some(retries as u64)))
    }
}

/// The message request mode table. The value tracked for each group is its mode and `popShareQueueNum`.
pub(super) struct Modes;

impl Table for Modes {
    type Value = String;

    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        (0..KEYS).try_for_each(|key| session.put_group(&format!("Modes{key}"), RETRIES))
    }

    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<String>> {
        let all = session.query(request::GET_ALL_MESSAGE_REQUEST_MODE, &[], &[])?;
        let row = &all["messageRequestModeMap"][SCRATCH][format!("Modes{key}")];
        Some(row["mode"].as_str().map(|mode| format!("{mode} {}", row["popShareQueueNum"])))
    }

    fn change(&mut self, session: &mut Session, key: usize, _: Option<String>) -> Option<Change<String>> {
        let mode = if fastrand::bool() { "POP" } else { "PULL" };
        let share = session.serial();
        let row =
            json!({"topic": SCRATCH, "consumerGroup": format!("Modes{key}"), "mode": mode, "popShareQueueNum": share});
        session.change(request::SET_MESSAGE_REQUEST_MODE, &[], row.to_string().as_bytes());
        Some((Action::Change, Some(format!("{mode} {share}"))))
    }
}
