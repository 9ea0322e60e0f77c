//! `uringmq node`: one host of a cluster. This process runs the NameServer and the controller. The broker is its child,
//! because a broker executes itself again for each new role. The broker in turn has a child, its [front](crate::front).
//!
//! A start has these steps. Each returns a [`Step`], and [`until`] repeats one for as long as it has to wait.
//!
//! 1. [`run`] starts the NameServer, through which the nodes exchange *cards*: descriptions of themselves (`card.rs`).
//!    The [`Roster`] keeps this node's card, and what it has learnt from the others.
//! 2. The node finds or founds its group (`founding.rs`), takes its settings if it is empty (`shared.rs`), and starts
//!    the controller.
//! 3. [`Node::run_broker`] prepares a store that is no replica yet, and starts the broker (`broker.rs`).
//! 4. [`Node::supervise`] waits until the broker is in sync, announces the node, and watches it until it stops.
//!
//! Once the group exists, the members of the controllers' Raft group are the only record of its hosts, and the leader
//! changes them one step at a time. Each node asks the leader for the hosts every second (`membership.rs`), and saves
//! them in `node.json`, which its broker follows.
mod args;
mod backup;
mod broker;
mod calls;
mod card;
mod directory;
mod founding;
mod group;
mod links;
mod loss;
mod membership;
mod roster;
mod settings;
mod shared;
mod waiting;

use crate::cli::NodeArgs;
use crate::servers::{controller_inside, refuse, say, serve_broker, warn_of};
use crate::{front, watching};
use args::{CONTROLLER_PORT, NAMESRV_PORT, endpoint, endpoints};
use broker::BrokerProcess;
use card::{Card, Store};
use group::Group;
use links::NodeService;
use roster::Roster;
use settings::{Assignment, NodeSettings};
use std::fs::{self, File};
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tracing::info;
use uringmq_admin::cluster::Cluster;
use uringmq_broker::replication::election::controller::identity::{self, Files, Identity};
use uringmq_broker::server::{kept_config, security, start_checks};
use uringmq_broker_rules::config::{BrokerConfig, Machine};
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::base::{descriptors, sealed_file};
use uringmq_monitor::Watch;
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::store_files;
use uringmq_security::Transport;
use waiting::{Setback, Step, fail, until};

/// How long a start waits for the processes of a killed node to end.
const LOCK_WAIT: Duration = Duration::from_secs(10);
/// After this time, the controllers are asked why the broker does not serve yet.
const SLOW_START: Duration = Duration::from_secs(5);
const SERVERS_STOP_MAX: Duration = Duration::from_secs(20);
const MASTER_ID: i64 = 0;

pub(crate) fn main(mut args: NodeArgs) -> i32 {
    let outcome = args.normalize().map_err(Setback::Fail).and_then(|()| match broker::own_assignment() {
        Some(assignment) => run_broker(&args, assignment),
        None => run(&args),
    });
    match outcome {
        Ok(status) => status,
        Err(Setback::Stop) => 0,
        // A service manager must not start it again.
        Err(Setback::Removed(notice)) => {
            eprintln!("uringmq node: {notice}");
            0
        }
        Err(Setback::Wait(why) | Setback::Fail(why)) => refuse("node", &why),
    }
}

/// Runs in the child process, and in that one's front. The parent has logged the configuration's warnings.
fn run_broker(args: &NodeArgs, mut assignment: Assignment) -> Step<i32> {
    // The hosts may have changed since this process first executed.
    let saved = sealed_file::read::<Card>(&args.dir.join(card::FILE)).and_then(|card| card.group);
    assignment.group = saved.or(assignment.group);
    let read = || NodeSettings::load(args, &assignment).map(|settings| settings.broker);
    let config = kept_config::load(read).map_err(fail)?.config;
    if front::is_this_process() {
        return Ok(front::run(config));
    }
    watching::start_log(&config.monitor, &[]);
    let watch = config.monitor.watch.clone();
    Ok(serve_broker(config, move || broker::report_halt(watch)).unwrap_or_else(|why| refuse("broker", &why)))
}

