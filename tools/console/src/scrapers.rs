//! Decides who may read `/metrics`, which names topics and groups. A server with logins or a `metricsToken` wants that
//! token, or the name and password of a user that may view the cluster.
use crate::listener::Peer;
use crate::replies::{self, Reply};
use crate::{Port, health};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use std::net::IpAddr;
use std::time::Instant;
use uringmq_monitor::watch::ServerStatus;
use uringmq_security::signature::Credentials;

const NEEDS_LOGIN: &str = "log in as a user with Get on the cluster, or send the metricsToken as a bearer token";

/// Returns the response to a request that must not get the metrics.
pub(crate) async fn refusal(port: &Port, peer: Peer, headers: &HeaderMap) -> Option<Reply> {
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let token = port.settings.metrics_token.of_user("");
    let bearer = header.strip_prefix("Bearer ").map(|given| Credentials::new("", given));
    if token.as_ref().zip(bearer).is_some_and(|(token, given)| token.matches(&given)) {
        return None;
    }
    let server = match health::query_status(&port.settings.servers[0], false).await {
        Ok(server) => server,
        Err(why) => return Some(replies::text(StatusCode::SERVICE_UNAVAILABLE, &why)),
    };
    if shows_metrics(&server, None, peer.ip) {
        return token.map(|_| unauthorized());
    }
    let Some(user) = basic_login(header) else { return Some(unauthorized()) };
    if server.transport.enforces_tls() && !peer.has_tls && !peer.ip.is_loopback() {
        return Some(replies::text(StatusCode::FORBIDDEN, "this server enforces TLS: log in by https"));
    }
    if !port.sessions.may_try(peer.ip, Instant::now()) {
        return Some(replies::text(StatusCode::TOO_MANY_REQUESTS, "too many failed logins; try again in a minute"));
    }
    if !shows_metrics(&server, Some(&user), peer.ip) {
        return Some(unauthorized());
    }
    port.sessions.succeeded(peer.ip);
    None
}

fn shows_metrics(server: &ServerStatus, given: Option<&Credentials>, peer: IpAddr) -> bool {
    let Some(broker) = &server.broker else { return server.transport.shows_metrics(given, peer) };
    let table = broker.users.table();
    let user = given.and_then(|given| table.logged_in(given));
    !broker.users.needs_login()
        || user.is_some_and(|user| !broker.users.authorizes() || user.may_view(&broker.own.cluster, peer))
}

/// The user of an `Authorization` header with the scheme `Basic`.
fn basic_login(header: &str) -> Option<Credentials> {
    let text = String::from_utf8(BASE64_STANDARD.decode(header.strip_prefix("Basic ")?).ok()?).ok()?;
    text.split_once(':').map(|(name, password)| Credentials::new(name, password))
}

fn unauthorized() -> Reply {
    let mut reply = replies::text(StatusCode::UNAUTHORIZED, NEEDS_LOGIN);
    reply.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"metrics\""));
    reply
}
