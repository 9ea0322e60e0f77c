//! Decides who may make which call of the console's JSON API. The calls themselves are in `uringmq_admin::calls`.
use crate::listener::Peer;
use crate::login::{Login, LoginError, Password, USER};
use crate::replies::{self, JSON, Reply};
use crate::{Port, health, rights};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tracing::{info, warn};
use uringmq_admin::calls::{Access, Call};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::audit::Action;
use uringmq_admin::cluster::inflation::BodyLimit;
use uringmq_config::settings::security::shown;
use uringmq_monitor::watch::ServerStatus;
use uringmq_proto::codes::response::NO_PERMISSION;
use uringmq_security::acl::AclStore;
use uringmq_security::signature::Credentials;

const FORM_BYTES_MAX: usize = 8 * 1024;
/// The maximum size of a POST body from a logged-in user. It is large because an import uploads whole messages.
const UPLOAD_BYTES_MAX: usize = 16 << 20;
/// The size to which a call decompresses a message body: twice the default `maxMessageSize`. Calls run in the broker's
/// process, and a download holds its body about four times.
const INFLATED_BYTES_MAX: usize = 8 << 20;
/// The fields that are left out of the log, because they hold messages.
const CONTENTS: [&str; 3] = ["body", "lines", "properties"];
const LOGGED_CHARS_MAX: usize = 300;

/// The request parameters, from the query string of a GET or the body of a POST.
type Form = HashMap<String, String>;

type Refusal = (StatusCode, String);

