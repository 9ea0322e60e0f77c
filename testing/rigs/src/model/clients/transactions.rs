//! The transactions of the producer of the model rig, in both protocols: their outcomes, and the responses to the
//! broker's checks.
//!
//! The broker checks an open transaction by a request to the producer. Those requests wait in the connections until the
//! run calls `serve_checks`. A transaction that the sequence has not decided yet is reported as unknown.
use super::link::{Link, field, records};
use super::session::Session;
use super::{id_in, unique_key};
use crate::model::ops::{Decision, Topic};
use crate::model::reference::Id;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::GROUP;
use uringmq_gateway::api::*;
use uringmq_proto::codes::request;
use uringmq_proto::headers::transaction::EndTransaction;
use uringmq_proto::message::sys_flag;

/// Identifies a half message in the request that ends its transaction.
#[derive(Clone)]
pub(super) enum Transaction {
    Remoting { queue_offset: i64, log_offset: i64 },
    Grpc { topic: Option<Resource>, transaction_id: String },
}

#[derive(Default)]
pub(super) struct Transactions {
    pub(super) open: VecDeque<(Id, Transaction)>,
    /// The topics to which half messages were sent over gRPC.
    pub(super) published: BTreeSet<Topic>,
    decided: BTreeMap<Id, Decision>,
    last_ended: Option<(Id, Transaction)>,
}

impl Transactions {
    pub(super) fn decide(
        &mut self,
        link: &mut Link,
        session: &Session,
        decision: Decision,
    ) -> Result<Option<(Id, Decision)>, BenchError> {
        let Some((id, transaction)) = self.open.pop_front() else { return Ok(None) };
        let decision = *self.decided.entry(id).or_insert(decision);
        if decision != Decision::CommitOnCheck {
            self.last_ended = Some((id, transaction.clone()));
            self.end(link, session, id, transaction, TransactionSource::Client)?;
        }
        Ok(Some((id, decision)))
    }

    pub(super) fn decide_again(&self, link: &mut Link, session: &Session) -> Result<(), BenchError> {
        let Some((id, transaction)) = self.last_ended.clone() else { return Ok(()) };
        self.end(link, session, id, transaction, TransactionSource::Client)
    }

    /// Reports a transaction's outcome to the broker. Like a real producer, this does not retry, and relies on the
    /// broker's transaction checks instead.
    fn end(
        &self,
        link: &mut Link,
        session: &Session,
        id: Id,
        transaction: Transaction,
        source: TransactionSource,
    ) -> Result<(), BenchError> {
        let message_id = unique_key(id);
        let (commit_or_rollback, resolution) = match self.decided.get(&id) {
            None => (sys_flag::TRANSACTION_NONE, TransactionResolution::Unspecified),
            Some(Decision::Rollback) => (sys_flag::TRANSACTION_ROLLBACK, TransactionResolution::Rollback),
            Some(_) => (sys_flag::TRANSACTION_COMMIT, TransactionResolution::Commit),
        };
        match transaction {
            Transaction::Remoting { queue_offset, log_offset } => {
                let header = EndTransaction {
                    producer_group: GROUP,
                    tran_state_table_offset: queue_offset,
                    commit_log_offset: log_offset,
                    commit_or_rollback,
                    from_transaction_check: source == TransactionSource::ServerCheck,
                    msg_id: &message_id,
                    transaction_id: Some(&message_id),
                    topic: None,
                };
                link.write_oneway(request::END_TRANSACTION, &header.ext(), b"")
            }
            Transaction::Grpc { topic, transaction_id } => {
                let mut request = EndTransactionRequest { topic, message_id, transaction_id, ..Default::default() };
                request.set_resolution(resolution);
                request.set_source(source);
                session.call::<StatusResponse>("EndTransaction", &request).map(drop)
            }
        }
    }

    pub(super) fn serve_checks(&self, link: &mut Link, session: &mut Session) -> Result<(), BenchError> {
        let heartbeat = json!({"clientID": GROUP, "producerDataSet": [{"groupName": GROUP}]});
        link.succeed(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes())?;
        for check in std::mem::take(&mut link.checks) {
            let (queue_offset, log_offset) =
                (field(&check, "tranStateTableOffset")?, field(&check, "commitLogOffset")?);
            for record in records(&check.body)? {
                self.end(
                    link,
                    session,
                    id_in(record.body)?,
                    Transaction::Remoting { queue_offset, log_offset },
                    TransactionSource::ServerCheck,
                )?;
            }
        }
        if self.published.is_empty() {
            return Ok(());
        }
        let topics = self.published.iter().filter_map(|topic| Resource::named(topic.name())).collect();
        let pub_sub = Some(PubSub::Publishing(Publishing { topics, ..Default::default() }));
        let client_type = ClientType::Producer.into();
        session.exchange(Settings { client_type: Some(client_type), pub_sub, ..Default::default() })?;
        session.succeed("Heartbeat", &HeartbeatRequest { group: None, client_type })?;
        for RecoverOrphanedTransactionCommand { message, transaction_id } in std::mem::take(&mut session.checks) {
            let Message { topic, body, .. } = message.unwrap_or_default();
            self.end(
                link,
                session,
                id_in(&body)?,
                Transaction::Grpc { topic, transaction_id },
                TransactionSource::ServerCheck,
            )?;
        }
        Ok(())
    }
}