/// Runs in the parent process, and returns its exit status.
fn run(args: &NodeArgs) -> Step<i32> {
    let mut assignment = Assignment::default();
    let settings = NodeSettings::load(args, &assignment).map_err(fail)?;
    watching::start_log(&settings.broker.config.monitor, &settings.warnings());
    if args.print {
        return print_and_check(args, &settings).map(|()| 0);
    }
    check_dir(args, &settings)?;
    let stop = watching::handle_signals().map_err(fail)?;
    let ip = match settings.given_ip() {
        Some(ip) => ip,
        None => until(&stop, || local_ip(&args.address))?,
    };
    assignment.ip = Some(ip);
    check_exposure(args, &settings, ip)?;
    let mut namesrv = settings.namesrv(ip).map_err(fail)?;
    // The HTTP port opens before the controller can start, so the controller later takes over this monitor.
    let monitor = settings.controller(args, ip, None).map_err(fail)?.monitor;
    let transport = Transport::load(&settings.broker.config.security).map_err(fail)?;
    let lock = lock(&args.dir, &stop)?;
    let roster = Arc::new(Roster::new(&args.dir, Card::load(args, &settings)?));
    namesrv.greeter = Some(Arc::new(NodeService::new(roster.clone(), &settings.broker.config)));
    let mut http = watching::http(&namesrv.monitor, &namesrv.security, ip, [&monitor.watch]);
    http.allowed_hosts.clone_from(&settings.broker.config.console.allowed_hosts);
    watching::open_http(http, Duration::ZERO);

    // The broker needs both servers to hand over, so a signal does not reach them directly.
    let servers_stop = StopHandle::new();
    let mut servers = vec![start_namesrv(namesrv, servers_stop.clone())?];
    watching::notify_ready();
    let outcome = founding::find_group(args, &roster, &transport, &stop).and_then(|group| {
        roster.check_membership()?;
        settings.set_cluster(&group.cluster);
        let mut controller = settings.controller(args, ip, Some(&group)).map_err(fail)?;
        let watch = monitor.watch.clone();
        controller.monitor = monitor;
        servers.push(controller_inside(controller, servers_stop.clone(), |_| {}));
        // The file may have got the group's settings since.
        let settings = NodeSettings::load(args, &Assignment::default()).map_err(fail)?;
        roster.keep_in_touch(transport.clone(), settings.broker.config.clone()).map_err(fail)?;
        membership::follow(roster.clone(), transport.clone()).map_err(fail)?;
        assignment.group = Some(group.clone());
        let config = settings.broker.config;
        Node {
            group,
            config,
            keys_to_copy: settings.given.unset_group_keys,
            assignment,
            roster,
            transport,
            lock,
            watch,
            stop,
            servers_stop: servers_stop.clone(),
        }
        .serve()
    });
    servers_stop.request();
    let deadline = Instant::now() + SERVERS_STOP_MAX;
    let status = servers.into_iter().map(|server| exit_status(server, deadline)).fold(0, i32::max);
    outcome.map(|()| status)
}

/// Prints the broker's values, and fails if a start would refuse the settings. The address need not resolve yet.
fn print_and_check(args: &NodeArgs, settings: &NodeSettings) -> Step<()> {
    let ip = settings.given_ip().or_else(|| (Machine::this().resolve)(&args.address).ok());
    let assignment = Assignment { ip, group: Card::load(args, settings)?.group, ..Assignment::default() };
    let broker = NodeSettings::load(args, &assignment).map_err(fail)?.broker;
    say(&broker.to_marked_text());
    check_dir(args, settings)?;
    if let Some(ip) = ip {
        check_exposure(args, settings, ip)?;
        settings.namesrv(ip).map_err(fail)?;
        settings.controller(args, ip, None).map_err(fail)?;
    }
    security::check(&broker.config).map_err(fail)
}

fn check_dir(args: &NodeArgs, settings: &NodeSettings) -> Step<()> {
    if uringmq_broker::is_read_only_store(&settings.broker.config.store_root) {
        return Err(fail("--dir holds a read-only store; start it with `uringmq standalone`"));
    }
    directory::check_not_nested(&args.dir, &settings.broker.config)
}

