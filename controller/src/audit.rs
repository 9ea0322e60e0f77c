//! Makes the [audit records](uringmq_proto::audit) of operators' requests, and relays each to a master.
use crate::call::Call;
use crate::{Controller, ControllerConfig};
use serde_json::{Value, json};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use uringmq_config::settings::audited::{self, Values};
use uringmq_net::client::Request;
use uringmq_net::tokio::{Client, connect_peer};
use uringmq_proto::audit::{self, ATTEMPTS_MAX, Limits, RELAY_TIMEOUT, RETRY_PAUSE, Record};
use uringmq_proto::body::nodes::{NodeChange, NodeChangeState, Progress};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, Response};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::controller::ElectMaster;
use uringmq_security::tls::Purpose;

/// Each record that waits has a connection, so there are fewer than on other servers.
const WAITING_MAX: usize = 256;
/// How long a response waits for its record. A node that has removed itself exits soon afterwards.
const WAIT_MAX: Duration = Duration::from_millis(500);

pub(crate) struct Trail {
    limits: Mutex<Limits>,
    waiting: Arc<Semaphore>,
}

impl Default for Trail {
    fn default() -> Self {
        Trail { limits: Mutex::default(), waiting: Arc::new(Semaphore::new(WAITING_MAX)) }
    }
}

enum Subject {
    BrokerGroup(String),
    Nodes(NodeChange),
    Controllers,
    Settings(Values),
}

impl Subject {
    fn of(cmd: &Command<'_>) -> Option<Subject> {
        let group = || Subject::BrokerGroup(cmd.ext.get("brokerName").unwrap_or_default().to_owned());
        match cmd.code {
            // Brokers ask for the other elections.
            request::CONTROLLER_ELECT_MASTER => ElectMaster::decode(cmd).ok()?.designate_elect.then(group),
            request::CLEAN_BROKER_DATA => Some(group()),
            request::CONTROLLER_CHANGE_NODES => {
                let change: NodeChange = serde_json::from_slice(cmd.body).ok()?;
                (!change.add.is_empty() || !change.remove.is_empty()).then_some(Subject::Nodes(change))
            }
            request::CONTROLLER_CHANGE_MEMBERS => Some(Subject::Controllers),
            request::UPDATE_CONTROLLER_CONFIG => {
                Some(Subject::Settings(audited::requested::<ControllerConfig>(cmd.body)))
            }
            _ => None,
        }
    }

    fn group(&self) -> Option<&str> {
        match self {
            Subject::BrokerGroup(name) | Subject::Nodes(NodeChange { group: name, .. }) => Some(name),
            Subject::Controllers | Subject::Settings(_) => None,
        }
    }

    fn name(&self) -> String {
        match self {
            Subject::BrokerGroup(name) => format!("broker group {name}"),
            Subject::Nodes(change) => format!("nodes of {}", change.group),
            Subject::Controllers => "controllers".to_owned(),
            Subject::Settings(values) => audited::subject(values),
        }
    }

    async fn read(&self, server: &Controller) -> Value {
        if let Subject::Settings(requested) = self {
            let pending = server.pending.lock().await;
            return json!(audited::present(&*server.config(), &pending, requested));
        }
        let members = server.node.members();
        let (voters, learners): (Vec<_>, Vec<_>) = members.all.iter().partition(|(id, _)| members.voters.contains(id));
        let [voters, learners] =
            [voters, learners].map(|all| Vec::from_iter(all.into_iter().map(|(_, at)| at.to_owned())));
        let group = self.group().and_then(|name| server.group(name)).unwrap_or_default();
        let replicas = Vec::from_iter(group.brokers.values().map(|broker| &broker.address));
        json!({"master": group.master_address(), "replicas": replicas, "controllers": voters, "joining": learners})
    }
}

/// The record of a change that has not responded yet.
pub(crate) struct OpenRecord {
    server: Arc<Controller>,
    subject: Subject,
    before: Value,
    record: Record,
}

impl OpenRecord {
    /// Returns `None` unless the request is an operator's change. Call before its handler.
    pub(crate) async fn of(server: &Arc<Controller>, call: &Call<'_>, user: Option<&str>) -> Option<Self> {
        let subject = Subject::of(call.cmd)?;
        let place = format!("controller at {}", call.local);
        let mut record = Record::of(call.cmd, user, call.peer.ip(), place).about(&subject.name());
        match &subject {
            Subject::Settings(requested) => record.set_request(json!(requested)),
            Subject::Nodes(change) => record.set_request(json!({"add": change.add, "remove": change.remove})),
            Subject::BrokerGroup(_) | Subject::Controllers => {}
        }
        Some(OpenRecord { server: server.clone(), before: subject.read(server).await, subject, record })
    }

    pub(crate) async fn close(self, trail: &Trail, answer: &Response) {
        let OpenRecord { server, subject, before, mut record } = self;
        record.set_response(answer);
        // A change of nodes is a request that is repeated, and most repetitions only wait.
        if let (Subject::Nodes(_), Ok(state)) = (&subject, serde_json::from_slice::<NodeChangeState>(&answer.body)) {
            let Progress::Stepped(what) = state.progress else { return };
            record.remark = Some(audit::clipped(&what));
        } else if answer.code == response::CONTROLLER_NOT_LEADER {
            return;
        }
        record.set_change(before, subject.read(&server).await);
        let admitted = trail.limits.lock().expect("a panic ends the process").admit(record, server.now_ms());
        let Some(record) = admitted else { return };
        info!(record = %record.to_json(), "audit");
        let Ok(permit) = trail.waiting.clone().try_acquire_owned() else {
            return warn!("too many audit records are waiting; this one is only in this log");
        };
        let is_election = matches!(subject, Subject::BrokerGroup(_));
        let relayed = tokio::spawn(async move {
            relay(&server, subject.group(), record).await;
            drop(permit);
        });
        // An elected master takes a while to serve.
        if !is_election {
            let _ = timeout(WAIT_MAX, relayed).await;
        }
    }
}

/// The masters that have a trail, that of the group `preferred` first. Only UringMQ's brokers report their standing.
fn masters(server: &Controller, preferred: Option<&str>) -> Vec<String> {
    let mut names = server.group_names();
    names.sort_by_key(|name| Some(name.as_str()) != preferred);
    let master = |name: String| {
        let group = server.group(&name)?;
        server.standing(&name, &group, group.master?)?;
        group.master_address().map(str::to_owned)
    };
    names.into_iter().filter_map(master).collect()
}

async fn relay(server: &Controller, preferred: Option<&str>, record: Record) {
    let body = serde_json::to_vec(&[record]).expect("texts and numbers");
    let transport = server.config().transport.clone();
    let send = async |address: &str| -> io::Result<i32> {
        let mut client = Client::new(connect_peer(address, transport.client_tls(Purpose::Remoting)).await?);
        let signer = transport.credentials();
        Ok(client.call(Request { code: request::RELAY_AUDIT_RECORDS, ext: &[], body: &body, signer }).await?.code)
    };
    for _ in 0..ATTEMPTS_MAX {
        for address in masters(server, preferred) {
            if matches!(timeout(RELAY_TIMEOUT, send(&address)).await, Ok(Ok(code)) if !audit::is_worth_repeating(code))
            {
                return;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    warn!("no master took an audit record; it is only in this log");
}
