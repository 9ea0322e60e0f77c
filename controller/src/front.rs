//! Receives the requests of all connections. It passes them to the controller once that has joined its Raft group (see
//! [`crate::raft::rejoin`]). Until then it responds like a follower that knows no leader.
use crate::audit::{OpenRecord, Trail};
use crate::call::Call;
use crate::config::ControllerConfig;
use crate::node::NodeError;
use crate::raft::log_store::blocking;
use crate::raft::network::{HISTORY, STATUS, ToPeer};
use crate::raft::rejoin::History;
use crate::{Controller, ControllerError};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tracing::warn;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::refusal_log::RefusalLog;

pub(crate) struct Front {
    /// The configuration at startup, without run-time updates.
    pub config: ControllerConfig,
    pub controller: OnceLock<Arc<Controller>>,
    connections: AtomicU64,
    refusals: Mutex<RefusalLog>,
    trail: Trail,
}

impl Front {
    pub(crate) fn new(config: ControllerConfig) -> Self {
        Front {
            config,
            controller: OnceLock::new(),
            connections: AtomicU64::new(0),
            refusals: Mutex::default(),
            trail: Trail::default(),
        }
    }

    pub(crate) fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn connection_closed(&self, connection: u64) {
        if let Some(controller) = self.controller.get() {
            controller.connection_closed(connection);
        }
    }

    /// Logs the warning that `line` returns, if any. `line` gets the shared rate limiter.
    pub(crate) fn warn(&self, line: impl FnOnce(&mut RefusalLog) -> Option<String>) {
        if let Some(line) = line(&mut self.refusals.lock().expect("a panic ends the process")) {
            warn!("{line}");
        }
    }

    pub(crate) async fn respond(&self, call: &Call<'_>) -> Response {
        let admitted = self.config.transport.check_node(call.peer.ip(), call.cmd);
        let user = self.config.transport.verified_user(call.cmd, &admitted);
        let record = match self.controller.get() {
            Some(controller) => OpenRecord::of(controller, call, user).await,
            None => None,
        };
        let response = match admitted {
            Ok(()) => self.dispatch(call).await,
            Err(error) => Ok(Response::err(response::NO_PERMISSION, error.to_string())),
        };
        let response = response.unwrap_or_else(|error| error.response());
        self.warn(|log| log.line(call.peer, call.cmd.code, &response, Instant::now));
        if let Some(record) = record {
            record.close(&self.trail, &response).await;
        }
        response
    }

    async fn dispatch(&self, call: &Call<'_>) -> Result<Response, ControllerError> {
        match (call.cmd.code, self.controller.get()) {
            (HISTORY, _) => self.history(call).await,
            (_, Some(controller)) => crate::requests::dispatch(controller, call).await,
            (request::BROKER_HEARTBEAT, None) => Ok(Response::ok()),
            (request::CONTROLLER_GET_METADATA_INFO, None) => {
                let response = Response::ok().with("group", self.config.group.clone()).with("isLeader", false);
                Ok(response.with("peers", self.config.all_peers().to_listing()))
            }
            (STATUS, None) => self.check_addressee(call).and(Err(NodeError::NotLeader(None).into())),
            (_, None) => Err(NodeError::NotLeader(None).into()),
        }
    }

    fn check_addressee(&self, call: &Call<'_>) -> Result<(), ControllerError> {
        ToPeer::decode(call.cmd)?.check(&self.config.group, self.config.number())
    }

    async fn history(&self, call: &Call<'_>) -> Result<Response, ControllerError> {
        self.check_addressee(call)?;
        let dir = self.config.own_dir();
        let history =
            blocking(move || History::read(&dir)).await.map_err(|error| NodeError::Failed(error.to_string()))?;
        Ok(Response::ok().body(serde_json::to_vec(&history).expect("serializable as JSON")))
    }
}
