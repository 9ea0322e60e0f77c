//! The resolver of all servers. It asks the system's resolver on other threads, because that can block for half a
//! minute. While a lookup is slow or fails, callers get the addresses that the name last had, so that a DNS outage
//! does not stop a failover.
//!
//! Its futures take no lock and need no timer, so they run on shards, on tokio and under `block_on`.
//!
//! Each call starts a [`Lookup`] of its name, or joins the one that is running. A lookup has two threads: one asks the
//! system, and the other measures the time, in place of a timer. Each signals by dropping the sender of a channel,
//! which wakes all of its receivers, now and later.
pub mod addresses;
use crate::addresses::Addresses;
use arc_swap::ArcSwap;
use hashbrown::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::Duration;
use tracing::{info, warn};

/// The environment variable in which a process passes [`known_addresses`] to the one that it starts or becomes.
pub const VARIABLE: &str = "_URINGMQ_ADDRESSES";
/// The kernel refuses to start a program with a variable of 128 KiB.
const VARIABLE_BYTES_MAX: usize = 32 << 10;
/// How long callers wait for a lookup if they could use the name's last addresses instead.
const PATIENCE: Duration = Duration::from_millis(100);
/// A lookup that takes this long is logged.
const SLOW: Duration = Duration::from_secs(2);
/// Beyond this many names, one of them is forgotten for each new one.
const NAMES_MAX: usize = 1024;

static RESOLVER: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(ask_system, &std::env::var(VARIABLE).unwrap_or_default()));

/// The addresses of a name, with port 0, or the text of the error.
type Found = Result<Vec<SocketAddr>, String>;

fn ask_system(host: &str) -> Found {
    (host, 0).to_socket_addrs().map(Vec::from_iter).map_err(|error| error.to_string())
}

/// Returns the addresses of `host` in the order of the system's resolver. A literal needs no lookup.
pub async fn look_up(host: &str, port: u16) -> io::Result<Addresses> {
    let lookup = RESOLVER.begin(host)?;
    with_port(lookup.usable().await, port)
}

/// As [`look_up`], but waits for the system's resolver however long it takes, and returns its errors.
pub async fn look_up_afresh(host: &str, port: u16) -> io::Result<Addresses> {
    let lookup = RESOLVER.begin(host)?;
    with_port(lookup.outcome().await, port)
}

fn with_port(found: Found, port: u16) -> io::Result<Addresses> {
    let mut addresses = found.map_err(io::Error::other)?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Addresses::new(addresses)
}

/// As [`look_up`], for `HOST:PORT`. An IPv6 address may lack its brackets, as in routes.
pub async fn look_up_address(address: &str) -> io::Result<Addresses> {
    match address.rsplit_once(':').map(|(host, port)| (host, port.parse())) {
        Some((host, Ok(port))) => look_up(host, port).await,
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not HOST:PORT")),
    }
}

/// The value for [`VARIABLE`].
pub fn known_addresses() -> String {
    RESOLVER.export()
}

/// One question to the system's resolver. Callers share it while it runs. Nothing is ever sent on its channels.
struct Lookup {
    /// What the name had before.
    former: Option<Vec<SocketAddr>>,
    found: OnceLock<Found>,
    /// Disconnects once `found` is set.
    ended: flume::Receiver<()>,
    /// Disconnects at the same time, or earlier if `former` is to be used.
    patience: flume::Receiver<()>,
    /// Whether the log says that the name resolves slowly or not at all.
    is_reported: AtomicBool,
}

impl Lookup {
    /// A lookup that has already ended.
    fn ended(found: Found) -> Arc<Lookup> {
        let (_, ended) = flume::bounded(0);
        let patience = ended.clone();
        Arc::new(Lookup { former: None, found: found.into(), ended, patience, is_reported: false.into() })
    }