fn internal_error(error: LoginError) -> Refusal {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

pub(crate) async fn respond(port: Arc<Port>, peer: Peer, request: Request<Incoming>) -> Reply {
    let refuse = |(status, why): Refusal| replies::reply(status, JSON, json!({"error": why}).to_string().into());
    let (head, body) = request.into_parts();
    // A large body is read only while holding a permit, which bounds memory. Only a logged-in user gets the permit this
    // early, so that a slow anonymous upload cannot block other calls.
    let acquire = async || port.calls.clone().acquire_owned().await.expect("the semaphore is never closed");
    let may_upload = head.method == Method::POST && port.sessions.login(token(&head), Instant::now()).is_some();
    let (permit, bytes_max) =
        if may_upload { (Some(acquire().await), UPLOAD_BYTES_MAX) } else { (None, FORM_BYTES_MAX) };
    let Ok(body) = Limited::new(body, bytes_max).collect().await.map(|body| body.to_bytes()) else {
        return refuse((StatusCode::PAYLOAD_TOO_LARGE, format!("the body has more than {bytes_max} bytes")));
    };
    let fields = if head.method == Method::POST { &body } else { head.uri.query().unwrap_or_default().as_bytes() };
    let form: Form = form_urlencoded::parse(fields).into_owned().collect();
    let permit = match permit {
        Some(permit) => permit,
        None => acquire().await,
    };
    let server_status = match health::query_status(&port.settings.servers[0], false).await {
        Ok(server_status) => server_status,
        Err(why) => return refuse((StatusCode::SERVICE_UNAVAILABLE, why)),
    };
    let work =
        move || call(&port, peer, &head, &form, *server_status).map(|result| replies::held(result.to_string(), permit));
    let outcome = tokio::task::spawn_blocking(work).await.expect("a panic ends the process");
    outcome.map_or_else(refuse, |body| replies::reply(StatusCode::OK, JSON, body))
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// The console page sends `X-Console-Token`, leaving `Authorization` free for a reverse proxy's own login. Scripts may
/// use either header.
fn token(head: &Parts) -> &str {
    let bearer = header(head, "authorization").and_then(|text| text.strip_prefix("Bearer "));
    header(head, "x-console-token").or(bearer).unwrap_or_default()
}

fn is_relayed(head: &Parts) -> bool {
    ["forwarded", "x-forwarded-for", "x-real-ip", "via"].iter().any(|name| head.headers.contains_key(*name))
}

/// Whether the request originates on this host. A loopback peer is not enough: `Host` is checked against DNS rebinding,
/// and forwarding headers reveal a local proxy that relays a remote client.
fn is_local(peer: Peer, head: &Parts) -> bool {
    let host = header(head, "host").and_then(|host| host.parse::<hyper::http::uri::Authority>().ok());
    let is_loopback = |name: &str| {
        name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    peer.ip.is_loopback() && host.is_some_and(|host| is_loopback(host.host())) && !is_relayed(head)
}

fn call(port: &Port, peer: Peer, head: &Parts, form: &Form, server_status: ServerStatus) -> Result<Value, Refusal> {
    let (password, broker) =
        port.settings.console.as_ref().zip(server_status.broker).expect("only a broker has a console");
    let name = head.uri.path().trim_start_matches("/api/");
    let is_post = head.method == Method::POST;
    let is_local = is_local(peer, head);
    // CSRF protection: another site can set a custom header only after a CORS preflight, which is never granted.
    if is_post && header(head, "x-requested-with") != Some("uringmq") {
        return Err((StatusCode::FORBIDDEN, "a POST needs the header X-Requested-With: uringmq".to_owned()));
    }
    if server_status.transport.enforces_tls() && !peer.has_tls && !peer.ip.is_loopback() {
        return Err((StatusCode::FORBIDDEN, "this broker enforces TLS: open the console by https".to_owned()));
    }
    let admit = |user: &Credentials| password.admit(&broker.users, user).map_err(internal_error);
    let token = token(head);
    let user = match port.sessions.login(token, Instant::now()) {
        Some(login) if admit(&login.user)?.as_ref() == Some(&login) => Some(login.user),
        _ => {
            port.sessions.close(token);
            None
        }
    };
    match (name, is_post) {
        ("session", false) => {
            return Ok(
                json!({"user": user.as_ref().map(Credentials::name), "hint": hint(password, broker.users.authenticates(), is_local)}),
            );
        }
        ("login", true) => return log_in(port, peer.ip, form, &admit),
        ("logout", true) => {
            port.sessions.close(token);
            return Ok(json!({}));
        }
        _ => {}
    }
    let found = Call::named(name).filter(|call| (call.access() == Access::Change) == is_post);
    let call = found.ok_or((StatusCode::NOT_FOUND, "there is no such call".to_owned()))?;
    let why = match call.access() {
        _ if user.is_some() => None,
        _ if broker.users.authenticates() || server_status.transport.enforces_tls() => {
            Some("This broker needs a login.")
        }
        Access::View => None,
        Access::Read => (!is_local).then_some("Reading messages from another host needs a login."),
        Access::Inspect => (!is_local).then_some("Viewing users or settings from another host needs a login."),
        _ => Some("A change needs a login."),
    };
    let signer = if broker.users.authenticates() { user.clone() } else { None };
    let can_act = server_status.transport.credentials().is_some();
    let needs_address = signer.as_ref().is_some_and(|user| depends_on_address(&broker.users, user));
    let mut cluster = Cluster::new(&broker.namesrv, server_status.transport, signer);
    cluster.fallback = Some(broker.own.clone());
    cluster.fallback_socket = port.settings.monitor.watch.socket.get().copied();
    // A page asks again soon, and would otherwise wait for a server that hangs once for each request.
    cluster.gives_up_on_silence = !is_post;
    cluster.past_charts = port.charts.clone();
    cluster.body_limit = Arc::new(BodyLimit::new(INFLATED_BYTES_MAX));
    let login = user.as_ref().map_or("no login", Credentials::name);
    cluster.via.replace(Some(format!("console, {login} at {}", peer.ip)));
    if let Some(why) = why {
        if is_post {
            cluster.offer_address(peer.ip);
            // A broker with users refuses this, and records that.
            let _ = cluster.announce(&Action {
                kind: "change",
                details: Some(name),
                refusal: Some(why),
                ..Action::default()
            });
        }
        return Err((StatusCode::UNAUTHORIZED, why.to_owned()));
    }
    if needs_address {
        let refuse =
            |why: &str| Err((StatusCode::FORBIDDEN, format!("This user's rights depend on the address, {why}.")));
        match (is_relayed(head), can_act) {
            (true, _) => return refuse("which a reverse proxy hides"),
            (_, false) => return refuse("and this broker has no innerClientAuthenticationCredentials to pass it on"),
            _ => cluster.act_for(peer.ip),
        }
    } else if is_post || name == "export" {
        // For the brokers' rate limits and audit trail, and the born host of a message.
        cluster.offer_address(peer.ip);
    }
    let result = call.run(&cluster, form);
    if call.access() == Access::Change {
        let fields = logged_fields(form);
        let user = user.as_ref().map(Credentials::name);
        let error = result.as_ref().err().map(|failure| &failure.text);
        let outcome = if error.is_none() { "changed from the console" } else { "change from the console failed" };
        info!(user, peer = %peer.ip, call = name, ?fields, error, "{outcome}");
    }
    let result = result.map_err(|failure| {
        let status =
            if failure.code == Some(NO_PERMISSION) { StatusCode::FORBIDDEN } else { StatusCode::UNPROCESSABLE_ENTITY };
        (status, [failure.text].into_iter().chain(cluster.take_problems()).collect::<Vec<_>>().join("; "))
    })?;
    let mut answer = json!({"problems": cluster.take_problems()});
    answer["result"] = result;
    if name == "rights"
        && broker.users.authorizes()
        && let Some(user) = user.and_then(|user| broker.users.table().user(user.name()).cloned())
    {
        answer["result"]["changes"] = rights::of(&user, peer.ip, &broker.own.cluster, form);
    }
    Ok(answer)
}

/// The fields of a change for the log: shortened, and without messages and secrets.
fn logged_fields(form: &Form) -> BTreeMap<&String, String> {
    let logged = form.iter().filter(|(name, _)| !CONTENTS.contains(&name.as_str()));
    let fields = logged.take(16).map(|(name, value)| {
        // Whether a setting's value is a secret depends on its key.
        let key = if name == "value" { form.get("key").unwrap_or(name) } else { name };
        (name, shown(key, value).chars().take(LOGGED_CHARS_MAX).collect())
    });
    fields.collect()
}

/// Whether the user's permissions depend on the client address. The console must then pass that address to the brokers,
/// which would otherwise see the console's address.
fn depends_on_address(users: &AclStore, user: &Credentials) -> bool {
    let table = users.table();
    table.user(user.name()).is_none_or(|user| table.depends_on_address(user))
}

fn hint(password: &Password, has_acl: bool, is_local: bool) -> String {
    match std::path::absolute(&password.file) {
        _ if has_acl => "Use the name and password of a user of the cluster.".to_owned(),
        _ if password.is_configured() => format!("The user is {USER}. Its password is the broker's consolePassword."),
        Ok(path) if is_local => format!("The user is {USER}. Its password is in {}", path.display()),
        _ => format!("The user is {USER}. Its password is in the file config/consolePassword of the broker's store."),
    }
}

fn log_in(
    port: &Port,
    from: IpAddr,
    form: &Form,
    admit: &dyn Fn(&Credentials) -> Result<Option<Login>, Refusal>,
) -> Result<Value, Refusal> {
    if !port.sessions.may_try(from, Instant::now()) {
        return Err((StatusCode::TOO_MANY_REQUESTS, "Too many failed logins. Try again in a minute.".to_owned()));
    }
    let field = |name: &str| form.get(name).map_or("", String::as_str);
    let Some(login) = admit(&Credentials::new(field("user"), field("password")))? else {
        warn!(peer = %from, "console login refused");
        return Err((StatusCode::FORBIDDEN, "The name or the password is wrong.".to_owned()));
    };
    let token = port.sessions.open(login, from, Instant::now()).map_err(internal_error)?;
    Ok(json!({"token": token}))
}
