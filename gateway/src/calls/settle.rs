//! Handles `AckMessage`, `ChangeInvisibleDuration` and `ForwardMessageToDeadLetterQueue`.
use super::retries::{self, GivenUp};
use super::{Call, Reply, each, overall, trace};
use crate::api::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Code, ForwardMessageToDeadLetterQueueRequest, Resource,
};
use crate::base::check;
use crate::base::fault::{Outcome, refuse, status_of};
use crate::clients::client::Client;
use crate::clients::client::handle::{Handle, Reason, Subject};
use crate::clients::quirks::Quirks;
use crate::cluster::group::Group;
use crate::cluster::traces::record::Ending;
use std::sync::Arc;
use std::time::Instant;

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
    if outcome.is_ok() {
        trace::settled(client, &claim.handle().subject, &entry.receipt_handle, &entry.message_id, Ending::Success);
    }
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
    let client = call.client()?;
    let asked_ms = check::invisible_ms(&request.invisible_duration, 0);
    // A suspension is no failure, and its time is the application's.
    let failed = if request.suspend() { None } else { handle.pushed() };
    let (invisible_ms, reason) = match failed {
        Some(pushed) => {
            let (_, group) = Box::pin(group_of(call, &handle)).await?;
            retries::pause(Quirks::of(client.language), &group, pushed, asked_ms.ok())
        }
        None if request.suspend() => (asked_ms?, Reason::Suspension),
        None => (asked_ms?, Reason::Application),
    };
    let claim = client.renewals.claim(handle).await;
    let outcome = claim.handle().change(&client, invisible_ms, reason).await;
    if failed.is_some() && outcome.is_ok() {
        trace::settled(&client, &claim.handle().subject, &request.receipt_handle, &request.message_id, Ending::Failure);
    }
    claim.settle(outcome)
}

pub(crate) async fn forward_to_dead_letters(
    call: &Call,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Outcome<Reply> {
    let handle =
        handle_of(subject_of(call, &request.group, &request.topic)?, &request.receipt_handle, &request.lite_topic)?;
    let client = call.client()?;
    let given_up = GivenUp::of(&request);
    let pause_ms = pause_instead(call, &handle, &given_up).await?;
    let claim = client.renewals.claim(handle).await;
    let outcome = match pause_ms {
        Some(pause_ms) => retry(&client, claim.handle(), pause_ms).await,
        None => claim.handle().dead_letter(&client, Some(given_up.attempts).filter(|count| *count > 0)).await,
    };
    if outcome.is_ok() {
        let ending = if pause_ms.is_some() { Ending::Failure } else { Ending::DeadLetter };
        trace::settled(&client, &claim.handle().subject, &request.receipt_handle, &request.message_id, ending);
    }
    claim.settle(outcome).map(|()| Reply::ok())
}

/// The pause before a retry, if a push consumer has given a message up before its group does.
async fn pause_instead(call: &Call, handle: &Handle, given_up: &GivenUp) -> Outcome<Option<i64>> {
    if !handle.pushed().is_some_and(|pushed| given_up.may_be_early(pushed)) {
        return Ok(None);
    }
    let (address, cached) = group_of(call, handle).await?;
    if let Some(pause_ms) = given_up.pause_ms(&cached) {
        return Ok(Some(pause_ms));
    }
    // The limit may just have been raised, and a dead letter is final.
    let current = call.cluster.refreshed_group(&address, &handle.subject.group).await?;
    Ok(given_up.pause_ms(&current))
}

/// A message whose handle has expired comes again anyway, and a refusal would make the client repeat its call for ever.
async fn retry(client: &Client, handle: &Handle, pause_ms: i64) -> Outcome<()> {
    match handle.change(client, pause_ms, Reason::Failure).await {
        Err(fault) if fault.code != Code::InvalidReceiptHandle => Err(fault),
        _ => Ok(()),
    }
}

/// The address of the master that has the handle's message, and its configuration of the group. Waits for a failover.
async fn group_of(call: &Call, handle: &Handle) -> Outcome<(String, Arc<Group>)> {
    let (broker, topic) = (handle.broker()?, &handle.subject.topic);
    let since = Instant::now();
    let mut route = call.cluster.route(topic).await?;
    loop {
        let found = async {
            let address = route.master_of(broker)?;
            call.cluster.group(address, &handle.subject.group).await.map(|group| (address.to_owned(), group))
        };
        match found.await {
            Err(fault) if fault.is_unsent => {
                route = call.cluster.await_failover(topic, since, call.timeout()).await.ok_or(fault)?;
            }
            outcome => return outcome,
        }
    }
}
