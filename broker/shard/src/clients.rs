//! Sends error responses, one-way requests and calls to a client from any shard.
use crate::Shard;
pub use crate::origin::Origin;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_proto::codes::response;
use uringmq_proto::command::{OwnedCommand, Response, Value};
use uringmq_proto::refusal_log::{RefusalLog, is_question};
use uringmq_proto::types::ConnId;
use uringmq_remoting::connection::CallError;

/// The line to log about the response to the request `code`, if it is a refusal and this shard's rate allows one.
fn refusal_line(origin: Origin, code: i32, response: &Response) -> Option<String> {
    thread_local!(static REFUSALS: RefCell<RefusalLog> = RefCell::default());
    REFUSALS.with_borrow_mut(|log| log.line(origin.peer, code, response, Instant::now))
}

/// Whether a policy's refusal only hides the result of a query. Tools send those to find out what they can show, so
/// they are worth a record but no warning.
fn is_denied_query(request_code: i32, response_code: i32) -> bool {
    is_question(request_code) && response_code == response::NO_PERMISSION
}

impl Shard {
    /// Responds to a request, and logs a refusal: clients often hide it, and a one-way request gets no response at all.
    pub fn respond_or_refuse(&self, origin: Origin, code: i32, response: Response) {
        if let Some(line) = refusal_line(origin, code, &response) {
            warn!("{line}");
        }
        self.respond(origin, response);
    }

    /// As [`Shard::respond_or_refuse`], for a request that a known user's policy does not allow.
    pub fn refuse_by_policy(&self, origin: Origin, code: i32, response: Response) {
        if let Some(line) = refusal_line(origin, code, &response) {
            if is_denied_query(code, response.code) {
                info!("{line}");
            } else {
                warn!("{line}");
            }
        }
        self.respond(origin, response);
    }

    /// Sends a one-way request to a client connected to any shard.
    pub fn push_oneway(&self, to: ConnId, code: i32, ext: Vec<(&'static str, Value<'static>)>, body: Vec<u8>) {
        if to.shard == self.id {
            if let Some(conn) = self.conns.get(to) {
                conn.oneway(code, &ext, &body);
            }
            return;
        }
        self.post(to.shard, move |shard| shard.push_oneway(to, code, ext, body));
    }

    /// Sends a request to a client connected to any shard, and waits for the response.
    pub async fn call_client(
        self: &Rc<Self>,
        to: ConnId,
        code: i32,
        ext: Vec<(&'static str, Value<'static>)>,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<OwnedCommand, CallError> {
        let nobody = "0.0.0.0:0".parse().expect("an address");
        self.run_on(to.shard, move |shard| async move {
            match shard.conns.get(to) {
                Some(conn) => conn.call(code, &ext, &body, timeout).await,
                None => {
                    warn!(?to, code, "cannot send request: client disconnected");
                    Err(CallError::Closed(nobody))
                }
            }
        })
        .await
        .unwrap_or(Err(CallError::Closed(nobody)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::codes::request;

    #[test]
    fn only_a_query_without_permission_is_a_denied_query() {
        assert!(is_denied_query(request::GET_TOPIC_CONFIG, response::NO_PERMISSION));
        assert!(!is_denied_query(request::SEND_MESSAGE_V2, response::NO_PERMISSION));
        assert!(!is_denied_query(request::GET_TOPIC_CONFIG, response::SYSTEM_ERROR));
    }
}
