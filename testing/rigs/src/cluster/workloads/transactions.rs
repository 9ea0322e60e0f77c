//! The workload of the cluster rig that sends half messages, ends their transactions in the next step or when the
//! broker checks them, and reads the topic.
use super::Client;
use super::inbox::Inbox;
use super::requests::log_offset;
use super::session::Session;
use crate::cluster::operation::Action;
use crate::model::clients::{field, id_in, records, unique_key};
use serde_json::json;
use uringmq_bench::support::peer::GROUP;
use uringmq_proto::codes::request;
use uringmq_proto::headers::transaction::EndTransaction;
use uringmq_proto::message::{prop, sys_flag};

const TOPIC: &str = "Transactions";

struct Half {
    id: usize,
    queue_offset: i64,
    log_offset: i64,
    is_checked: bool,
}

#[derive(Default)]
pub(super) struct Transactions {
    inbox: Inbox,
    to_end: Vec<Half>,
}

fn commits(id: usize) -> bool {
    id % 3 != 1
}

fn waits_for_check(id: usize) -> bool {
    id % 5 == 1
}

fn end(session: &mut Session, half: &Half) -> Option<()> {
    let (action, commit_or_rollback) = if commits(half.id) {
        (Action::Commit, sys_flag::TRANSACTION_COMMIT)
    } else {
        (Action::Rollback, sys_flag::TRANSACTION_ROLLBACK)
    };
    let message_id = unique_key(half.id);
    let header = EndTransaction {
        producer_group: GROUP,
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: half.log_offset,
        commit_or_rollback,
        from_transaction_check: half.is_checked,
        msg_id: &message_id,
        transaction_id: Some(&message_id),
        topic: None,
    };
    session.change(request::END_TRANSACTION, &header.ext(), b"");
    session.record(action, half.id, &format!("half offset {}", half.queue_offset), 0)
}

impl Client for Transactions {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(TOPIC, 1)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let id = session.serial();
        let sent = session.send(TOPIC, id, &[(prop::TRAN_MSG, "true"), (prop::PGROUP, GROUP)]);
        let sent = session.record(Action::Send, id, TOPIC, 0).and(sent)?;
        self.inbox.awaited.extend(commits(id).then_some(id));
        if !waits_for_check(id) {
            let queue_offset = field(&sent, "queueOffset").ok()?;
            let log_offset = log_offset(&sent)?;
            self.to_end.push(Half { id, queue_offset, log_offset, is_checked: false });
        }
        Some(())
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        let heartbeat = json!({"clientID": TOPIC, "producerDataSet": [{"groupName": GROUP}]});
        session.succeed(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes())?;
        let is_complete = self.inbox.read(session, TOPIC)?;
        // Like a real producer, do not retry a failed `END_TRANSACTION` on the next master. That master must send a
        // transaction check.
        let mut halves = std::mem::take(&mut self.to_end);
        for check in session.take_checks() {
            let id = id_in(records(&check.body).ok()?.first()?.body).ok()?;
            let [queue_offset, log_offset] =
                ["tranStateTableOffset", "commitLogOffset"].map(|name| field(&check, name).ok());
            session.record(Action::Check, id, "", 0);
            halves.push(Half { id, queue_offset: queue_offset?, log_offset: log_offset?, is_checked: true });
        }
        halves.iter().try_for_each(|half| end(session, half)).map(|()| is_complete)
    }
}
