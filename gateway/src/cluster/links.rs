//! The remoting connections of one client, or of the gateway itself, keyed by server address. Brokers identify a client
//! by its connection: they send transaction checks on it, and end the client's memberships and pending pops when it
//! closes.
//!
//! The local broker gets the client's address with the connection. To any other, the first request is
//! `ACT_FOR_ADDRESS`, signed with the local broker's own credentials. The other broker decides whether to believe it,
//! and otherwise goes by the gateway's address.
use super::link::{Link, Listener, Request};
use crate::api::Code;
use crate::base::budget::Budgets;
use crate::base::fault::Fault;
use crate::base::lock;
use crate::base::settings::Settings;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;
use uringmq_net::tokio::Stream;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_remoting::listener::ConnectionPermit;
use uringmq_remoting::local::Party;
use uringmq_security::tls::Purpose;

const CONNECT_MAX: Duration = Duration::from_millis(1500);
/// The timeout of `ACT_FOR_ADDRESS`. No request waits for its response.
const ANNOUNCE_MAX: Duration = Duration::from_secs(30);

/// The addresses of the lost brokers (`losses.rs`). Their requests fail at once, and can go to the new master.
pub(crate) type LostBrokers = watch::Receiver<Vec<String>>;

pub(crate) struct Links {
    settings: Arc<Settings>,
    budgets: Arc<Budgets>,
    lost: LostBrokers,
    /// Changed only while `open` is locked.
    party: Mutex<Party>,
    listener: Option<Listener>,
    open: Mutex<Vec<Arc<Link>>>,
    /// The runtime of the call that created the client. A link that runs on another costs two wake-ups a request.
    runtime: Option<Handle>,
}

impl Links {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        budgets: &Arc<Budgets>,
        lost: LostBrokers,
        party: Party,
        listener: Option<Listener>,
    ) -> Self {
        let (party, runtime) = (Mutex::new(party), Handle::try_current().ok());
        Links {
            settings: settings.clone(),
            budgets: budgets.clone(),
            lost,
            party,
            listener,
            open: Mutex::default(),
            runtime,
        }
    }

    pub(crate) fn to(&self, address: &str) -> Arc<Link> {
        let mut open = lock(&self.open);
        if let Some(link) = open.iter().find(|link| &*link.address == address && link.is_open()) {
            return link.clone();
        }
        open.retain(|link| link.is_open());
        let link = Link::new(address, self.budgets.clone());
        open.push(link.clone());
        let party = *lock(&self.party);
        if let Party::Client(client) = party
            && !self.settings.is_local(address)
        {
            announce(&link, client, &self.settings);
        }
        let runtime = self.runtime.clone().unwrap_or_else(Handle::current);
        runtime.spawn(run(link.clone(), self.settings.clone(), self.lost.clone(), party, self.listener.clone()));
        link
    }

    /// Closes the links of a client that has a new address, so that the brokers learn it from the next ones.
    pub(crate) fn move_to(&self, client: SocketAddr) {
        let mut open = lock(&self.open);
        *lock(&self.party) = Party::Client(client);
        open.drain(..).for_each(|link| link.close(Fault::internal("the client has moved to another address")));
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

/// Queues `ACT_FOR_ADDRESS`. A broker applies it before it reads the next request.
fn announce(link: &Arc<Link>, client: SocketAddr, settings: &Settings) {
    let address = client.to_string();
    let header = ForwardForClient { client_address: &address };
    let ext = header.ext();
    let request = Request::new(request::ACT_FOR_ADDRESS, &ext, ANNOUNCE_MAX);
    let asked = link.clone().ask(request, settings.transport.credentials());
    let link = link.clone();
    tokio::spawn(async move {
        // Without a response, the link's other requests report the failure.
        let Ok(frame) = asked.await else { return };
        let is_passing = matches!(frame.head.code, response::SYSTEM_BUSY | response::SERVICE_NOT_AVAILABLE);
        match frame.ok() {
            Ok(_) => {}
            // Apache's broker has no such request.
            Err(fault) if fault.code == Code::NotImplemented => {}
            // The next link tries again. This one may carry out later requests, so they do not count as unsent.
            Err(fault) if is_passing => link.close(Fault { is_unsent: false, ..fault }),
            Err(fault) => warn!(
                broker = &*link.address,
                %client,
                why = fault.message,
                "a broker refuses the address of a gRPC client, so its limits and policies see this gateway's; it \
                 needs this host in nodeAddresses, and this broker's innerClientAuthenticationCredentials as a \
                 super user"
            ),
        }
    });
}

/// Returns once the broker at `address` counts as lost.
async fn await_loss(mut lost: LostBrokers, address: &str) {
    if lost.wait_for(|all| all.iter().any(|listed| listed == address)).await.is_err() {
        std::future::pending().await
    }
}

async fn run(link: Arc<Link>, settings: Arc<Settings>, lost: LostBrokers, party: Party, listener: Option<Listener>) {
    const LOST: &str = "it does not respond, and is not the master";
    let connecting = Box::pin(timeout(CONNECT_MAX, connect(&link.address, &settings, party)));
    let connected = tokio::select! {
        biased;
        () = await_loss(lost.clone(), &link.address) => Err(io::Error::other(LOST)),
        connected = connecting => connected.unwrap_or_else(|late| Err(late.into())),
    };
    let given_up = async {
        await_loss(lost, &link.address).await;
        link.let_pops_end().await;
    };
    match connected {
        Ok((socket, _permit)) => tokio::select! {
            () = link.run(socket, listener, !settings.is_local(&link.address)) => {}
            () = given_up => link.close(Fault::internal(format!("gave up on {}: {LOST}", link.address))),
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
