//! The console's JSON API, and the access level that each call needs.
use crate::listener::Peer;
use crate::login::{LoginError, Password, USER};
use crate::replies::{self, JSON, Reply};
use crate::{Port, health};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tracing::{info, warn};
use uringmq_admin::cluster::messages::{ALWAYS, Message};
use uringmq_admin::cluster::reader::{Reader, Start};
use uringmq_admin::cluster::{Cluster, Outcome, views};
use uringmq_monitor::report::Scope;
use uringmq_monitor::watch::Seen;
use uringmq_proto::codes::response::TOPIC_NOT_EXIST;
use uringmq_proto::names;
use uringmq_security::signature::Credentials;

const FORM_BYTES_MAX: usize = 8 * 1024;
const MESSAGES_MAX: usize = 100;
const BODY_BYTES_SHOWN: usize = 32 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum AccessLevel {
    /// Viewing status. Needs a login only if the broker authenticates clients or enforces TLS.
    Look,
    /// Reading messages. Like `Look`, but a request from another host always needs a login.
    Read,
    /// Changing state. Always needs a login and a POST.
    Change,
}

/// The request parameters, from the query string of a GET or the body of a POST.
struct Form(HashMap<String, String>);

type View = fn(&Cluster, &Form) -> Outcome<Value>;

const CALLS: [(&str, AccessLevel, View); 10] = [
    ("overview", AccessLevel::Look, overview),
    ("latency", AccessLevel::Look, |cluster, _| Ok(json!(cluster.nodes()?))),
    ("topics", AccessLevel::Look, |cluster, _| Ok(views::topics(&cluster.reports(&Scope::All)?).into())),
    ("topic", AccessLevel::Look, |cluster, form| cluster.topic_view(form.need("name")?)),
    ("groups", AccessLevel::Look, |cluster, _| Ok(views::groups(&cluster.reports(&Scope::All)?).into())),
    ("group", AccessLevel::Look, |cluster, form| cluster.group_view(form.need("name")?, None)),
    ("messages", AccessLevel::Read, messages),
    ("trace", AccessLevel::Read, trace),
    ("dead-letters", AccessLevel::Read, dead_letters),
    ("resend", AccessLevel::Change, |cluster, form| {
        cluster.resend(form.need("group")?, form.need("id")?, form.get("to") == Some("topic"))
    }),
];

impl Form {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    fn need(&self, name: &str) -> Outcome<&str> {
        self.get(name).ok_or_else(|| format!("the field {name} is missing").into())
    }

    fn time(&self, name: &str) -> Outcome<Option<i64>> {
        self.get(name)
            .map(|text| text.parse().map_err(|_| format!("the field {name} is not a time in ms").into()))
            .transpose()
    }
}

type Refusal = (StatusCode, String);

