//! The remoting connections of one client, or of the gateway itself, keyed by server address. Brokers identify a client
//! by its connection: they send transaction checks on it, and end the client's memberships and pending pops when it
//! closes.
use super::link::{Link, Listener};
use crate::base::budget::Budgets;
use crate::base::fault::Fault;
use crate::base::lock;
use crate::base::settings::Settings;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;
use uringmq_net::tokio::Stream;
use uringmq_remoting::listener::ConnectionPermit;
use uringmq_remoting::local::Party;
use uringmq_security::tls::Purpose;

const CONNECT_MAX: Duration = Duration::from_millis(1500);

/// The addresses of brokers that neither lead nor respond. Their requests fail at once, and can go to the new master.
pub(crate) type LostBrokers = watch::Receiver<Vec<String>>;

pub(crate) struct Links {
    settings: Arc<Settings>,
    budgets: Arc<Budgets>,
    lost: LostBrokers,
    party: Party,
    listener: Option<Listener>,
    open: Mutex<Vec<Arc<Link>>>,
}

impl Links {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        budgets: &Arc<Budgets>,
        lost: LostBrokers,
        party: Party,
        listener: Option<Listener>,
    ) -> Self {
        Links { settings: settings.clone(), budgets: budgets.clone(), lost, party, listener, open: Mutex::default() }
    }

    pub(crate) fn to(&self, address: &str) -> Arc<Link> {
        let mut open = lock(&self.open);
        if let Some(link) = open.iter().find(|link| &*link.address == address && link.is_open()) {
            return link.clone();
        }
        open.retain(|link| link.is_open());
        let link = Link::new(address, self.budgets.clone());
        open.push(link.clone());
        tokio::spawn(run(link.clone(), self.settings.clone(), self.lost.clone(), self.party, self.listener.clone()));
        link
    }

    pub(crate) fn addresses(&self) -> Vec<Box<str>> {
        lock(&self.open).iter().filter(|link| link.is_open()).map(|link| link.address.clone()).collect()
    }

    pub(crate) fn close(&self) {
        lock(&self.open).drain(..).for_each(|link| link.close(Fault::internal("the client has ended")));
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.close();
    }
}

async fn run(
    link: Arc<Link>,
    settings: Arc<Settings>,
    mut lost: LostBrokers,
    party: Party,
    listener: Option<Listener>,
) {
    const LOST: &str = "it does not respond, and is not the master";
    let is_listed = |lost: &Vec<String>| lost.iter().any(|address| **address == *link.address);
    let connecting = Box::pin(timeout(CONNECT_MAX, connect(&link.address, &settings, party)));
    let connected = tokio::select! {
        biased;
        Ok(_) = lost.wait_for(is_listed) => Err(io::Error::other(LOST)),
        connected = connecting => connected.unwrap_or_else(|late| Err(late.into())),
    };
    match connected {
        Ok((socket, _permit)) => tokio::select! {
            () = link.run(socket, listener, !settings.is_local(&link.address)) => {}
            Ok(_) = lost.wait_for(is_listed) => link.close(Fault::internal(format!("gave up on {}: {LOST}", link.address))),
        },
        Err(error) => {
            let why = Fault::internal(format!("cannot connect to {}: {error}", link.address));
            link.close(Fault { is_unsent: true, ..why });
        }
    }
}

async fn connect(address: &str, settings: &Settings, party: Party) -> io::Result<(Stream, ConnectionPermit)> {
    let permit = ConnectionPermit::take().map_err(io::Error::other)?;
    if settings.is_local(address) {
        return Ok((Box::new(UnixStream::from_std(settings.entrance.connect(party)?)?), permit));
    }
    let tls = settings.transport.client_tls(Purpose::Remoting);
    Ok((uringmq_net::tokio::connect_peer(address, tls).await?, permit))
}
