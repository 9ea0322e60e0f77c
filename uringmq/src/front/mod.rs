//! The *front*: a child process that serves the gRPC port and the HTTP port of a broker in controller mode. Such a broker
//! executes itself again for each new role, which ends its threads but not its children. So gRPC connections, streams
//! and console sessions outlive a change of role.
//!
//! The front is this program with the broker's arguments, and loads the same configuration. All else reaches it through
//! the *door*, a socket that the broker keeps across its `exec`. The front opens socket pairs, and sends one end of each
//! through the door (`door.rs`). While the broker restarts, they wait there.
//!
//! | Opening | Carries | At a change of role |
//! | --- | --- | --- |
//! | Link | A gRPC client's remoting requests, straight to a shard | The broker keeps it, with its waiting requests |
//! | Mirror | The broker's settings, users and group; the gateway's memory (`mirror.rs`) | The front opens another |
//! | Status | The HTTP port's questions about health and metrics (`status.rs`) | The front opens another |
//!
//! If either process dies, the other ends too (`process.rs`).
mod door;
mod mirror;
mod process;
mod status;

use crate::gateway::IfUnbound;
use crate::ports::{Addresses, Ports};
use crate::{drill, program};
use door::{Door, Opening};
use process::{Child, Orders};
use std::io;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;
use tracing::{error, warn};
use uringmq_broker::server::embedded::Host;
use uringmq_broker::server::start_checks;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::base::{descriptors, machine};
use uringmq_monitor::{Watch, logs};
use uringmq_remoting::listener;
use uringmq_remoting::local::Party;
use uringmq_security::Transport;

pub(crate) use process::is_front as is_this_process;

/// How long the front waits for its HTTP port. The front of a killed broker ends a moment after that broker.
const PORT_WAIT: Duration = Duration::from_millis(1500);
const ENDED: &str = "the front process has ended";

/// The front, as its broker sees it.
pub(crate) struct Front(Child);

impl Front {
    /// Starts the front, or takes over that of the previous role. Call it on the main thread. The front reports on the
    /// broker, and on the servers `inside` its process.
    ///
    /// Also returns the broker's embedded service, which waits until the front serves.
    pub(crate) fn start(
        config: &BrokerConfig,
        inside: &[Watch],
        if_unbound: IfUnbound,
        stop: &StopHandle,
    ) -> io::Result<(Self, impl FnOnce(Host) -> Result<Addresses, String> + Send + use<>)> {
        let child = Child::start(config, inside.len(), if_unbound, stop)?;
        let door = child.door();
        let servers = [std::slice::from_ref(&config.monitor.watch), inside].concat();
        let (give_host, given_host) = mpsc::channel();
        let (tell_outcome, outcome) = mpsc::channel();
        // This thread starts the others, so that they do not inherit a shard's CPU.
        spawn("front", move || {
            let Ok(host) = given_host.recv() else { return };
            if let Err(error) = serve_front(door, &host, servers, &tell_outcome) {
                let _ = tell_outcome.send(Err(format!("{ENDED}: {error}"))); // Only a start waits for it.
            }
            host.delay_shutdown(false);
        })?;
        let serve = move |host: Host| {
            host.delay_shutdown(true);
            give_host.send(host).expect("the thread waits for it");
            outcome.recv().unwrap_or_else(|_| Err(ENDED.to_owned()))
        };
        Ok((Front(child), serve))
    }

    /// Passes the front to the broker that `command` will execute in this process.
    pub(crate) fn hand_on(self, command: &mut Command) -> io::Result<()> {
        self.0.hand_on(command)
    }

