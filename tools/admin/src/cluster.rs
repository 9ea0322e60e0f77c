//! A blocking admin client for a UringMQ or Apache cluster. It manages connections, looks up routes and discovers
//! brokers.
//!
//! The subcommands (`uringmq_cli`) and the console (`calls`) share it, and each module below adds the methods of one
//! subject. A method that can do only a part of its work records a warning with [`Cluster::warn`], which the caller
//! shows later. The console shows these texts too, so each needs a Chinese one in `tools/console/assets/`
//! (`scripts/translations.py`).
//!
//! A *broker group* is the replicas of one broker name. Its *leader* is its master, or else its first slave. A topic's
//! *holders* are the leaders of the groups that have it, each with its number of read queues.
pub mod agreement;
mod apache;
pub(crate) mod attributes;
pub mod audit;
pub mod bans;
pub mod changes;
pub mod clones;
pub mod contact;
mod copies;
pub mod dead_letters;
pub mod deletion;
pub mod edits;
mod export;
pub(crate) mod failures;
pub mod filter;
pub(crate) mod findings;
pub mod health;
pub(crate) mod history;
pub mod holdings;
pub mod inflation;
pub(crate) mod key_moves;
mod key_queues;
mod locating;
mod long_polls;
pub mod losses;
pub mod members;
pub mod messages;
mod missing;
mod order;
mod outbox;
pub mod producing;
mod pulls;
pub mod purge;
mod read_ahead;
pub mod reader;
pub mod redrive;
pub mod replicas;
pub(crate) mod reports;
mod resending;
pub mod resets;
pub(crate) mod risks;
pub mod rows;
pub mod scan;
pub mod sending;
pub mod settings;
mod slaves;
pub(crate) mod states;
pub(crate) mod topic_facts;
pub mod traces;
pub mod transfer;
pub mod users;
pub(crate) mod views;
pub mod waiting;

pub use history::past::PastCharts;

use inflation::BodyLimit;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uringmq_config::typed;
use uringmq_net::blocking::{self, Client, Timeouts};
use uringmq_net::client::{CallError, Framing, InvalidFrame, Request};
use uringmq_proto::body::route::{BrokerData, ClusterInfo, TopicRouteData};
use uringmq_proto::codes::{request, response, response_name};
use uringmq_proto::command::{FAQ, OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_proto::headers::route::NO_ALIASES;
use uringmq_security::signature::Credentials;
use uringmq_security::{Transport, tls};

const CONNECT_MAX: Duration = Duration::from_secs(3);
const NAMESRV_PORT: u16 = 9876;
pub const MASTER_ID: i64 = 0;
/// The maximum number of recorded warnings. Further ones are dropped until [`Cluster::take_problems`] is called.
const PROBLEMS_MAX: usize = 100;

/// Why a command failed, in words for the operator.
#[derive(Debug)]
pub struct Failure {
    pub text: String,
    /// The response code, if a server rejected the request.
    pub code: Option<i32>,
}

pub type Outcome<T> = Result<T, Failure>;

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Failure { text, code: None }
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// Turns a failure with the response code `code` into `Ok(None)`.
pub fn none_if_code<T>(code: i32, outcome: Outcome<T>) -> Outcome<Option<T>> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(failure) if failure.code == Some(code) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Adds the field by which servers know that this client takes no alias for a broker group.
pub fn no_aliases<'a>(mut ext: Vec<(&'static str, Value<'a>)>) -> Vec<(&'static str, Value<'a>)> {
    ext.push((NO_ALIASES, true.into()));
    ext
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn no_response(address: &str, error: &io::Error) -> Failure {
    Failure::from(match error {
        _ if is_timeout(error) => format!("{address} did not respond in time"),
        _ if is_closed(error) => {
            format!("{address} closed the connection; it may need TLS (--tls), or have TLS disabled")
        }
        _ if tls::is_untrusted(error) => {
            format!("{address} has a certificate that is not trusted ({error}); name its CA with --tls-ca")
        }
        _ => format!("cannot reach {address}: {error}"),
    })
}

pub type Fields<'a> = [(&'a str, Value<'a>)];

/// One broker replica, master or slave.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    pub address: String,
}