/// Waits for a server's thread. The broker has stopped by now, and these servers survive an exit at any point.
fn exit_status(server: JoinHandle<i32>, deadline: Instant) -> i32 {
    while !server.is_finished() {
        if Instant::now() >= deadline {
            tracing::warn!(server = server.thread().name(), "timed out waiting for a server to stop; exiting anyway");
            return 0;
        }
        thread::sleep(waiting::POLL_MIN);
    }
    server.join().expect("a panic ends the process")
}

/// Resolves this node's own address. The name of a new pod may be unknown for a while, or still have the old pod's IP.
fn local_ip(host: &str) -> Step<IpAddr> {
    let resolved = (Machine::this().resolve)(host);
    let ip = resolved.map_err(|error| Setback::Wait(format!("--address {host} does not resolve: {error}")))?;
    let Err(error) = TcpListener::bind((ip, 0)) else { return Ok(ip) };
    let why = format!("--address {host} is not this host: cannot listen on {ip}: {error}. Behind NAT, set bindAddress");
    Err(if host.parse::<IpAddr>().is_ok() { Setback::Fail(why) } else { Setback::Wait(why) })
}

/// Refuses to listen where the peers cannot reach this node, or where strangers can use it.
fn check_exposure(args: &NodeArgs, settings: &NodeSettings, ip: IpAddr) -> Step<()> {
    let resolve = Machine::this().resolve;
    if ip.is_loopback() && args.peers.iter().any(|peer| resolve(peer).is_ok_and(|theirs| !theirs.is_loopback())) {
        return Err(fail(format!(
            "this node would listen on {ip}, which its peers cannot reach. Remove {} from the loopback lines of \
             /etc/hosts, or set bindAddress=0.0.0.0",
            args.address
        )));
    }
    if !ip.is_loopback() && !args.insecure && !settings.is_secured() {
        return Err(fail(format!(
            "anyone who reaches {ip} could read and change everything. Run `uringmq admin secure --dir DIR --hosts {}` \
             once, copy DIR to each host and add `--security DIR`; or accept that with --insecure",
            args.peers.join(",")
        )));
    }
    Ok(())
}

fn lock(dir: &Path, stop: &StopHandle) -> Step<File> {
    let opened = fs::create_dir_all(dir).and_then(|()| File::create(store_files::NODE_LOCK.path(dir)));
    let file = opened.map_err(|error| fail(format!("--dir {}: {error}", dir.display())))?;
    let begun = Instant::now();
    until(stop, || {
        let setback = if begun.elapsed() < LOCK_WAIT { Setback::Wait } else { Setback::Fail };
        file.try_lock().map_err(|error| setback(format!("another node uses --dir {}: {error}", dir.display())))
    })?;
    Ok(file)
}

/// Returns once the NameServer listens. Its thread returns the exit status.
fn start_namesrv(config: NamesrvConfig, stop: StopHandle) -> Step<JoinHandle<i32>> {
    warn_of(&Vec::from_iter(start_checks::open_files()));
    descriptors::share_out(0);
    let (listens, listening) = mpsc::channel();
    let stopped = Box::pin(async move { stop.wait().await });
    let run = move || uringmq_namesrv::run(config, stopped, Box::new(move |at| _ = listens.send(at)));
    let thread = thread::Builder::new().name("namesrv".to_owned()).spawn(run).map_err(fail)?;
    if listening.recv().is_err() {
        let _ = thread.join(); // It prints the reason.
        return Err(fail("the NameServer did not start"));
    }
    Ok(thread)
}

/// A node that knows its group, and whose NameServer and controller run.
struct Node {
    /// The roster has its present hosts.
    group: Group,
    config: BrokerConfig,
    /// The settings that a joining group copies from the cluster.
    keys_to_copy: Vec<&'static str>,
    assignment: Assignment,
    roster: Arc<Roster>,
    transport: Arc<Transport>,
    lock: File,
    /// The controller's, which this process's `/healthz` asks.
    watch: Watch,
    stop: StopHandle,
    servers_stop: StopHandle,
}

impl Node {
    /// Runs the broker until a signal arrives, a server fails or the node is removed.
    fn serve(&self) -> Step<()> {
        let outcome = self.run_broker();
        if matches!(outcome, Err(Setback::Fail(_))) {
            // The controllers may have refused the broker before this process heard of its removal.
            membership::refresh(&self.roster, &self.transport, &mut None);
            self.roster.check_membership()?;
        }
        outcome
    }

