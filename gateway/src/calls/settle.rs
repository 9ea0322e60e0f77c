//! Handles `AckMessage`, `ChangeInvisibleDuration` and `ForwardMessageToDeadLetterQueue`.
use super::{Call, Reply, each, overall};
use crate::api::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Code, ForwardMessageToDeadLetterQueueRequest, Resource,
};
use crate::base::check;
use crate::base::fault::{Outcome, refuse, status_of};
use crate::clients::client::Client;
use crate::clients::client::handle::{Handle, Subject};
use std::sync::Arc;

const ENTRIES_MAX: usize = 1024;
/// The estimated memory of one acknowledgement in progress.
const ENTRY_BYTES: usize = 2048;

fn subject_of(call: &Call, group: &Option<Resource>, topic: &Option<Resource>) -> Outcome<Arc<Subject>> {
    let (topic, group) = (check::topic(topic)?, check::group(group)?);
    call.caller.may_consume(group, topic)?;
    Ok(Arc::new(Subject { group: group.to_owned(), topic: topic.to_owned() }))
}

fn handle_of(subject: Arc<Subject>, text: &str, lite_topic: &Option<String>) -> Outcome<Handle> {
    Ok(Handle::new(subject, check::optional_lite_topic(lite_topic)?, text.to_owned()))
}

pub(crate) async fn ack_message(call: &Call, request: AckMessageRequest) -> Outcome<Reply> {
    let (subject, count) = (subject_of(call, &request.group, &request.topic)?, request.entries.len());
    if !(1..=ENTRIES_MAX).contains(&count) {
        return refuse(Code::BadRequest, format!("the request has {count} entries, not 1 to {ENTRIES_MAX}"));
    }
    let (client, _charge) = (call.client()?, call.cluster.budgets.requests.take(count * ENTRY_BYTES)?);
    let outcomes = each(request.entries.iter().map(|entry| acknowledge(&client, subject.clone(), entry))).await;
    let result = |(entry, outcome): (AckMessageEntry, _)| AckMessageResultEntry {
        message_id: entry.message_id,
        receipt_handle: entry.receipt_handle,
        status: Some(status_of(&outcome)),
    };
    let entries = Vec::from_iter(request.entries.into_iter().zip(outcomes).map(result));
    Ok(Reply::of(overall(entries.iter().map(|entry| &entry.status)), |status| AckMessageResponse { status, entries }))
}

async fn acknowledge(client: &Arc<Client>, subject: Arc<Subject>, entry: &AckMessageEntry) -> Outcome<()> {
    let claim = client.renewals.claim(handle_of(subject, &entry.receipt_handle, &entry.lite_topic)?).await;
    let outcome = claim.handle().acknowledge(client).await;
    claim.settle(outcome).inspect(|()| client.prefetch.record_acknowledgement())
}

/// Changes a message's invisible time. A failed response echoes the request's receipt handle, because clients adopt the
/// returned handle regardless of the status.
pub(crate) async fn change_invisible_duration(call: &Call, request: ChangeInvisibleDurationRequest) -> Outcome<Reply> {
    let changed = change(call, &request).await;
    let (status, receipt_handle) = (status_of(&changed), changed.map_or(request.receipt_handle, |handle| handle.text));
    Ok(Reply::of(status, |status| ChangeInvisibleDurationResponse { status, receipt_handle }))
}

async fn change(call: &Call, request: &ChangeInvisibleDurationRequest) -> Outcome<Handle> {
    let handle =
        handle_of(subject_of(call, &request.group, &request.topic)?, &request.receipt_handle, &request.lite_topic)?;
    let (invisible_ms, client) = (check::invisible_ms(&request.invisible_duration, 0)?, call.client()?);
    let claim = client.renewals.claim(handle).await;
    let outcome = claim.handle().change(&client, invisible_ms, request.suspend()).await;
    claim.settle(outcome)
}

pub(crate) async fn forward_to_dead_letters(
    call: &Call,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Outcome<Reply> {
    let handle =
        handle_of(subject_of(call, &request.group, &request.topic)?, &request.receipt_handle, &request.lite_topic)?;
    let client = call.client()?;
    let claim = client.renewals.claim(handle).await;
    let failures = Some(request.delivery_attempt).filter(|attempt| *attempt > 0);
    let outcome = claim.handle().dead_letter(&client, failures).await;
    claim.settle(outcome).map(|()| Reply::ok())
}