impl Broker {
    pub fn is_master(&self) -> bool {
        self.id == MASTER_ID
    }

    /// Returns all replicas of a broker group, master first.
    pub(crate) fn all_of(data: &BrokerData) -> impl Iterator<Item = Broker> {
        data.broker_addrs.iter().map(|(id, address)| Broker {
            cluster: data.cluster.clone(),
            name: data.broker_name.clone(),
            id: *id,
            address: address.clone(),
        })
    }
}

/// A place in a queue, whose offset a broker can look up.
#[derive(Clone, Copy)]
enum Bound {
    First,
    /// Just behind the last message.
    End,
    /// The first message that was stored at or after this time.
    Time(i64),
}

/// The addresses in a typed list of NameServers, each with its port.
pub fn name_servers(list: &str) -> Vec<String> {
    typed::items(list).map(with_port).collect()
}

pub struct Cluster {
    pub namesrv: Vec<String>,
    transport: Arc<Transport>,
    credentials: Option<Credentials>,
    /// The client address that brokers use instead of this host's; see [`Cluster::act_for`].
    acts_for: Option<SocketAddr>,
    /// Whether a broker that refuses `acts_for` must get no request.
    needs_address: bool,
    /// What this client says about itself in the audit trail.
    pub via: RefCell<Option<String>>,
    /// How long to wait for each response.
    pub timeout: Cell<Duration>,
    /// The broker to list in place of the whole cluster while no NameServer responds.
    pub fallback: Option<BrokerData>,
    /// Where that broker listens. It is used if its advertised address cannot be reached from its own host.
    pub fallback_socket: Option<SocketAddr>,
    /// What the charts have shown. The clients of one console share it.
    pub past_charts: Arc<PastCharts>,
    /// The size to which the bodies of messages are decompressed.
    pub body_limit: Arc<BodyLimit>,
    /// Whether a broker group was left out, because it is missing, has no master or does not respond.
    pub is_partial: Cell<bool>,
    /// Whether a server that has not responded in time gets no further requests.
    pub gives_up_on_silence: bool,
    connect_max: Duration,
    clients: RefCell<HashMap<String, Client>>,
    /// The servers that [`Cluster::contact`] has not reached, each with the reason.
    silent: RefCell<HashMap<String, String>>,
    /// The servers that the last attempt has not reached.
    unreached: RefCell<BTreeSet<String>>,
    /// The text of the last refusal, without the server's address. `None` if the server has recorded that refusal.
    refused_read: RefCell<Option<String>>,
    problems: RefCell<Vec<String>>,
}

impl Cluster {
    /// Creates a client. `namesrv` lists addresses separated by `;` or `,`, by default on port 9876. `transport`
    /// provides the TLS settings; requests are signed with `credentials`.
    pub fn new(namesrv: &str, transport: Arc<Transport>, credentials: Option<Credentials>) -> Self {
        let namesrv = name_servers(namesrv);
        let timeout = Cell::new(Duration::from_secs(10));
        Cluster {
            namesrv,
            transport,
            credentials,
            acts_for: None,
            needs_address: false,
            via: RefCell::default(),
            timeout,
            fallback: None,
            fallback_socket: None,
            past_charts: Arc::default(),
            body_limit: Arc::default(),
            is_partial: Cell::new(false),
            gives_up_on_silence: false,
            connect_max: CONNECT_MAX,
            clients: RefCell::default(),
            silent: RefCell::default(),
            unreached: RefCell::default(),
            refused_read: RefCell::default(),
            problems: RefCell::default(),
        }
    }

    /// The TLS settings and the credentials of this client, for another client of the same cluster.
    pub fn signing_transport(&self) -> Arc<Transport> {
        self.transport.signing_as(self.credentials.clone())
    }

