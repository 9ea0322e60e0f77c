//! Ends a client's receives in good order. If its broker connections were just closed, the messages of a response in
//! transit would stay invisible.
use super::Client;
use crate::base::fault::Outcome;
use crate::cluster::link::{END_POPS_MAX, Frame, Request};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use uringmq_proto::codes::request;

/// Whether the client's receives must end. Each receive in progress subscribes to it.
#[derive(Default)]
pub(crate) struct Receives(watch::Sender<bool>);

impl Receives {
    /// Ends the receives in progress, and waits until their messages are sent or released. No other can begin.
    pub(crate) async fn end(&self) {
        self.0.send_replace(true);
        let _ = timeout(END_POPS_MAX, self.0.closed()).await; // On timeout, messages return after their invisible time.
    }
}

/// A receive, from its pop until its messages are sent or released.
#[derive(Clone)]
pub(crate) struct Receive(watch::Receiver<bool>);

impl Receive {
    /// Returns `None` if the client has ended, or the gateway is stopping.
    pub(crate) fn begin(client: &Client) -> Option<Self> {
        let must_end = client.receives.0.subscribe();
        let may_begin = !*must_end.borrow() && !client.cluster.is_stopping.load(Ordering::SeqCst);
        may_begin.then_some(Receive(must_end))
    }

    pub(crate) fn must_end(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until `event` happens, `limit` has passed or the receive must end.
    pub(crate) async fn wait(&self, limit: Duration, event: impl Future<Output = ()>) {
        let mut must_end = self.0.clone();
        tokio::select! {
            _ = timeout(limit, event) => {}
            _ = must_end.changed() => {}
        }
    }

    /// Sends a pop and awaits its response. Asks the broker to respond early if the receive must end, or if the
    /// link is about to close because the broker counts as lost.
    pub(crate) async fn pop(
        &mut self,
        client: &Client,
        address: &str,
        group: &str,
        pop: Request<'_>,
    ) -> Outcome<Frame> {
        let link = client.links.to(address);
        let mut response = pin!(client.ask_on(link.clone(), pop));
        tokio::select! {
            biased;
            frame = &mut response => return frame,
            _ = self.0.changed() => {}
            () = link.closing() => {}
        }
        // `ask` queues the request immediately, and only the pop's response matters.
        drop(client.ask(address, Request::new(request::END_POPS, &[("consumerGroup", group.into())], END_POPS_MAX)));
        response.await
    }
}
