//! Authenticates and authorizes a caller from the call's metadata. Brokers authorize each request again, based on the
//! data it accesses. The gateway also checks topic and group names, because some calls reach no broker, and because a
//! remote broker may not take the client's address from the gateway (`cluster/links.rs`).
use crate::api::{Code, header};
use crate::base::fault::{Fault, Outcome, refuse};
use crate::base::namespace::{self, Named};
use crate::base::peer::Peer;
use http::HeaderMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use uringmq_proto::command::language_code;
use uringmq_proto::names;
use uringmq_security::acl::{self, AclStore, Actions, Entry, Kind, User};

const CLIENT_ID_BYTES_MAX: usize = 255;
const NAMESPACE_HEADER: &str = "x-mq-namespace";
/// A longer namespace fits into no name. It is refused before it is copied into every name of a request.
const NAMESPACE_BYTES_MAX: usize = names::TOPIC_BYTES_MAX;

pub(crate) struct Caller {
    pub peer: Arc<Peer>,
    pub client_id: String,
    pub language: u8,
    /// The major and minor number of the client's release, or zeros.
    pub release: [u16; 2],
    /// The authenticated user. `None` if the call needs no signature.
    pub user: Option<Arc<User>>,
    /// The namespace in the call's metadata, or an empty text.
    header_namespace: String,
    /// The first namespace that [`Caller::qualify`] has put into a name.
    namespace: OnceLock<String>,
    needs_policy: bool,
    deadline: Option<Instant>,
}

impl Caller {
    pub(crate) fn of(headers: &HeaderMap, peer: Arc<Peer>, users: &AclStore) -> Outcome<Self> {
        let text = |name| headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
        let user = if users.authenticates() {
            authenticate(users, &peer, text(header::AUTHORIZATION), text(header::DATE_TIME)).map_err(|why| {
                users.why_incomplete().map_or_else(|| Fault::new(Code::Unauthorized, why), Fault::internal)
            })?
        } else {
            None
        };
        let client_id = text(header::CLIENT_ID).unwrap_or_default().trim();
        if !(1..=CLIENT_ID_BYTES_MAX).contains(&client_id.len()) {
            let why = format!("{} must have 1 to {CLIENT_ID_BYTES_MAX} bytes", header::CLIENT_ID);
            return refuse(Code::ClientIdRequired, why);
        }
        Ok(Caller {
            peer,
            client_id: client_id.to_owned(),
            language: language_code(text(header::LANGUAGE).unwrap_or_default()),
            release: text(header::VERSION).map_or([0, 0], release),
            header_namespace: text(NAMESPACE_HEADER).unwrap_or_default().to_owned(),
            namespace: OnceLock::new(),
            needs_policy: users.authorizes() && user.as_ref().is_some_and(|user| !user.is_super()),
            user,
            deadline: text(header::TIMEOUT).and_then(timeout).and_then(|left| Instant::now().checked_add(left)),
        })
    }

    /// The identity of a client from before a restart. It makes no calls.
    pub(crate) fn restored(peer: Arc<Peer>, client_id: String, language: u8, user: Option<Arc<User>>) -> Self {
        let (release, header_namespace, namespace) = Default::default();
        Caller {
            peer,
            client_id,
            language,
            release,
            user,
            header_namespace,
            namespace,
            needs_policy: true,
            deadline: None,
        }
    }

    /// Replaces the names in a request by their full names.
    pub(crate) fn qualify(&self, request: &mut impl Named) -> Outcome<()> {
        if self.header_namespace.len() > NAMESPACE_BYTES_MAX {
            return refuse(Code::BadRequest, format!("{NAMESPACE_HEADER} has more than {NAMESPACE_BYTES_MAX} bytes"));
        }
        request.visit(|resource| {
            namespace::qualify(resource, &self.header_namespace);
            if !resource.resource_namespace.is_empty() {
                self.namespace.get_or_init(|| resource.resource_namespace.clone());
            }
        });
        Ok(())
    }

