//! Makes the first contact with many servers at once, and remembers those that do not respond. A command that then asks
//! them one by one waits for dropped packets once, and not for each request.
//!
//! `doctor` and the changes of nodes use it. A [`Cluster`] is not shared between threads, so each thread gets a *twin*,
//! whose connections and warnings are taken over afterwards. Its field `clients` holds the open connections, and
//! `silent` the addresses that did not respond, each with the error that further requests get.
use super::{Cluster, Failure, Outcome, no_response, parse};
use std::thread;
use std::time::Duration;
use uringmq_proto::body::links::NodeLinks;
use uringmq_proto::codes::request;

/// Allows for one lost SYN, which is sent again after 1 s.
const CONNECT_MAX: Duration = Duration::from_secs(2);
const THREADS_MAX: usize = 64;

#[derive(Clone, Copy)]
pub enum Server<'a> {
    /// It is asked for the links of its node.
    NameServer(&'a str),
    /// It is only connected to.
    Broker(&'a str),
}

impl Cluster {
    /// Returns an outcome for each server, with links only for the NameServer of a node. Requests to a server that has
    /// not responded fail at once, until [`Cluster::forget_silent`].
    pub fn contact(&self, servers: &[Server<'_>]) -> Vec<Outcome<Option<NodeLinks>>> {
        servers.chunks(THREADS_MAX).flat_map(|servers| self.contact_at_once(servers)).collect()
    }

    pub fn forget_silent(&self) {
        self.silent.borrow_mut().clear();
    }

    fn contact_at_once(&self, servers: &[Server<'_>]) -> Vec<Outcome<Option<NodeLinks>>> {
        thread::scope(|scope| {
            let spawn = |&server| {
                let mut twin = self.twin();
                thread::Builder::new().spawn_scoped(scope, move || (twin.contact_one(server), twin))
            };
            let threads = Vec::from_iter(servers.iter().map(spawn));
            let mut outcomes = Vec::new();
            for thread in threads {
                outcomes.push(thread.map_err(|error| Failure::from(error.to_string())).and_then(|thread| {
                    let (outcome, twin) = thread.join().expect("a panic ends the process");
                    self.take_over(twin);
                    outcome
                }));
            }
            outcomes
        })
    }

    /// A client with the same settings, for another thread.
    fn twin(&self) -> Cluster {
        let mut twin = Cluster::new("", self.transport.clone(), self.credentials.clone());
        twin.acts_for = self.acts_for;
        twin.needs_address = self.needs_address;
        twin.fallback.clone_from(&self.fallback);
        twin.fallback_socket = self.fallback_socket;
        twin.timeout.set(self.timeout.get());
        twin.connect_max = CONNECT_MAX;
        twin
    }

    /// Takes over the connections and the warnings of another client of this cluster.
    pub fn take_over(&self, twin: Cluster) {
        for problem in twin.take_problems() {
            self.warn(problem);
        }
        self.clients.borrow_mut().extend(twin.clients.into_inner());
        self.silent.borrow_mut().extend(twin.silent.into_inner());
        self.unreached.borrow_mut().extend(twin.unreached.into_inner());
    }

    fn contact_one(&mut self, server: Server<'_>) -> Outcome<Option<NodeLinks>> {
        let (Server::NameServer(address) | Server::Broker(address)) = server;
        let response = match server {
            Server::NameServer(_) => {
                self.namesrv.push(address.to_owned());
                self.ok(address, request::PROBE_LINKS, &[], b"").map(Some)
            }
            Server::Broker(_) => self.exchange(address, |_| Ok(None)).map_err(|error| no_response(address, &error)),
        };
        if let Err(Failure { text, code: None }) = &response {
            self.silent.get_mut().insert(address.to_owned(), text.clone());
        }
        match response? {
            Some(response) if !response.body.is_empty() => parse(&response).map(Some),
            _ => Ok(None),
        }
    }
}