    fn start(host: &str, before: &Lookup, ask: fn(&str) -> Found) -> io::Result<Arc<Lookup>> {
        let (ended_sender, ended) = flume::bounded(0);
        let (patience_sender, patience) = flume::bounded(0);
        let lookup = Arc::new(Lookup {
            former: before.best().cloned(),
            found: OnceLock::new(),
            ended,
            patience,
            is_reported: before.is_reported.load(Ordering::Relaxed).into(),
        });
        let (name, asking) = (host.to_owned(), lookup.clone());
        spawn(move || {
            asking.found.get_or_init(|| ask(&name));
            drop(ended_sender);
        })?;
        let (name, watched) = (host.to_owned(), lookup.clone());
        spawn(move || watched.watch(&name, patience_sender))?;
        Ok(lookup)
    }

    /// Ends the callers' wait in time, and logs when they begin and cease to get old addresses. Blocks.
    fn watch(&self, host: &str, patience_sender: flume::Sender<()>) {
        if self.former.is_none() {
            // There is nothing to fall back on, so `patience_sender` is kept until the lookup ends.
            let _ = self.ended.recv();
            return;
        }
        let _ = self.ended.recv_timeout(PATIENCE);
        drop(patience_sender);
        let _ = self.ended.recv_timeout(SLOW);
        let error = match self.found.get() {
            Some(found) => found.as_ref().err().map(String::as_str),
            None => Some("the lookup is slow"),
        };
        let was_reported = self.is_reported.swap(error.is_some(), Ordering::Relaxed);
        match error {
            Some(error) if !was_reported => warn!(host, error, "using the last addresses of a name"),
            None if was_reported => info!(host, "the name resolves again"),
            _ => {}
        }
    }

    /// The newest addresses that the name is known to have had.
    fn best(&self) -> Option<&Vec<SocketAddr>> {
        self.found.get().and_then(|found| found.as_ref().ok()).or(self.former.as_ref())
    }

    /// Waits until `patience` ends, and returns the best addresses. Fails only if the name has never had any.
    async fn usable(&self) -> Found {
        let _ = self.patience.recv_async().await;
        match self.best() {
            Some(addresses) => Ok(addresses.clone()),
            None => self.outcome().await,
        }
    }

    /// Waits for the result of this lookup itself.
    async fn outcome(&self) -> Found {
        let _ = self.ended.recv_async().await;
        self.found.get().expect("set before the channel disconnects").clone()
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("resolve".to_owned()).spawn(work).map(drop)
}

/// The latest lookup of one name.
type Latest = Arc<ArcSwap<Lookup>>;

struct Resolver {
    ask: fn(&str) -> Found,
    names: ArcSwap<HashMap<String, Latest>>,
}

impl Resolver {
    /// `inherited` is the result of an [`export`](Resolver::export). Invalid parts are ignored.
    fn new(ask: fn(&str) -> Found, inherited: &str) -> Resolver {
        let parse = |entry: &str| {
            let (host, list) = entry.split_once('=')?;
            let addresses = list.split(',').map(|address| address.parse().ok()).collect::<Option<_>>()?;
            Some((host.to_owned(), Latest::new(ArcSwap::new(Lookup::ended(Ok(addresses))))))
        };
        Resolver { ask, names: ArcSwap::from_pointee(inherited.split(' ').filter_map(parse).collect()) }
    }

    fn export(&self) -> String {
        let mut text = String::new();
        for (host, latest) in self.names.load().iter() {
            let Some(addresses) = latest.load().best().cloned() else { continue };
            let entry = format!("{host}={} ", Vec::from_iter(addresses.iter().map(SocketAddr::to_string)).join(","));
            if text.len() + entry.len() <= VARIABLE_BYTES_MAX {
                text += &entry;
            }
        }
        text
    }