    /// Makes the brokers authorize requests as if they came from `address`. The transport must hold a super user's
    /// credentials, as a broker's transport does for requests to other brokers.
    pub fn act_for(&mut self, address: IpAddr) {
        self.offer_address(address);
        self.needs_address = true;
    }

    /// As [`Cluster::act_for`], but a broker that refuses the address gets the requests all the same.
    pub fn offer_address(&mut self, address: IpAddr) {
        self.acts_for = Some((address, 0).into());
    }

    /// Records a warning for the operator, such as why a result is incomplete. Duplicates are dropped.
    pub fn warn(&self, problem: String) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() < PROBLEMS_MAX && !problems.contains(&problem) {
            problems.push(problem);
        }
    }

    /// Records a warning that says why a broker group was left out.
    pub(crate) fn warn_of_unseen(&self, problem: String) {
        self.is_partial.set(true);
        self.warn(problem);
    }

    pub fn take_problems(&self) -> Vec<String> {
        if let Err(failure) = self.body_limit.check() {
            self.warn(failure.text);
        }
        self.problems.take()
    }

    fn connect(&self, address: &str) -> io::Result<Client> {
        let timeouts = Timeouts { connect: self.connect_max, write: self.timeout.get(), read: self.timeout.get() };
        let stream = blocking::connect_peer(address, &self.transport, timeouts).or_else(|error| {
            let is_own = self.fallback.iter().flat_map(Broker::all_of).any(|own| own.address == address);
            if !is_own {
                return Err(error);
            }
            let Some(socket) = self.fallback_socket else { return Err(error) };
            self.warn(format!("this broker's host cannot reach its advertised address {address}: {error}"));
            blocking::connect(socket, &self.transport, timeouts)
        })?;
        let mut client = Client::new(stream, Framing { bytes_max: LARGE_FRAME_BYTES_MAX, detects_protocols: true });
        if let Some(user_address) = self.acts_for
            && !self.namesrv.iter().any(|namesrv| namesrv == address)
        {
            let header = ForwardForClient { client_address: &user_address.to_string() };
            let ext = header.ext();
            let signer = self.transport.credentials();
            let answer = client.call(Request { code: request::ACT_FOR_ADDRESS, ext: &ext, body: b"", signer })?;
            if answer.code != response::SUCCESS && self.needs_address {
                let why = answer.remark.unwrap_or_default();
                return Err(io::Error::other(format!(
                    "the user's rights depend on the client address, which the broker refused to apply: {why}"
                )));
            }
        }
        Ok(client)
    }

    /// Whether the text of an error names a server that this client has failed to reach.
    pub fn blames_unreached(&self, error: &str) -> bool {
        self.unreached.borrow().iter().any(|address| error.contains(address))
    }

    /// Runs `calls` on the connection to `address`, and records whether that server was reached.
    fn exchange<T>(&self, address: &str, calls: impl FnOnce(&mut Client) -> Result<T, CallError>) -> io::Result<T> {
        let outcome = self.on_connection(address, calls);
        match &outcome {
            // A server whose certificate is refused has been reached, and a retry would not help.
            Err(error) if !tls::is_untrusted(error) => self.unreached.borrow_mut().insert(address.to_owned()),
            _ => self.unreached.borrow_mut().remove(address),
        };
        outcome
    }

    /// The connection is reused only if all responses have arrived.
    fn on_connection<T>(
        &self,
        address: &str,
        calls: impl FnOnce(&mut Client) -> Result<T, CallError>,
    ) -> io::Result<T> {
        let kept = self.clients.borrow_mut().remove(address).take_if(Client::is_reusable);
        let has_responded = kept.is_some();
        let mut client = kept.map_or_else(|| self.connect(address), Ok)?;
        let response = calls(&mut client).map_err(|error| match error {
            CallError::Frame(InvalidFrame::Prefix(error)) => {
                io::Error::other(format!("it does not speak RocketMQ's remoting protocol ({error})"))
            }
            error => match io::Error::from(error) {
                // The TLS settings fit, so the advice in `no_response` would mislead.
                error if has_responded && is_closed(&error) => io::Error::other("it closed the connection"),
                error => error,
            },
        })?;
        self.clients.borrow_mut().insert(address.to_owned(), client);
        Ok(response)
    }

    /// Runs `requests` with another timeout for the server at `address`.
    pub fn with_timeout<T>(&self, address: &str, timeout: Duration, requests: impl FnOnce() -> T) -> T {
        // Drop the cached connection, because a connection keeps the timeout that it was opened with.
        let set = |timeout| {
            self.clients.borrow_mut().remove(address);
            self.timeout.replace(timeout)
        };
        let usual = set(timeout);
        let outcome = requests();
        set(usual);
        outcome
    }

    /// Sends a request and returns the response, whatever its code. Fails only if no response arrives.
    pub(crate) fn call(&self, address: &str, code: i32, ext: &Fields<'_>, body: &[u8]) -> Outcome<OwnedCommand> {
        if let Some(why) = self.silent.borrow().get(address) {
            return Err(why.clone().into());
        }
        let request = Request { code, ext: &self.with_via(code, ext), body, signer: self.credentials.as_ref() };
        let answer = self.exchange(address, |client| client.call(request)).map_err(|error| {
            let failure = no_response(address, &error);
            if self.gives_up_on_silence && is_timeout(&error) {
                self.silent.borrow_mut().insert(address.to_owned(), failure.text.clone());
            }
            failure
        })?;
        self.note_refusal(code, &answer);
        Ok(answer)
    }

    /// As [`Cluster::call`], with all requests in flight at once. The server may run them in any order.
    fn call_all(&self, address: &str, requests: &[Request<'_>]) -> Vec<Outcome<OwnedCommand>> {
        let mut responses = Vec::from_iter(requests.iter().map(|_| None));
        let keep = |index: usize, response| responses[index] = Some(response);
        let error = self.exchange(address, |client| client.call_all(requests, keep)).err();
        let missing = || no_response(address, error.as_ref().expect("only an error leaves a request unanswered"));
        responses.into_iter().map(|response| response.ok_or_else(missing)).collect()
    }

    /// As [`Cluster::call`], but any response code other than `SUCCESS` is a failure.
    pub fn ok(&self, address: &str, code: i32, ext: &Fields<'_>, body: &[u8]) -> Outcome<OwnedCommand> {
        let answer = self.call(address, code, ext, body)?;
        if answer.code == response::SUCCESS { Ok(answer) } else { Err(self.refusal(address, &answer)) }
    }

    pub(crate) fn refusal(&self, address: &str, answer: &OwnedCommand) -> Failure {
        let remark = answer.remark.as_deref().unwrap_or_default().trim_end_matches(FAQ).trim();
        // `NO_PERMISSION` is also returned for an unreadable topic and for other errors that credentials would not fix,
        // so check the remark before suggesting them.
        let misses_name = ["username", "accessKey"].iter().any(|word| remark.contains(word));
        let hint = if answer.code == response::NO_PERMISSION && misses_name && self.credentials.is_none() {
            " (see --credentials)"
        } else {
            ""
        };
        Failure { text: format!("{address}: {}: {remark}{hint}", response_name(answer.code)), code: Some(answer.code) }
    }

    /// As [`Cluster::ok`] without a request body, and parses the JSON body of the response.
    pub fn get<T: DeserializeOwned>(&self, address: &str, code: i32, ext: &Fields<'_>) -> Outcome<T> {
        parse(&self.ok(address, code, ext, b"")?)
    }

    /// The brokers that one NameServer lists.
    pub fn brokers_at(&self, name_server: &str) -> Outcome<Vec<Broker>> {
        let info: ClusterInfo = self.get(name_server, request::GET_BROKER_CLUSTER_INFO, &[])?;
        Ok(info.broker_addr_table.values().flat_map(Broker::all_of).collect())
    }

    /// The response of the first NameServer that can be reached.
    pub fn ask_namesrv(&self, code: i32, ext: &Fields<'_>) -> Outcome<OwnedCommand> {
        let mut failures = Vec::new();
        for address in &self.namesrv {
            match self.ok(address, code, ext, b"") {
                Err(failure) if failure.code.is_none() => failures.push(failure.text),
                Err(failure) if failure.code == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                    failures.push(format!("{address} is not a NameServer"))
                }
                answered => return answered,
            }
        }
        let why = if failures.is_empty() { "none is set".to_owned() } else { failures.join("; ") };
        Err(format!("no NameServer responds: {why}").into())
    }

    /// The broker groups that the first NameServer to respond lists. Unlike [`Cluster::brokers`], it warns of nothing.
    pub fn listed_groups(&self) -> Outcome<ClusterInfo> {
        parse(&self.ask_namesrv(request::GET_BROKER_CLUSTER_INFO, &[])?)
    }

    /// Returns all registered replicas, sorted by broker name and id.
    pub fn brokers(&self) -> Outcome<Vec<Broker>> {
        self.brokers_of(None)
    }

    /// As [`Cluster::brokers`], for one cluster if it is given.
    pub fn brokers_of(&self, cluster: Option<&str>) -> Outcome<Vec<Broker>> {
        match (self.ask_namesrv(request::GET_BROKER_CLUSTER_INFO, &[]), &self.fallback) {
            (Err(failure), Some(own)) => {
                self.warn(format!("{}; only this broker is shown", failure.text));
                Ok(Broker::all_of(own).collect())
            }
            (answer, _) => {
                let info: ClusterInfo = parse(&answer?)?;
                self.warn_of_missing(cluster, None);
                let groups = info.broker_addr_table.values();
                Ok(groups.filter(|it| cluster.is_none_or(|name| name == it.cluster)).flat_map(Broker::all_of).collect())
            }
        }
    }

    /// Returns the masters, and warns of each group that has none.
    pub fn masters_of(&self, cluster: Option<&str>) -> Outcome<Vec<Broker>> {
        let mut brokers = self.brokers_of(cluster)?;
        brokers.dedup_by(|later, first| later.name == first.name);
        for slave in brokers.extract_if(.., |broker| !broker.is_master()) {
            self.warn_of_unseen(format!("the result is partial: broker {} has no master", slave.name));
        }
        Ok(brokers)
    }

    /// Returns one replica per broker name: the master, or else the slave with the smallest id.
    pub fn leaders(&self) -> Outcome<Vec<Broker>> {
        let mut brokers = self.brokers()?;
        brokers.dedup_by(|later, first| later.name == first.name);
        Ok(brokers)
    }

    pub fn master_named(&self, name: &str) -> Outcome<Broker> {
        match self.leaders()?.into_iter().find(|broker| broker.name == name) {
            Some(broker) if broker.is_master() => Ok(broker),
            Some(_) => Err(without_master(name)),
            None => Err(unknown_broker(name)),
        }
    }

    /// Returns the name of the only cluster.
    pub fn only_cluster(&self) -> Outcome<String> {
        let mut names = BTreeSet::from_iter(self.brokers()?.into_iter().map(|broker| broker.cluster));
        match names.len() {
            0 | 1 => Ok(names.pop_first().ok_or("no broker is registered")?),
            _ => Err(format!("there are several clusters, so name one: {}", Vec::from_iter(names).join(", ")).into()),
        }
    }

    fn queue_offset(&self, broker: &Broker, (topic, queue): (&str, i32), bound: Bound) -> Outcome<i64> {
        let (code, time_ms) = match bound {
            Bound::First => (request::GET_MIN_OFFSET, 0),
            Bound::End => (request::GET_MAX_OFFSET, 0),
            Bound::Time(time_ms) => (request::SEARCH_OFFSET_BY_TIMESTAMP, time_ms),
        };
        let ext = [("topic", topic.into()), ("queueId", queue.into()), ("timestamp", time_ms.into())];
        number(&self.ok(&broker.address, code, &ext, b"")?, "offset")
    }

    pub fn route(&self, topic: &str) -> Outcome<TopicRouteData> {
        self.ask_route(topic, &no_aliases(vec![("topic", topic.into())]))
    }

    /// The route as remoting clients get it.
    pub fn route_with_aliases(&self, topic: &str) -> Outcome<TopicRouteData> {
        self.ask_route(topic, &[("topic", topic.into())])
    }

    fn ask_route(&self, topic: &str, ext: &Fields<'_>) -> Outcome<TopicRouteData> {
        let found = none_if_code(response::TOPIC_NOT_EXIST, self.ask_namesrv(request::GET_ROUTEINFO_BY_TOPIC, ext))?;
        self.warn_of_missing(None, Some(topic));
        let missing =
            || Failure { text: format!("topic {topic} does not exist"), code: Some(response::TOPIC_NOT_EXIST) };
        parse(&found.ok_or_else(missing)?)
    }

    /// Returns one replica (the master, if any) of each broker group that hosts `topic`, with its number of read
    /// queues.
    ///
    /// `via` restricts the result to one cluster. For a light queue, which has no route of its own, `via` names the
    /// parent topic instead.
    pub fn holders(&self, topic: &str, via: Option<&str>) -> Outcome<Vec<(Broker, i32)>> {
        let parent = if uringmq_proto::names::is_light_queue(topic) { via } else { None };
        let route = self.route(parent.unwrap_or(topic))?;
        let queues = |broker: &Broker| match parent {
            Some(_) => 1,
            None => route
                .queue_datas
                .iter()
                .find(|queues| queues.broker_name == broker.name)
                .map_or(0, |queues| queues.read_queue_nums),
        };
        let leaders = route.broker_datas.iter().filter_map(|data| Broker::all_of(data).next());
        let wanted = leaders.filter(|broker| parent.is_some() || via.is_none_or(|cluster| cluster == broker.cluster));
        let mut holders = Vec::from_iter(wanted.map(|broker| (broker.clone(), queues(&broker))));
        holders.sort_by(|a, b| a.0.name.cmp(&b.0.name));
        if holders.is_empty() {
            Err(format!("topic {topic} is on no broker of cluster {}", via.unwrap_or_default()).into())
        } else {
            Ok(holders)
        }
    }

    /// Returns the one of [`Cluster::holders`] with this name. That may be an alias, as in the result of a send.
    pub fn holder(&self, topic: &str, via: Option<&str>, name: &str) -> Outcome<(Broker, i32)> {
        let holders = self.holders(topic, via)?;
        let named = |name: &str| holders.iter().find(|(broker, _)| broker.name == name).cloned();
        named(name).or_else(|| named(name.rsplit_once('~')?.0)).ok_or_else(|| not_on_broker(topic, name))
    }
}

