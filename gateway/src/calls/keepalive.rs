//! Keeps a producer's telemetry stream from looking idle. nginx cuts a stream on which either side has been silent for
//! 60 s, and the producer then gets no transaction checks until it opens another.
//!
//! The *probe* is a request to verify a message, which a producer answers with a refusal. The Python client answers no
//! command at all, so only the proxy's settings can keep its stream.
use super::Call;
use crate::api::{Command, PubSub, Settings, Status, VerifyMessageCommand};
use crate::clients::client::commands::{self, Stream};
use crate::clients::quirks::Quirks;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(25);

/// Sends probes for as long as `stream` is open, if its client needs them.
pub(super) fn start(call: &Call, settings: &Settings, stream: &Stream) {
    let is_producer = matches!(settings.pub_sub, Some(PubSub::Publishing(_)));
    // A client with several addresses answers on a new stream to each, and meanwhile reads no checks.
    let has_one_address = settings.access_point.as_ref().is_some_and(|given| given.addresses.len() == 1);
    if !(is_producer && has_one_address && Quirks::of(call.caller.language).needs_keepalive) {
        return;
    }
    // The stream ends when its last strong sender is dropped.
    let stream = stream.downgrade();
    let budget = call.cluster.budgets.responses.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(stream) = stream.upgrade() else { return };
            let probe = VerifyMessageCommand { nonce: "keepalive".to_owned(), message: None };
            // This fails only if the stream's queue is full, and so not idle.
            let _ = commands::send(&stream, &budget, Status::ok(), Some(Command::VerifyMessage(Box::new(probe))));
        }
    });
}
