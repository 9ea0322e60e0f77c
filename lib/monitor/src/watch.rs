//! The channel through which the HTTP thread queries a running server's status. The server responds from its own
//! executor, so a response proves that it is alive.
use crate::metrics::Metrics;
use crate::survey::Survey;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use uringmq_proto::body::route::BrokerData;
use uringmq_security::Transport;
use uringmq_security::acl::AclStore;

const QUESTIONS_MAX: usize = 16;

/// A handle to one server's status channel. Clones share the channel.
#[derive(Clone, Debug)]
pub struct Watch {
    has_started: Arc<AtomicBool>,
    halted: Arc<OnceLock<&'static str>>,
    has_halted_broker: Arc<AtomicBool>,
    /// Where this process reaches the server, whatever address that advertises. Only a broker sets it.
    pub socket: Arc<OnceLock<SocketAddr>>,
    ask: flume::Sender<Question>,
    asked: flume::Receiver<Question>,
}

pub struct Question {
    pub wants_metrics: bool,
    reply: flume::Sender<Box<ServerStatus>>,
}

#[derive(Default)]
pub struct ServerStatus {
    /// Why the server is not ready for clients, or `None` if it is ready.
    pub unready: Option<String>,
    pub transport: Arc<Transport>,
    pub broker: Option<Broker>,
    /// Filled only if the request set `wants_metrics`.
    pub metrics: Metrics,
    pub survey: Option<Survey>,
}

/// The information that the console needs to connect to a broker's cluster.
pub struct Broker {
    pub own: BrokerData,
    /// The NameServer addresses, separated by `;`.
    pub namesrv: String,
    pub users: Arc<AclStore>,
}

impl Default for Watch {
    fn default() -> Self {
        let (ask, asked) = flume::bounded(QUESTIONS_MAX);
        Watch {
            has_started: Arc::default(),
            halted: Arc::default(),
            has_halted_broker: Arc::default(),
            socket: Arc::default(),
            ask,
            asked,
        }
    }
}

impl Watch {
    /// Marks the server as started. The server calls this once it is serving, before it announces readiness.
    pub fn start(&self) {
        self.has_started.store(true, Ordering::Release);
    }

    /// Marks a server of another process as starting again.
    pub fn await_restart(&self) {
        self.has_started.store(false, Ordering::Release);
    }

    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }

    /// Records a fault that only a restart ends, although the server still responds. `/healthz` fails from then on.
    pub fn halt(&self, why: &'static str) {
        self.halted.get_or_init(|| why);
    }

    /// Records whether the broker, which runs in another process, has halted. A change of its role restarts it.
    pub fn set_broker_halted(&self, is_halted: bool) {
        self.has_halted_broker.store(is_halted, Ordering::Release);
    }

    /// The fault that [`Watch::halt`] or [`Watch::set_broker_halted`] recorded.
    pub fn halted(&self) -> Option<&'static str> {
        if self.has_halted_broker.load(Ordering::Acquire) {
            return Some("the broker's writes are stopped until a restart");
        }
        self.halted.get().copied()
    }

    /// Waits for the next status request. Called by the server.
    pub async fn next(&self) -> Question {
        self.asked.recv_async().await.expect("this handle holds a sender")
    }

    /// Requests the server's status, without a timeout. Returns `None` if the server stops before responding.
    pub async fn ask(&self, wants_metrics: bool) -> Option<Box<ServerStatus>> {
        let (reply, replied) = flume::bounded(1);
        self.ask.send_async(Question { wants_metrics, reply }).await.ok()?;
        replied.recv_async().await.ok()
    }
}

impl Question {
    pub fn answer(self, server_status: ServerStatus) {
        let _ = self.reply.try_send(Box::new(server_status)); // The requester may have timed out.
    }
}