    /// Starts the broker, and stops it when the node must stop.
    fn run_broker(&self) -> Step<()> {
        let card = self.roster.card();
        if Store::of(&self.config) != Store::Replica {
            let is_first_master = card.first_master.as_ref() == Some(&card.address);
            if !is_first_master {
                self.until(|| self.roster.record_wait(founding::check_first_master(&self.roster, &self.transport)))?;
            } else if self.group.has_joined() {
                self.copy_from_cluster()?;
            }
            self.copy_key_values(&card);
            self.until(|| self.roster.record_wait(self.recover_broker_id()))?;
        }
        let mut broker = BrokerProcess::spawn(&self.assignment, &self.lock, self.watch.clone())?;
        let outcome = self.supervise(&mut broker, &card.address);
        let stopped = broker.stop();
        outcome.and(stopped)
    }

    /// Waits until the broker serves, is in sync and counts as a member. Then announces the node, and watches it.
    fn supervise(&self, broker: &mut BrokerProcess, host: &str) -> Step<()> {
        let begun = Instant::now();
        self.until(|| {
            let mut started = broker.address();
            // The controllers' responses show why the broker has no role, for example that its user was deleted.
            if matches!(started, Err(Setback::Wait(_))) && begun.elapsed() >= SLOW_START {
                started = calls::replicas(&self.transport, &self.present_group()).and(started);
            }
            self.roster.record_wait(started)
        })?;
        self.roster.record_first_master();
        self.until(|| {
            // This only informs `doctor`. The addition cannot end before this replica has caught up.
            let _ = self.roster.record_wait(self.check_added(host));
            broker.address().and_then(|_| self.check_in_sync())
        })?;
        self.roster.record_in_sync();
        self.until(|| self.roster.record_wait(broker.address().and_then(|_| self.check_added(host))))?;
        let _ = fs::remove_file(self.roster.dir.join(loss::CONSENT_FILE)); // It must not cover a later loss.
        info!("boot success"); // Testcontainers classes wait for these words.
        say(&crate::servers::set_off(self.banner(host)));
        while !self.stop.requested() {
            self.check_may_run()?;
            broker.address()?; // Fails once its process has ended.
            thread::sleep(waiting::POLL_MIN);
        }
        Ok(())
    }

    /// Fails once this node has to exit.
    fn check_may_run(&self) -> Step<()> {
        self.roster.check_membership()?;
        if self.servers_stop.requested() { Err(fail("the controller has stopped")) } else { Ok(()) }
    }

    fn present_group(&self) -> Group {
        self.roster.card().group.expect("a settled card has a group")
    }

    fn check_added(&self, host: &str) -> Step<()> {
        if !self.present_group().is_adding(host) {
            return Ok(());
        }
        Err(Setback::Wait(format!(
            "{host} is being added, and does not count yet. If the addNode or replaceNode command has ended, repeat \
             it, or cancel with `uringmq admin removeNode {host}`"
        )))
    }

    /// Fills the NameServer's table of an empty node, which has the queues of strictly ordered topics.
    fn copy_key_values(&self, own: &Card) {
        let voters = self.present_group().voters().into_keys();
        for peer in voters.filter(|host| *host != own.address) {
            match calls::copy_key_values(&self.transport, &peer, &own.address) {
                Ok(0) => {}
                Ok(count) => {
                    info!(count, peer, "copied the NameServer's key-value entries");
                    return;
                }
                Err(why) => info!("did not copy a peer's key-value entries: {why}"),
            }
        }
    }

    fn until<T>(&self, mut attempt: impl FnMut() -> Step<T>) -> Step<T> {
        until(&self.stop, || self.check_may_run().and_then(|()| attempt()))
    }

    /// Gives a joining group's first store the cluster's settings, users, policies and consumer groups, through a
    /// broker that no client can find. After a crash, the next start repeats this.
    fn copy_from_cluster(&self) -> Step<()> {
        let private = Assignment { is_private: true, ..self.assignment.clone() };
        let mut broker = BrokerProcess::spawn(&private, &self.lock, self.watch.clone())?;
        let rows = self.until(|| self.roster.record_wait(broker.address().and_then(|address| self.copy_to(&address))));
        broker.stop()?;
        let rows = rows?;
        info!(rows, "copied the cluster's users, policies and consumer groups");
        Ok(())
    }