fn internal_error(error: LoginError) -> Refusal {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

pub(crate) async fn respond(port: Arc<Port>, peer: Peer, request: Request<Incoming>) -> Reply {
    let refuse = |(status, why): Refusal| replies::reply(status, JSON, json!({"error": why}).to_string().into());
    let (head, body) = request.into_parts();
    let Ok(body) = Limited::new(body, FORM_BYTES_MAX).collect().await.map(|body| body.to_bytes()) else {
        return refuse((StatusCode::PAYLOAD_TOO_LARGE, format!("the body has more than {FORM_BYTES_MAX} bytes")));
    };
    let fields = if head.method == Method::POST { &body } else { head.uri.query().unwrap_or_default().as_bytes() };
    let form = Form(form_urlencoded::parse(fields).into_owned().collect());
    let permit = port.calls.clone().acquire_owned().await.expect("it is never closed");
    let seen = match health::query_status(&port.settings.servers[0], false).await {
        Ok(seen) => seen,
        Err(why) => return refuse((StatusCode::SERVICE_UNAVAILABLE, why)),
    };
    let work = move || call(&port, peer, &head, &form, *seen).map(|result| replies::held(result.to_string(), permit));
    let outcome = tokio::task::spawn_blocking(work).await.expect("a panic ends the process");
    outcome.map_or_else(refuse, |body| replies::reply(StatusCode::OK, JSON, body))
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// Whether the request originates on this host. A loopback peer is not enough: `Host` is checked against DNS rebinding,
/// and forwarding headers reveal a local proxy that relays a remote client.
fn is_local(peer: Peer, head: &Parts) -> bool {
    let host = header(head, "host").and_then(|host| host.parse::<hyper::http::uri::Authority>().ok());
    let is_loopback = |name: &str| {
        name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let is_relayed =
        ["forwarded", "x-forwarded-for", "x-real-ip", "via"].iter().any(|name| head.headers.contains_key(*name));
    peer.ip.is_loopback() && host.is_some_and(|host| is_loopback(host.host())) && !is_relayed
}

fn call(port: &Port, peer: Peer, head: &Parts, form: &Form, seen: Seen) -> Result<Value, Refusal> {
    let (password, broker) = port.settings.console.as_ref().zip(seen.broker).expect("only a broker has a console");
    let (name, is_post, is_local) =
        (head.uri.path().trim_start_matches("/api/"), head.method == Method::POST, is_local(peer, head));
    // CSRF protection: another site can set a custom header only after a CORS preflight, which is never granted.
    if is_post && header(head, "x-requested-with") != Some("uringmq") {
        return Err((StatusCode::FORBIDDEN, "a POST needs the header X-Requested-With: uringmq".to_owned()));
    }
    if seen.transport.enforces_tls() && !peer.has_tls && !peer.ip.is_loopback() {
        return Err((StatusCode::FORBIDDEN, "this broker enforces TLS: open the console by https".to_owned()));
    }
    let admits = |user: &Credentials| password.admits(&broker.users, user).map_err(internal_error);
    // The console page sends `X-Console-Token`, leaving `Authorization` free for a reverse proxy's own login. Scripts
    // may use either header.
    let bearer = header(head, "authorization").and_then(|text| text.strip_prefix("Bearer "));
    let token = header(head, "x-console-token").or(bearer).unwrap_or_default();
    let mut user = port.sessions.user(token, Instant::now());
    if !user.as_ref().map_or(Ok(true), admits)? {
        port.sessions.close(token);
        user = None;
    }
    match (name, is_post) {
        ("session", false) => {
            return Ok(
                json!({"user": user.as_ref().map(Credentials::name), "hint": hint(password, broker.users.authenticates(), is_local)}),
            );
        }
        ("login", true) => return log_in(port, peer.ip, form, &admits),
        ("logout", true) => {
            port.sessions.close(token);
            return Ok(json!({}));
        }
        _ => {}
    }
    let found = CALLS.iter().find(|row| row.0 == name && (row.1 == AccessLevel::Change) == is_post);
    let (_, needs, view) = found.ok_or((StatusCode::NOT_FOUND, "there is no such call".to_owned()))?;
    let why = match needs {
        _ if user.is_some() => None,
        _ if broker.users.authenticates() || seen.transport.enforces_tls() => Some("This broker needs a login."),
        AccessLevel::Read if !is_local => Some("Reading messages from another host needs a login."),
        AccessLevel::Change => Some("A change needs a login."),
        AccessLevel::Look | AccessLevel::Read => None,
    };
    why.map_or(Ok(()), |why| Err((StatusCode::UNAUTHORIZED, why.to_owned())))?;
    let mut cluster =
        Cluster::new(&broker.namesrv, seen.transport, user.clone().filter(|_| broker.users.authenticates()));
    cluster.fallback = Some(broker.own.clone());
    let result = view(&cluster, form).map_err(|failure| (StatusCode::UNPROCESSABLE_ENTITY, failure.text))?;
    if *needs == AccessLevel::Change {
        info!(user = user.as_ref().map(Credentials::name), peer = %peer.ip, call = name, fields = ?form.0, "changed from the console");
    }
    let mut answer = json!({"problems": cluster.take_problems()});
    answer["result"] = result;
    Ok(answer)
}

fn hint(password: &Password, has_acl: bool, is_local: bool) -> String {
    match std::path::absolute(&password.file) {
        _ if has_acl => "Use the name and password of a super user.".to_owned(),
        _ if password.is_configured() => format!("The user is {USER}. Its password is the broker's consolePassword."),
        Ok(path) if is_local => format!("The user is {USER}. Its password is in {}", path.display()),
        _ => format!("The user is {USER}. Its password is in the file config/consolePassword of the broker's store."),
    }
}

fn log_in(
    port: &Port,
    from: IpAddr,
    form: &Form,
    admits: &dyn Fn(&Credentials) -> Result<bool, Refusal>,
) -> Result<Value, Refusal> {
    if !port.sessions.may_try(from, Instant::now()) {
        return Err((StatusCode::TOO_MANY_REQUESTS, "Too many failed logins. Try again in a minute.".to_owned()));
    }
    let user = Credentials::new(form.get("user").unwrap_or_default(), form.get("password").unwrap_or_default());
    if !admits(&user)? {
        warn!(peer = %from, "console login refused");
        return Err((StatusCode::FORBIDDEN, "The name or the password is wrong.".to_owned()));
    }
    let token = port.sessions.open(user, from, Instant::now()).map_err(internal_error)?;
    Ok(json!({"token": token}))
}

fn overview(cluster: &Cluster, _: &Form) -> Outcome<Value> {
    let reports = cluster.reports(&Scope::All)?;
    let (mut lags, nodes) = (views::lags(&reports, &Scope::All), cluster.nodes()?);
    let lag: u64 = lags.iter().filter_map(|row| row["lag"].as_u64()).sum();
    lags.retain(|row| row["lag"].as_u64() > Some(0));
    lags.truncate(10);
    let (sent, delivered): (u64, u64) =
        (nodes.iter().map(|node| node.sent.messages).sum(), nodes.iter().map(|node| node.delivered.messages).sum());
    Ok(
        json!({"brokers": Vec::from_iter(nodes.iter().map(views::node)), "inTotal": sent, "outTotal": delivered, "lag": lag, "lags": lags}),
    )
}

fn shown(messages: &[Message]) -> Value {
    messages.iter().map(|message| message.to_json(BODY_BYTES_SHOWN)).collect()
}

/// Returns the first messages in a time range, oldest first. Without a range, returns the latest messages, newest
/// first.
fn browse(cluster: &Cluster, topic: &str, from_ms: Option<i64>, to_ms: Option<i64>) -> Outcome<Value> {
    let (mut reader, mut found) = (Reader::new(cluster, topic), std::collections::VecDeque::new());
    let is_latest = from_ms.or(to_ms).is_none();
    reader
        .open_all(None, if is_latest { Start::Last(MESSAGES_MAX as i64) } else { Start::Time(from_ms.unwrap_or(0)) })?;
    // Bound the loop, because messages may arrive faster than they are read.
    let most = if is_latest { reader.queues() * MESSAGES_MAX } else { MESSAGES_MAX };
    for _ in 0..most {
        let Some(message) = reader.read()?.filter(|message| to_ms.is_none_or(|to_ms| message.stored_ms <= to_ms))
        else {
            break;
        };
        found.push_front(message.to_json(BODY_BYTES_SHOWN));
        found.truncate(MESSAGES_MAX);
    }
    Ok(if is_latest { found.into_iter().collect() } else { found.into_iter().rev().collect() })
}

fn messages(cluster: &Cluster, form: &Form) -> Outcome<Value> {
    let topic = form.need("topic")?;
    match (form.get("key"), form.get("id")) {
        (_, Some(id)) => Ok(shown(&cluster.find_by_id(topic, None, id.trim())?)),
        (Some(key), None) => Ok(shown(&cluster.search(topic, key, MESSAGES_MAX as i32)?)),
        (None, None) => browse(cluster, topic, form.time("from")?, form.time("to")?),
    }
}

fn trace(cluster: &Cluster, form: &Form) -> Outcome<Value> {
    let found = cluster.find_by_id(form.need("topic")?, None, form.need("id")?)?;
    let message = found.first().ok_or("the message has expired")?;
    let events = match cluster.trace(form.get("traceTopic").unwrap_or(names::TRACE_TOPIC), &message.id(), ALWAYS, 64) {
        Err(failure) if failure.code == Some(TOPIC_NOT_EXIST) => Vec::new(),
        events => events?,
    };
    Ok(json!({"events": events, "groups": cluster.progress_of(message)?}))
}

fn dead_letters(cluster: &Cluster, form: &Form) -> Outcome<Value> {
    browse(cluster, &names::dlq_topic(form.need("group")?), form.time("from")?, None)
}
