//! Handles `PROBE_LINKS`, by which `doctor` has a node try the ports of its peers. Anyone may ask, so only one probe
//! runs at a time, and all requests that arrive before its end share its result.
use crate::config::Greeter;
use crate::{Answer, Request};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::codes::response;
use uringmq_proto::command::Response;
use uringmq_remoting::connection::Conn;
use uringmq_runtime::{blocking, sleep, spawn_local};

const WAITING_MAX: usize = 256;
/// The pause between two probes, which bounds the rate of their connections.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct LinkProbes {
    /// The connection and the opaque of each request.
    waiting: RefCell<Vec<(Rc<Conn>, i32)>>,
    is_running: Cell<bool>,
}

impl LinkProbes {
    pub(crate) fn request(self: &Rc<Self>, node: Arc<dyn Greeter>, req: &Request<'_>) -> Answer {
        if self.waiting.borrow().len() >= WAITING_MAX {
            return Answer::Now(Response::err(response::SYSTEM_BUSY, "too many requests wait for a probe"));
        }
        self.waiting.borrow_mut().push((req.conn.clone(), req.cmd.opaque));
        if !self.is_running.replace(true) {
            spawn_local(self.clone().run(node)).detach();
        }
        Answer::Later
    }

    async fn run(self: Rc<Self>, node: Arc<dyn Greeter>) {
        while !self.waiting.borrow().is_empty() {
            let node = node.clone();
            let response = match blocking::on_own_thread(move || node.probe_links()).await {
                Ok(Ok(body)) => Response::ok().body(body),
                Ok(Err(error)) | Err(error) => Response::err(response::SYSTEM_ERROR, error.to_string()),
            };
            for (conn, opaque) in self.waiting.take() {
                conn.respond(opaque, &response);
            }
            sleep(PAUSE).await;
        }
        self.is_running.set(false);
    }
}