    fn latest_of(&self, host: &str) -> Latest {
        if let Some(latest) = self.names.load().get(host) {
            return latest.clone();
        }
        // Nobody sees this error, because `begin` replaces a lookup that has ended.
        let latest = Latest::new(ArcSwap::new(Lookup::ended(Err(String::new()))));
        self.names.rcu(|names| {
            let kept = names.iter().take(NAMES_MAX - 1).map(|(host, latest)| (host.clone(), latest.clone()));
            HashMap::<String, Latest>::from_iter(kept.chain([(host.to_owned(), latest.clone())]))
        });
        latest
    }

    /// Joins the running lookup of `host`, or starts one. Two threads may both start one, which only costs a question.
    fn begin(&self, host: &str) -> io::Result<Arc<Lookup>> {
        let host = host.trim_matches(['[', ']']);
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(Lookup::ended(Ok(vec![SocketAddr::new(ip, 0)])));
        }
        let latest = self.latest_of(host);
        let mut lookup = latest.load_full();
        if lookup.found.get().is_some() {
            lookup = Lookup::start(host, &lookup, self.ask)?;
            latest.store(lookup.clone());
        }
        Ok(lookup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use std::sync::atomic::AtomicUsize;

    const KNOWN: &str = "mq1=10.0.0.1:0,[fe80::1%2]:0 ";

    fn first_of(resolver: &Resolver, host: &str) -> Result<String, String> {
        block_on(resolver.begin(host).unwrap().usable()).map(|found| found[0].ip().to_string())
    }

    #[test]
    fn a_failed_lookup_is_an_error_only_for_an_unknown_name() {
        let resolver = Resolver::new(|_| Err("no server".to_owned()), KNOWN);
        for _ in 0..2 {
            assert_eq!(first_of(&resolver, "mq1").as_deref(), Ok("10.0.0.1"));
            assert_eq!(first_of(&resolver, "mq2"), Err("no server".to_owned()));
        }
        assert!(block_on(resolver.begin("mq1").unwrap().outcome()).is_err());
        assert_eq!(resolver.export(), KNOWN);
    }

    #[test]
    fn a_silent_resolver_is_asked_once_and_holds_nobody_up() {
        static QUESTIONS: AtomicUsize = AtomicUsize::new(0);
        let silent = |_: &str| {
            QUESTIONS.fetch_add(1, Ordering::Relaxed);
            loop {
                thread::park();
            }
        };
        let resolver = Resolver::new(silent, KNOWN);
        for _ in 0..3 {
            assert_eq!(first_of(&resolver, "mq1").as_deref(), Ok("10.0.0.1"));
        }
        assert!(QUESTIONS.load(Ordering::Relaxed) <= 1);
    }

    #[test]
    fn a_slow_answer_moves_the_name() {
        let slow = |_: &str| {
            thread::sleep(2 * PATIENCE);
            Ok(vec!["10.0.0.2:0".parse().unwrap()])
        };
        let resolver = Resolver::new(slow, KNOWN);
        block_on(resolver.begin("mq1").unwrap().outcome()).unwrap();
        assert_eq!(first_of(&resolver, "mq1").as_deref(), Ok("10.0.0.2"));
    }

    #[test]
    fn the_table_and_its_export_are_bounded() {
        let many = String::from_iter((0..2 * NAMES_MAX).map(|n| format!("{n:0100}=10.0.0.1:0 ")));
        let resolver = Resolver::new(ask_system, &many);
        resolver.latest_of("new");
        assert_eq!(resolver.names.load().len(), NAMES_MAX);
        assert!((VARIABLE_BYTES_MAX - 200..=VARIABLE_BYTES_MAX).contains(&resolver.export().len()));
    }

    #[test]
    fn an_address_is_a_literal_or_a_name_with_a_port() {
        let first = |address| block_on(look_up_address(address)).map(|found| found[0]).ok();
        assert_eq!([first("[::1]:7"), first("::1:7")], ["[::1]:7".parse().ok(); 2]);
        assert!(first("localhost:7").is_some_and(|found| found.ip().is_loopback() && found.port() == 7));
        assert_eq!([first("localhost"), first("localhost:x"), first("no such host:7")], [None; 3]);
    }
}
