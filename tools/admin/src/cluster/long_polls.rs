//! Waits for new messages in many queues at once, for a reader or a scan that has reached the end of all of them.
//!
//! Each queue has one pull that its broker *holds* until a message arrives. These pulls use connections of their own,
//! so that other requests can pass them. No failure is reported here: the caller pulls that queue in the ordinary way,
//! and so learns of a failure that lasts.
use super::pulls::{Pull, Pulled};
use super::{Cluster, Fields};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};
use uringmq_net::blocking::Client;
use uringmq_net::client::Request;
use uringmq_proto::codes::request;

/// How long a broker holds a pull. A reset of a group's offsets may take this long to reach its reader.
const HOLD: Duration = Duration::from_secs(10);
/// The Apache broker checks its held pulls with this period, and may respond that much later.
const HOLD_CHECK: Duration = Duration::from_secs(5);
/// The time for listening to all brokers in turn. It is also the shortest time between two pulls of a queue whose
/// broker does not hold them, such as a slave.
const ROUND: Duration = Duration::from_millis(100);
/// After one response, others that follow within this time are taken with it, so that the caller can merge them.
const FOLLOWING: Duration = Duration::from_millis(1);

/// What has become of one queue's pull.
pub(super) enum Polled {
    Held,
    Answered(Pulled),
    Failed,
}

struct Held {
    /// The queue's position among the caller's pulls.
    index: usize,
    offset: i64,
    since: Instant,
}

struct Connection {
    client: Client,
    /// The pulls without a response, by their opaque.
    held: HashMap<i32, Held>,
}

impl Connection {
    /// Sends those of `pulls` that are for this broker, unless it holds them already.
    fn hold(&mut self, cluster: &Cluster, address: &str, pulls: &[Pull<'_>]) -> io::Result<()> {
        let overdue = HOLD + HOLD_CHECK + cluster.timeout.get();
        if self.held.values().any(|held| held.since.elapsed() > overdue) {
            return Err(ErrorKind::TimedOut.into());
        }
        let known: HashSet<_> = self.held.values().map(|held| (held.index, held.offset)).collect();
        for (index, pull) in pulls.iter().enumerate() {
            if pull.broker.address != address || known.contains(&(index, pull.offset)) {
                continue;
            }
            let signer = cluster.credentials.as_ref();
            let send =
                |ext: &Fields<'_>| self.client.send(Request { code: request::PULL_MESSAGE, ext, body: b"", signer });
            let opaque = pull.with_fields(HOLD, send)?;
            self.held.insert(opaque, Held { index, offset: pull.offset, since: Instant::now() });
        }
        Ok(())
    }

    /// Waits up to `timeout` for responses, and puts them into `polled`.
    fn receive(
        &mut self,
        cluster: &Cluster,
        pulls: &[Pull<'_>],
        mut timeout: Duration,
        polled: &mut [Polled],
    ) -> io::Result<()> {
        while let Some(answer) = self.client.receive(timeout)? {
            timeout = FOLLOWING;
            let Held { index, offset, .. } = self.held.remove(&answer.opaque).expect("only awaited responses arrive");
            // The caller may have read on since this pull was sent.
            if pulls[index].offset == offset {
                polled[index] = cluster.decode_pulled(&pulls[index], &answer).map_or(Polled::Failed, Polled::Answered);
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct LongPolls {
    /// By the broker's address.
    connections: BTreeMap<String, Connection>,
}

impl LongPolls {
    /// Waits up to `timeout` until one of `pulls` is no longer held, and returns the state of each. A queue must keep
    /// its position in `pulls` from call to call.
    pub(super) fn wait(&mut self, cluster: &Cluster, pulls: &[Pull<'_>], timeout: Duration) -> Vec<Polled> {
        let begun = Instant::now();
        let addresses: HashSet<&str> = pulls.iter().map(|pull| pull.broker.address.as_str()).collect();
        self.connections.retain(|address, _| addresses.contains(address.as_str()));
        for address in &addresses {
            if !self.connections.contains_key(*address)
                && let Ok(client) = cluster.connect(address)
            {
                self.connections.insert((*address).to_owned(), Connection { client, held: HashMap::new() });
            }
        }
        self.connections.retain(|address, connection| connection.hold(cluster, address, pulls).is_ok());
        let mut polled = Vec::from_iter(pulls.iter().map(|_| Polled::Held));
        while !self.connections.is_empty() {
            let turn = ROUND / self.connections.len() as u32;
            self.connections.retain(|_, connection| connection.receive(cluster, pulls, turn, &mut polled).is_ok());
            let are_all_held =
                self.connections.len() == addresses.len() && polled.iter().all(|one| matches!(one, Polled::Held));
            if !are_all_held || begun.elapsed() >= timeout {
                break;
            }
        }
        let mut has_progressed = false;
        for (pull, one) in pulls.iter().zip(&mut polled) {
            match one {
                Polled::Answered(pulled) => has_progressed |= pulled.next != pull.offset,
                _ if !self.connections.contains_key(&pull.broker.address) => *one = Polled::Failed,
                _ => {}
            }
        }
        if !has_progressed {
            std::thread::sleep(ROUND.saturating_sub(begun.elapsed()));
        }
        polled
    }
}