pub fn unknown_broker(name: &str) -> Failure {
    format!("broker {name} does not exist; see clusterList").into()
}

pub fn without_master(name: &str) -> Failure {
    format!("broker group {name} has no master; see clusterList").into()
}

pub fn not_on_broker(topic: &str, broker: &str) -> Failure {
    format!("topic {topic} is not on broker {broker}").into()
}

fn with_port(address: &str) -> String {
    match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::from((ip, NAMESRV_PORT)).to_string(),
        Err(_) if address.contains(':') => address.to_owned(),
        Err(_) => format!("{address}:{NAMESRV_PORT}"),
    }
}

pub fn parse<T: DeserializeOwned>(answer: &OwnedCommand) -> Outcome<T> {
    fastjson::from_slice(&answer.body).map_err(|error| format!("a response cannot be read: {error}").into())
}

pub fn number(answer: &OwnedCommand, field: &str) -> Outcome<i64> {
    answer
        .get(field)
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| format!("a response has no number in {field}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_server_without_a_port_gets_the_default() {
        let cluster = Cluster::new("localhost; ns:1,10.0.0.1;::1;[::1];[::1]:2", Arc::default(), None);
        assert_eq!(cluster.namesrv, ["localhost:9876", "ns:1", "10.0.0.1:9876", "[::1]:9876", "[::1]:9876", "[::1]:2"]);
    }
}