    /// Ends the front, whose gateway has stopped by now. Returns the exit status that it adds to the broker's.
    pub(crate) fn end(self) -> i32 {
        self.0.end()
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// Runs in the broker's process, until the front has ended. `outcome` gets the addresses of the ports.
fn serve_front(
    door: Arc<Door>,
    host: &Host,
    servers: Vec<Watch>,
    outcome: &mpsc::Sender<Result<Addresses, String>>,
) -> io::Result<()> {
    let (give_mirror, mirrors) = mpsc::channel();
    let doorkeeper = Arc::new(Doorkeeper { door, host: host.clone(), servers, is_open: Mutex::new(true) });
    let admitting = doorkeeper.clone();
    spawn("front-door", move || admitting.admit(&give_mirror))?;
    let feeder = mirror::Feeder::new(host);
    let wake_feeder = feeder.waker();
    spawn("front-stop", move || {
        let host = &doorkeeper.host;
        futures_lite::future::block_on(host.shutdown.wait());
        if host.shutdown.should_restart() {
            *doorkeeper.is_open.lock().expect("a panic ends the process") = false;
            host.delay_shutdown(false);
        } else {
            wake_feeder();
        }
    })?;
    feeder.run(mirrors.recv().map_err(io::Error::other)?, outcome)
}

/// The broker's side of the door.
struct Doorkeeper {
    door: Arc<Door>,
    host: Host,
    servers: Vec<Watch>,
    /// Cleared before the shards give up their connections for a restart. Later openings wait for the next role.
    is_open: Mutex<bool>,
}

impl Doorkeeper {
    /// Returns when the front has ended, or the broker restarts.
    fn admit(&self, mirrors: &mpsc::Sender<UnixStream>) {
        loop {
            self.door.await_opening();
            let is_open = self.is_open.lock().expect("a panic ends the process");
            if !*is_open {
                return;
            }
            // After a failure the front finds its end of the pair closed.
            let admitted = match self.door.receive() {
                Ok(None) => return,
                Ok(Some((Opening::Link(address), socket))) => self.host.entrance.hand_over(socket, Party::at(address)),
                Ok(Some((Opening::Mirror, socket))) => mirrors.send(socket.into()).map_err(io::Error::other),
                Ok(Some((Opening::Status { server }, socket))) => {
                    let watch = self.servers[server].clone();
                    spawn("front-status", move || status::respond(&watch, socket.into()))
                }
                Err(error) => Err(error),
            };
            if let Err(error) = admitted {
                warn!(%error, "closed a connection of the front process");
            }
        }
    }
}

/// The front's main function. Returns its exit status.
pub(crate) fn run(mut config: BrokerConfig) -> i32 {
    program::set_process_name(b"uringmq-front");
    logs::start(&config.monitor);
    let outcome = drill::confine(&mut config).map_err(Into::into).and_then(|()| serve_ports(config));
    // The broker finds the same fault in the configuration, or logs that its front has ended.
    i32::from(outcome.inspect_err(|why| error!("the front process cannot go on: {why}")).is_err())
}

/// Returns when the broker has ended.
fn serve_ports(config: BrokerConfig) -> Result<(), Box<dyn std::error::Error>> {
    let (door, Orders { inside, if_unbound, .. }) = process::take_orders()?;
    let door = Arc::new(door);
    logs::summarise_periodically()?;
    machine::small_pages();
    start_checks::open_files(); // The broker logs the warning.
    descriptors::share_out(0);
    listener::configure_connections(config.connections_max);
    let transport = Transport::load(&config.security)?;
    let inside = Vec::from_iter((0..inside).map(|_| Watch::default()));
    let ports = Ports::open(&config, &inside, if_unbound, PORT_WAIT);
    let servers = [std::slice::from_ref(&config.monitor.watch), &inside].concat();

    let Some((mut session, first)) = mirror::Session::open(&door, &servers) else { return Ok(()) };
    let host = mirror::create_host(first, config, transport, door::connector(door.clone())?);
    status::forward(&door, &servers, &host)?;
    let addresses = ports.serve(host.clone());
    loop {
        servers.iter().for_each(Watch::start);
        session.follow(&host, &addresses);
        let Some((next, update)) = mirror::Session::open(&door, &servers) else { return Ok(()) };
        update.apply_to(&host);
        session = next;
    }
}