    /// Returns the number of rows that it has copied to the broker at `address`.
    fn copy_to(&self, address: &str) -> Step<usize> {
        let namesrv = self.roster.other_name_servers().join(";");
        let cluster = Cluster::new(&namesrv, self.transport.clone(), self.transport.credentials().cloned());
        // A store with messages keeps its own retention.
        if self.roster.card().store == Store::Empty {
            let brokers = cluster.brokers().map_err(|why| Setback::Wait(why.text))?;
            let master = brokers.iter().find(|it| it.id == MASTER_ID && it.cluster == self.group.cluster);
            let master = master.ok_or_else(|| Setback::Wait("no other group has a master".to_owned()))?;
            calls::copy_settings(&self.transport, &master.address, address, &self.keys_to_copy)
                .map_err(Setback::Wait)?;
        }
        let copied = cluster.fill_new_group(&self.group.name, address);
        copied.map_err(|why| Setback::Wait(format!("cannot copy the cluster's users and groups: {}", why.text)))
    }

    fn broker_address(&self) -> String {
        self.config.broker_addr(self.config.listen_port)
    }

    /// Gives an empty store the broker id of the lost one at this address. The controllers then treat it as an old
    /// copy, which must catch up before it may lead, and no dead id remains.
    fn recover_broker_id(&self) -> Step<()> {
        let replicas = calls::replicas(&self.transport, &self.present_group())?;
        let all = replicas.in_sync_replicas.iter().chain(&replicas.not_in_sync_replicas);
        let own = all.filter(|replica| replica.broker_address == self.broker_address());
        let Some(id) = own.map(|replica| replica.broker_id).max() else { return Ok(()) };
        info!(id, "this node replaces a lost one, and takes its broker id");
        let identity =
            Identity { cluster: self.group.cluster.clone(), broker: self.group.name.clone(), id, check_code: None };
        fs::create_dir_all(&self.config.store_root).map_err(fail)?;
        identity::write(&Files::of(&self.config.store_root).kept, &identity).map_err(fail)
    }

    /// Succeeds once this replica is in sync, and enough others are for a send to succeed.
    fn check_in_sync(&self) -> Step<()> {
        let mut in_sync = calls::replicas(&self.transport, &self.present_group())?.in_sync_replicas;
        in_sync.retain(|replica| replica.alive);
        let is_member = in_sync.iter().any(|replica| replica.broker_address == self.broker_address());
        // An empty store inherits the lost one's place in the set, but saves no registration until it has caught up.
        let has_caught_up = is_member && card::has_registration(&self.config);
        if !self.config.learner && !has_caught_up {
            return Err(Setback::Wait("this replica is catching up".to_owned()));
        }
        if self.config.too_few(in_sync.len() as u32) {
            return Err(Setback::Wait("too few replicas are in sync for sends".to_owned()));
        }
        Ok(())
    }

    fn banner(&self, host: &str) -> String {
        let peers = &self.present_group().peers;
        let mut text = format!("namesrvAddr  {}\n", endpoints(peers, NAMESRV_PORT));
        if let Ok(port) = self.config.grpc.grpc_port.try_into() {
            text += &format!("gRPC         {}\n", endpoints(peers, port));
        }
        text += &format!("controllers  {}\n", endpoints(peers, CONTROLLER_PORT));
        if self.config.monitor.serves_http() && self.config.console.is_enabled {
            let scheme = if self.transport.enforces_tls() { "https" } else { "http" };
            text += &format!("console      {scheme}://{}/\n", endpoint(host, self.config.monitor.http_port));
        }
        text + &format!("uringmq ready: node {host} of {}\n", self.group.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_hangs_does_not_hold_up_the_exit() {
        let (_keeps_waiting, never) = mpsc::channel();
        assert_eq!(exit_status(thread::spawn(move || never.recv().unwrap_or(1)), Instant::now()), 0);
        assert_eq!(exit_status(thread::spawn(|| 1), Instant::now() + Duration::from_secs(600)), 1);
    }
}
