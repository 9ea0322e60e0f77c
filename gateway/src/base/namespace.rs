//! Maps between the names that a client with a *namespace* uses and the *full names* that brokers know. The full names
//! are those of Apache's remoting clients: `live%orders` for a topic or a group, and `%DLQ%live%billing` for a retry or
//! dead-letter topic.
//!
//! [`qualify`] rewrites a request as soon as it is decoded, so handlers see only full names. A rewritten [`Resource`]
//! keeps the namespace that was inserted, by which [`as_given`] undoes that for a response.
use crate::api::{
    AckMessageRequest, ChangeInvisibleDurationRequest, EndTransactionRequest, ForwardMessageToDeadLetterQueueRequest,
    HeartbeatRequest, Message, NotifyClientTerminationRequest, PubSub, QueryAssignmentRequest, QueryRouteRequest,
    RecallMessageRequest, ReceiveMessageRequest, Resource, SendMessageRequest, Settings, SyncLiteSubscriptionRequest,
};
use uringmq_proto::names;

const SEPARATOR: &str = "%";

/// A message that names topics or groups.
pub(crate) trait Named {
    fn visit(&mut self, visitor: impl FnMut(&mut Resource));
}

macro_rules! named {
    ($($request:ty: $($field:ident),+;)*) => {$(
        impl Named for $request {
            fn visit(&mut self, visitor: impl FnMut(&mut Resource)) {
                [$(&mut self.$field),+].into_iter().flatten().for_each(visitor);
            }
        }
    )*};
}

named! {
    AckMessageRequest: topic, group;
    ChangeInvisibleDurationRequest: topic, group;
    EndTransactionRequest: topic;
    ForwardMessageToDeadLetterQueueRequest: topic, group;
    HeartbeatRequest: group;
    NotifyClientTerminationRequest: group;
    QueryAssignmentRequest: topic, group;
    QueryRouteRequest: topic;
    RecallMessageRequest: topic;
    SyncLiteSubscriptionRequest: topic, group;
}

impl Named for SendMessageRequest {
    fn visit(&mut self, visitor: impl FnMut(&mut Resource)) {
        self.messages.iter_mut().flat_map(|message| &mut message.topic).for_each(visitor);
    }
}

impl Named for ReceiveMessageRequest {
    fn visit(&mut self, visitor: impl FnMut(&mut Resource)) {
        let topic = self.message_queue.iter_mut().flat_map(|queue| &mut queue.topic);
        topic.chain(&mut self.group).for_each(visitor);
    }
}

impl Named for Settings {
    fn visit(&mut self, visitor: impl FnMut(&mut Resource)) {
        match &mut self.pub_sub {
            Some(PubSub::Publishing(publishing)) => publishing.topics.iter_mut().for_each(visitor),
            Some(PubSub::Subscription(subscription)) => {
                let topics = subscription.subscriptions.iter_mut().flat_map(|entry| &mut entry.topic);
                topics.chain(&mut subscription.group).for_each(visitor);
            }
            None => {}
        }
    }
}

/// Splits a name where a namespace belongs: after the prefix of a retry or dead-letter topic, or else at its start.
fn split(name: &str) -> (&str, &str) {
    let rest = names::strip_retry_or_dlq(name).unwrap_or(name);
    name.split_at(name.len() - rest.len())
}

/// Returns `None` if `full` is not a name in `namespace`.
fn short_name(namespace: &str, full: &str) -> Option<String> {
    if namespace.is_empty() {
        return None;
    }
    let (prefix, rest) = split(full);
    Some([prefix, rest.strip_prefix(namespace)?.strip_prefix(SEPARATOR)?].concat())
}

/// Returns `None` if `name` is its own full name: it is the system's, or has the namespace already. A blank name stays
/// too, so that it is refused.
fn full_name(namespace: &str, name: &str) -> Option<String> {
    let is_system = || names::is_system_topic(name) || name.starts_with(names::SYSTEM_GROUP_PREFIX);
    if namespace.is_empty() || name.is_empty() || is_system() || short_name(namespace, name).is_some() {
        return None;
    }
    let (prefix, rest) = split(name);
    Some([prefix, namespace, SEPARATOR, rest].concat())
}

/// Gives a resource its full name. `of_call` is the namespace in the call's metadata. It counts if the resource names
/// none, because the Node.js client sends a consumer's namespace only there.
pub(crate) fn qualify(resource: &mut Resource, of_call: &str) {
    if resource.resource_namespace.is_empty() {
        resource.resource_namespace.push_str(of_call);
    }
    match full_name(&resource.resource_namespace, &resource.name) {
        Some(full) => resource.name = full,
        None => resource.resource_namespace.clear(),
    }
}

/// Takes the names of a request as full names, whatever their namespace.
pub(crate) fn ignore(request: &mut impl Named) {
    request.visit(|resource| resource.resource_namespace.clear());
}

/// The inverse of [`qualify`].
pub(crate) fn as_given(mut resource: Resource) -> Resource {
    if let Some(short) = short_name(&resource.resource_namespace, &resource.name) {
        resource.name = short;
    }
    resource
}

/// Undoes [`qualify`] for all names, in a message that returns to the client.
pub(crate) fn restore(message: &mut impl Named) {
    message.visit(|resource| *resource = as_given(std::mem::take(resource)));
}

/// Shortens the full names in a message for a client of `namespace`. Names outside that namespace stay.
pub(crate) fn shorten_message(message: &mut Message, namespace: &str) {
    if let Some(topic) = &mut message.topic
        && let Some(name) = short_name(namespace, &topic.name)
    {
        *topic = Resource { resource_namespace: namespace.to_owned(), name };
    }
    if let Some(origin) = message.system_properties.as_mut().and_then(|system| system.dead_letter_queue.as_mut())
        && let Some(name) = short_name(namespace, &origin.topic)
    {
        origin.topic = name;
    }
}

/// As [`shorten_message`], for a message that was received from `topic`, the result of [`qualify`].
pub(crate) fn show_as(message: &mut Message, topic: &Resource) {
    shorten_message(message, &topic.resource_namespace);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_get_the_forms_of_remoting_clients_and_return_as_given() {
        // The resource's namespace, the call's, the name, and the full name.
        for (own, of_call, name, full) in [
            ("", "", "t", "t"),
            ("", "", "live%t", "live%t"),
            ("live", "", "t", "live%t"),
            ("", "live", "t", "live%t"),
            ("live", "test", "t", "live%t"),
            ("live", "", "live%t", "live%t"),
            ("live", "", "lively%t", "live%lively%t"),
            ("test", "", "live%t", "test%live%t"),
            ("live", "", "%DLQ%g", "%DLQ%live%g"),
            ("live", "", "%RETRY%g", "%RETRY%live%g"),
            ("live", "", "%DLQ%live%g", "%DLQ%live%g"),
            ("live", "", "TBW102", "TBW102"),
            ("live", "", "CID_RMQ_SYS_TRANS", "CID_RMQ_SYS_TRANS"),
            ("live", "", "", ""),
        ] {
            let mut resource = Resource { resource_namespace: own.to_owned(), name: name.to_owned() };
            qualify(&mut resource, of_call);
            assert_eq!(resource.name, full, "{own} {of_call} {name}");
            assert_eq!(as_given(resource).name, name, "{own} {of_call} {name}");
        }
    }
}
