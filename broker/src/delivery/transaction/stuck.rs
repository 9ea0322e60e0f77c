//! Names the producer groups whose transactions stay open, as findings. Such a transaction waits without a limit.
use std::cell::RefCell;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::transaction::stuck::{Groups, grpc_sender};
use uringmq_broker_shard::Shard;
use uringmq_proto::record::Record;

/// What the current check pass has found.
#[derive(Default)]
pub(super) struct Stuck {
    /// The producer groups that the pass could not ask.
    unanswered: RefCell<Groups>,
    /// The hosts of the gRPC producers that it could not ask.
    unanswered_grpc: RefCell<Groups>,
    /// The groups that have left many checks of a message without an outcome.
    undecided: RefCell<Groups>,
}

impl Stuck {
    pub(super) fn add_unanswered(&self, half: &Record<'_>) {
        match grpc_sender(half) {
            Some(host) => self.unanswered_grpc.borrow_mut().insert(&host.to_string(), half),
            None => self.unanswered.borrow_mut().add(half),
        }
    }

    pub(super) fn add_undecided(&self, half: &Record<'_>) {
        self.undecided.borrow_mut().add(half);
    }

    /// Sets or clears the findings, by what the last pass has found.
    pub(super) fn report(&self, shard: &Shard) {
        let unanswered = self.unanswered.take().into_text().map(|groups| {
            format!(
                "open transactions wait for a producer that can answer their checks, in the producer groups {groups}. Start \
                 a producer of the group, and let it send to that topic: a Java producer does not connect before its first send"
            )
        });
        let unanswered_grpc = self.unanswered_grpc.take().into_text().map(|hosts| {
            format!(
                "open transactions wait for the gRPC producers on the hosts {hosts}, which have no telemetry stream for \
                 their checks. Start or restart these producers: some clients do not open the stream again after their \
                 gateway has stopped. Behind nginx, raise grpc_read_timeout and client_body_timeout to 1h"
            )
        });
        let undecided = self.undecided.take().into_text().map(|groups| {
            format!(
                "many checks have not decided some transactions of the producer groups {groups}; look at their checkers"
            )
        });
        for (finding, text) in
            [("transactions", unanswered), ("grpcTransactions", unanswered_grpc), ("undecided", undecided)]
        {
            match text {
                Some(text) => shard.findings.set(finding, Level::Warning, text),
                None => shard.findings.clear(finding),
            }
        }
    }
}