    /// The namespace that has changed a name of this call.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.get().filter(|namespace| namespace.len() <= NAMESPACE_BYTES_MAX).map(String::as_str)
    }

    /// Adds to the refusal of a name that the client's namespace is a part of it.
    pub(crate) fn explain(&self, mut fault: Fault) -> Fault {
        use Code::{ConsumerGroupNotFound, IllegalConsumerGroup, IllegalTopic, TopicNotFound, Unauthorized};
        if let Some(namespace) = self.namespace()
            && matches!(
                fault.code,
                TopicNotFound | ConsumerGroupNotFound | IllegalTopic | IllegalConsumerGroup | Unauthorized
            )
        {
            let hint =
                format!(" (the namespace {namespace:?} is a part of each name, unless grpcIgnoreNamespace=true)");
            fault.message.push_str(&hint);
        }
        fault
    }

    /// Returns the time left until the call's deadline, if it has one.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Fails if the user has changed since the call began. A stream may outlive its user's password or permissions;
    /// after this error the client opens a new stream.
    pub(crate) fn check_unchanged(&self, users: &AclStore) -> Outcome<()> {
        match &self.user {
            Some(user) if users.table().user(user.name()) != Some(user) => {
                refuse(Code::Unauthorized, format!("User:{} has changed since this stream began.", user.name()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn may_consume(&self, group: &str, topic: &str) -> Outcome<()> {
        self.may_join(group)?;
        self.may_use(topic, Actions::SUB)
    }

    pub(crate) fn may_join(&self, group: &str) -> Outcome<()> {
        self.check(Kind::Group, group, Actions::SUB)
    }

    /// Checks the caller's permission on a topic. A group's consumers may also use that group's dead-letter and retry
    /// topics.
    pub(crate) fn may_use(&self, topic: &str, actions: Actions) -> Outcome<()> {
        let owner = names::strip_retry_or_dlq(topic);
        self.check(Kind::Topic, topic, actions)
            .or_else(|refusal| owner.map_or(Err(refusal), |group| self.may_join(group)))
    }

    fn check(&self, kind: Kind, name: &str, actions: Actions) -> Outcome<()> {
        let ip = self.peer.address.ip();
        match &self.user {
            Some(user) if self.needs_policy && !user.decide(kind, name, actions, ip).is_some_and(Entry::allows) => {
                let user = user.name();
                let needs = actions.names().join(" or ");
                let why =
                    format!("User:{user} has no permission to access {kind:?}:{name} from {ip}. It needs {needs}.");
                refuse(Code::Unauthorized, why)
            }
            _ => Ok(()),
        }
    }
}

/// Verifies a call's signature and returns its user, or `None` for an address on the ACL 1.0 whitelist.
///
/// `authorization` has the form `MQv2-HMAC-SHA1 Credential=NAME, SignedHeaders=x-mq-date-time, Signature=HEX`.
fn authenticate(
    users: &AclStore,
    peer: &Peer,
    authorization: Option<&str>,
    date: Option<&str>,
) -> Result<Option<Arc<User>>, String> {
    let parts = authorization.and_then(|text| text.split_once(' ')).map_or("", |(_, parts)| parts);
    let part = |key: &str| parts.split(',').find_map(|part| part.trim().strip_prefix(key));
    let name = part("Credential=").and_then(|credential| credential.split('/').next());
    let signature = part("Signature=").and_then(|text| hex::decode(text).ok()).unwrap_or_default();
    let date = date.filter(|text| is_date(text));
    let table = users.table();
    let signed = |user: &uringmq_security::signature::Credentials| {
        date.is_some_and(|date| user.signed_text(date.as_bytes(), &signature))
    };
    match table.identify_by(name, peer.address.ip(), signed) {
        Ok(acl::Caller::User(user)) => Ok(Some(user.clone())),
        Ok(acl::Caller::WhiteAddress) => Ok(None),
        Ok(acl::Caller::Anonymous) if users.admits_unsigned() => Ok(None),
        Ok(acl::Caller::Anonymous) => {
            Err("username cannot be null. The call is not signed: give the client credentials.".into())
        }
        Err(_) if date.is_none() => Err(format!("{} is missing, or is not a date", header::DATE_TIME)),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether the signed text looks like a date. Remoting requests are signed with the same key and hash, so without this
/// check one captured remoting request could authenticate any call. The date's age is not checked, because clients send
/// their local time labelled as UTC.
fn is_date(text: &str) -> bool {
    text.len() <= 40
        && text.contains('T')
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"TZ:+-.".contains(&byte))
}

fn release(version: &str) -> [u16; 2] {
    let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
    [(); 2].map(|()| numbers.next().unwrap_or(0))
}

/// Parses a `grpc-timeout` value: up to 8 digits followed by a unit letter.
fn timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count = u64::from(digits.parse::<u32>().ok()?);
    match unit {
        "H" => Some(Duration::from_secs(count * 3600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_in_every_unit() {
        let read = ["1H", "2M", "3S", "4m", "5000u", "6000000n", "", "S", "1x", "-1S", "1é"].map(timeout);
        let wanted = [3_600_000, 120_000, 3000, 4, 5, 6].map(|ms| Some(Duration::from_millis(ms)));
        assert_eq!((&read[..6], &read[6..]), (&wanted[..], &[None; 5][..]));
    }

    #[test]
    fn only_a_date_can_be_the_signed_text() {
        assert!(is_date("20261227T001500Z") && is_date("2026-12-27T00:15:00.123456789+00:00"));
        assert!(!is_date("aliceOrders0true") && !is_date("100234") && !is_date(""));
    }
}
