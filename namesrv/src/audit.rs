//! Makes the [audit records](uringmq_proto::audit) of this NameServer's changes. Each goes to one master of every
//! cluster, on the connection by which that master has registered.
use crate::{Namesrv, NamesrvConfig};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tracing::{info, warn};
use uringmq_config::settings::audited::{self, Values};
use uringmq_proto::audit::{self, ATTEMPTS_MAX, Limits, RELAY_TIMEOUT, RETRY_PAUSE, Record, WAITING_MAX};
use uringmq_proto::codes::request;
use uringmq_proto::command::{Command, Response};
use uringmq_remoting::connection::Conn;
use uringmq_runtime::{sleep, spawn_local};

#[derive(Default)]
pub(crate) struct Trail {
    limits: RefCell<Limits>,
    waiting: Cell<usize>,
}

enum Subject {
    Entry { namespace: String, key: String },
    Routes(String),
    BrokerGroup(String),
    Settings(Values),
}

impl Subject {
    fn of(cmd: &Command<'_>) -> Option<Subject> {
        let field = |name| cmd.ext.get(name).unwrap_or_default().to_owned();
        Some(match cmd.code {
            request::PUT_KV_CONFIG | request::DELETE_KV_CONFIG => {
                Subject::Entry { namespace: field("namespace"), key: field("key") }
            }
            request::REGISTER_TOPIC_IN_NAMESRV | request::DELETE_TOPIC_IN_NAMESRV => Subject::Routes(field("topic")),
            request::WIPE_WRITE_PERM_OF_BROKER
            | request::ADD_WRITE_PERM_OF_BROKER
            | request::FORGET_MISSING_BROKERS => Subject::BrokerGroup(field("brokerName")),
            request::UPDATE_NAMESRV_CONFIG => Subject::Settings(audited::requested::<NamesrvConfig>(cmd.body)),
            _ => return None,
        })
    }

    fn name(&self) -> String {
        match self {
            Subject::Entry { namespace, key } => format!("entry {key} of {namespace}"),
            Subject::Routes(topic) => format!("topic {topic}"),
            Subject::BrokerGroup(name) => format!("broker group {name}"),
            Subject::Settings(values) => audited::subject(values),
        }
    }

    fn read(&self, server: &Namesrv) -> Value {
        let table = server.table.borrow();
        match self {
            Subject::Entry { namespace, key } => json!(server.kv.borrow().get(namespace, key)),
            Subject::Routes(topic) => json!(table.route(topic).map(|route| route.queue_datas)),
            Subject::BrokerGroup(name) => {
                let missing = table.missing_brokers(None).into_iter().filter(|broker| broker.name == *name);
                let missing = Vec::from_iter(missing.map(|broker| broker.address));
                json!({"writePermissionWiped": table.is_wiped(name), "missing": missing})
            }
            Subject::Settings(requested) => {
                json!(audited::present(&*server.config.borrow(), &server.pending.borrow(), requested))
            }
        }
    }
}

/// The record of a change that has not responded yet.
pub(crate) struct OpenRecord {
    server: Rc<Namesrv>,
    subject: Subject,
    before: Value,
    record: Record,
}

impl OpenRecord {
    /// Returns `None` unless the request is a change. Call before its handler.
    pub(crate) fn of(server: &Namesrv, conn: &Conn, cmd: &Command<'_>, user: Option<&str>) -> Option<Self> {
        let subject = Subject::of(cmd)?;
        let place = format!("NameServer at {}", conn.local());
        let mut record = Record::of(cmd, user, conn.peer().ip(), place).about(&subject.name());
        if let Subject::Settings(requested) = &subject {
            record.set_request(json!(requested));
        }
        Some(OpenRecord { server: server.this.upgrade()?, before: subject.read(server), subject, record })
    }

    pub(crate) fn close(self, response: &Response) {
        let OpenRecord { server, subject, before, mut record } = self;
        record.set_change(before, subject.read(&server));
        record.set_response(response);
        let Some(record) = server.trail.limits.borrow_mut().admit(record, server.now_ms()) else { return };
        info!(record = %record.to_json(), "audit");
        let body = Rc::new(serde_json::to_vec(&[record]).expect("texts and numbers"));
        let clusters = server.table.borrow().clusters_with_trail();
        for cluster in clusters {
            spawn_local(relay(server.clone(), cluster, body.clone())).detach();
        }
    }
}

async fn relay(server: Rc<Namesrv>, cluster: String, body: Rc<Vec<u8>>) {
    let waiting = &server.trail.waiting;
    let attempts = if waiting.get() < WAITING_MAX { ATTEMPTS_MAX } else { 0 };
    waiting.update(|count| count + 1);
    let mut is_relayed = false;
    for attempt in 0..attempts as usize {
        let masters = server.table.borrow().masters_with_trail(&cluster);
        if let Some(conn) = attempt.checked_rem(masters.len()).and_then(|index| server.conns.get(masters[index])) {
            let answer = conn.call(request::RELAY_AUDIT_RECORDS, &[], &body, RELAY_TIMEOUT).await;
            is_relayed = answer.is_ok_and(|answer| !audit::is_worth_repeating(answer.code));
        }
        if is_relayed {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    waiting.update(|count| count - 1);
    if !is_relayed {
        warn!(cluster, "no master took an audit record; it is only in this log");
    }
}
