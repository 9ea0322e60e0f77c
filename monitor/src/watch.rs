//! How the HTTP thread asks a running server about itself. The server answers on its own executor, so an answer proves that it is alive.
use crate::metrics::Metrics;
use crate::survey::Survey;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use uringmq_proto::body::route::BrokerData;
use uringmq_security::Transport;
use uringmq_security::acl::Keeper;

const QUESTIONS_MAX: usize = 16;

/// All clones belong to the same server.
#[derive(Clone, Debug)]
pub struct Watch {
    has_started: Arc<AtomicBool>,
    ask: flume::Sender<Question>,
    asked: flume::Receiver<Question>,
}

pub struct Question {
    pub wants_metrics: bool,
    reply: flume::Sender<Box<Seen>>,
}

#[derive(Default)]
pub struct Seen {
    /// Why clients should not be sent here just now.
    pub unready: Option<String>,
    pub transport: Arc<Transport>,
    pub broker: Option<Broker>,
    /// Only if they were wanted.
    pub metrics: Metrics,
    pub survey: Option<Survey>,
}

/// What the console needs to reach the cluster of a broker.
pub struct Broker {
    pub own: BrokerData,
    /// Separated by `;`.
    pub namesrv: String,
    pub users: Arc<Keeper>,
}

impl Default for Watch {
    fn default() -> Self {
        let (ask, asked) = flume::bounded(QUESTIONS_MAX);
        Watch { has_started: Arc::default(), ask, asked }
    }
}

impl Watch {
    /// For the server, once it serves and before it says so.
    pub fn start(&self) {
        self.has_started.store(true, Ordering::Release);
    }

    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }

    /// For the server.
    pub async fn next(&self) -> Question {
        self.asked.recv_async().await.expect("this handle holds a sender")
    }

    /// Waits without a limit. `None` if the server stops instead of answering.
    pub async fn ask(&self, wants_metrics: bool) -> Option<Box<Seen>> {
        let (reply, replied) = flume::bounded(1);
        self.ask.send_async(Question { wants_metrics, reply }).await.ok()?;
        replied.recv_async().await.ok()
    }
}

impl Question {
    pub fn answer(self, seen: Seen) {
        let _ = self.reply.try_send(Box::new(seen)); // the asker may have given up
    }
}
