//! The server subcommands. Each one loads its configuration, runs the startup checks, reports readiness on standard
//! output, and serves until it receives a signal. With `-p` it prints the configuration, and ends after the checks of its
//! settings.
use crate::cli::{BrokerArgs, ControllerArgs, NamesrvArgs, StandaloneArgs};
use crate::front::{self, Front};
use crate::gateway::IfUnbound;
use crate::ports::{Addresses, Ports};
use crate::program::this_program;
use crate::{allocator, drill, watching};
use std::io::{IsTerminal, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;
use uringmq_broker::server::embedded::Host;
use uringmq_broker::server::startup::EmbeddedServer;
use uringmq_broker::server::{kept_config, security, start_checks};
use uringmq_broker::{BrokerRun, Ended};
use uringmq_broker_rules::config::{BrokerConfig, HostPort, Machine};
use uringmq_broker_shard::base::descriptors;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_cli::NAMESRV_DEFAULT;
use uringmq_config::settings::listed::Settings;
use uringmq_config::settings::reader::{self, Loaded, Reader};
use uringmq_config::settings::{ConfigError, ValueSource, file};
use uringmq_controller::ControllerConfig;
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::store_files;
use uringmq_security::Transport;
use uringmq_security::config::LocalBroker;

/// The configuration of `standalone` if no file is given: all data in one directory, and a NameServer on the default
/// port.
const STANDALONE: &str = "storePathRootDir=uringmq-data\nnamesrvAddr=127.0.0.1:9876\n";
/// The store of [`STANDALONE`].
const STANDALONE_STORE: &str = "uringmq-data";

/// The `logLevel` of `standalone` without a file: its warnings, and the line that announces its start.
const STANDALONE_LOG: &str = concat!("warn,", module_path!(), "=info");

/// The start of the line that announces a broker. The line ends with its address.
pub(crate) const BROKER_READY: &str = "uringmq ready: broker";

/// The file that marks the directory of `uringmq node`.
pub(crate) const NODE_FILE: &str = store_files::NODE_CARD.name();

/// A server's exit status, or why it cannot start.
type Exit = Result<i32, Box<dyn std::error::Error>>;

/// Outside its node, a replica would acknowledge messages that its group never gets.
fn check_not_of_node(config: &BrokerConfig) -> Result<(), String> {
    let path = config.store_root.join(NODE_FILE);
    if !path.exists() {
        return Ok(());
    }
    Err(format!(
        "this store belongs to a group; start it with `uringmq node`. To leave for good, delete {}",
        path.display()
    ))
}

/// A file that names no store means Apache's `~/store`. Whoever adds a file to a `standalone` that has run without one
/// would find it empty.
fn check_no_other_store(config: &BrokerConfig) -> Result<(), String> {
    let former = Path::new(STANDALONE_STORE);
    if config.is_given("storePathRootDir") || !file::has_entries(&store_files::COMMIT_LOG.path(former)) {
        return Ok(());
    }
    Err(format!(
        "./{STANDALONE_STORE} has a store, but this file would use {other}; add the line \
         storePathRootDir={STANDALONE_STORE} to keep that store, or storePathRootDir={other}",
        other = config.store_root.display()
    ))
}

/// Prints why a server cannot start, and returns the exit status.
pub(crate) fn refuse(server: &str, why: &dyn std::fmt::Display) -> i32 {
    eprintln!("uringmq {server}: {why}");
    1
}

/// Writes to standard output, ignoring errors such as a closed pipe.
pub(crate) fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Announces readiness on standard output, for scripts, and to systemd.
fn announce(text: &str) {
    say(text);
    watching::notify_ready();
}

pub(crate) fn warn_of(warnings: &[String]) {
    for warning in warnings {
        tracing::warn!("{warning}");
    }
}

pub(crate) fn broker(args: BrokerArgs) -> Exit {
    let machine = Machine::this();
    let read = || BrokerConfig::load_marked(args.config_file.as_deref(), args.namesrv_addr.as_deref(), &machine);
    let loaded = kept_config::load(read)?;
    if front::is_this_process() {
        return Ok(front::run(loaded.config));
    }
    watching::start_log(&loaded.config.monitor, &loaded.warnings);
    let only_checks = args.print || args.important;
    if only_checks {
        say(&if args.important { loaded.config.to_text(machine.cpus, true) } else { loaded.to_marked_text() });
    }
    let mut config = loaded.config;
    check_not_of_node(&config)?;
    drill::confine(&mut config)?;
    if only_checks {
        security::check(&config)?;
        return Ok(0);
    }
    if config.namesrv_addr.0.is_empty() && !config.namesrv_by_address_server {
        tracing::warn!("no NameServer is set, so clients cannot find this broker; set namesrvAddr, -n or NAMESRV_ADDR");
    }
    serve_broker(config, || {})
}

/// Calls `on_ready` after the broker has announced that it serves.
pub(crate) fn serve_broker(config: BrokerConfig, on_ready: impl FnOnce() + Send + 'static) -> Exit {
    let name = config.broker_name.clone();
    let namesrv = config.to_namesrv_text();
    let for_ready = config.clone();
    let ready = move |addr: SocketAddr, _: Addresses| {
        let listens = for_ready.broker_addr(addr.port());
        let with = if namesrv.is_empty() { String::new() } else { format!(" and name server is {namesrv}") };
        announce(&format!(
            "The broker[{name}, {listens}] boot success. serializeType=JSON{with}\n{BROKER_READY} {name} at {listens}\n"
        ));
        on_ready();
    };
    serve(config, None, IfUnbound::FailStart, ready)
}

/// Runs a broker with its ports, and with the NameServer `beside` it, if any. `ready` gets the addresses of the broker and
/// of the ports.
fn serve(
    config: BrokerConfig,
    beside: Option<NamesrvConfig>,
    if_unbound: IfUnbound,
    ready: impl FnOnce(SocketAddr, Addresses) + Send + 'static,
) -> Exit {
    allocator::tune_for(&config);
    let stop = watching::handle_signals()?;
    let inside = Vec::from_iter(beside.iter().map(|namesrv| namesrv.monitor.watch.clone()));
    let mut front = None;
    let serve_ports: Box<dyn FnOnce(Host) -> Result<Addresses, String> + Send> =
        if config.controller_mode && Ports::are_wanted(&config) {
            let started = Front::start(&config, &inside, if_unbound, &stop);
            let (process, serve) = started.map_err(|error| format!("cannot start the front process: {error}"))?;
            front = Some(process);
            Box::new(serve)
        } else {
            let ports = Ports::open(&config, &inside, if_unbound, Duration::ZERO);
            Box::new(move |host| ports.serve(host))
        };
    let addresses = Arc::new(OnceLock::new());
    let opened = addresses.clone();
    let ended = uringmq_broker::run(BrokerRun {
        config,
        beside: beside.map(in_process),
        embedded: Box::new(move |host| serve_ports(host).map(|all| _ = opened.set(all))),
        stop,
        ready: Box::new(move |addr| ready(addr, *addresses.get().expect("the embedded service starts first"))),
    });
    end(ended, front)
}

/// Returns the exit status or, if the broker requested a restart, re-executes the program. That keeps the PID, the
/// arguments, the environment and the front. Two more variables name the descriptors that stay open.
fn end(ended: Ended, front: Option<Front>) -> Exit {
    let (variable, value) = match ended {
        Ended::Status(status) => return Ok(front.map_or(status, |front| status.max(front.end()))),
        Ended::Again { variable, value } => (variable, value),
    };
    uringmq_monitor::logs::summarise();
    let mut command = this_program();
    let kept = front.map_or(Ok(()), |front| front.hand_on(&mut command));
    let why = kept.err().unwrap_or_else(|| command.env(variable, value).exec());
    Err(format!("failed to restart the process: {why}; start it manually").into())
}

/// Reads the store configuration from a broker's properties file, or returns Apache's defaults if `file` is `None`.
pub(crate) fn store_config(file: Option<&Path>) -> Result<uringmq_store::StoreConfig, String> {
    let (config, warnings) = BrokerConfig::load_offline(file, &Machine::this()).map_err(|error| error.to_string())?;
    warn_of(&warnings);
    uringmq_runtime::configure_tools(config.io_backend);
    Ok(config.to_store_config())
}

pub(crate) fn namesrv(args: NamesrvArgs) -> Exit {
    let file = args.config_file.as_deref();
    let mut loaded = NamesrvConfig::load_marked(file)?;
    let inside = loaded.config.controller_inside.then(|| ControllerConfig::load_inside(file)).transpose()?;
    if let Some((_, of_controller)) = &inside {
        merge_warnings(&mut loaded.warnings, of_controller);
    }
    watching::start_log(&loaded.config.monitor, &loaded.warnings);
    if args.print {
        say(&loaded.to_marked_text());
        // An embedded controller has the same TLS settings, but may listen elsewhere.
        let transport = Transport::load(&loaded.config.security)?;
        transport.check_outgoing(loaded.config.listen_addr().ip())?;
        if let Some((controller, _)) = &inside {
            transport.check_outgoing(controller.bind_ip())?;
        }
        return Ok(0);
    }
    let config = loaded.config;
    let controller = inside.as_ref().map(|(config, _)| &config.monitor.watch);
    let http = watching::http(&config.monitor, &config.security, config.listen_addr().ip(), controller);
    let stop = watching::start(http)?;
    warn_of(&Vec::from_iter(start_checks::open_files()));
    descriptors::share_out(0);
    let ready = |addr| say(&format!("The Controller Server boot success. serializeType=JSON, address {addr}\n"));
    let inside = inside.map(|(config, _)| controller_inside(config, stop.clone(), ready));
    let ends = stop.clone();
    let ready = |addr| {
        announce(&format!(
            "The Name Server boot success. serializeType=JSON, address {addr}\nuringmq ready: name server at {addr}\n"
        ));
    };
    let status = uringmq_namesrv::run(config, Box::pin(async move { ends.wait().await }), Box::new(ready));
    stop.request();
    Ok(inside.map_or(status, |controller| status.max(controller.join().expect("a panic ends the process"))))
}

/// The NameServer and its controller share a file, so a key is unknown only if both say so. Any other warning counts.
fn merge_warnings(of_namesrv: &mut Vec<String>, of_controller: &[String]) {
    let is_of_unknown_key = |warning: &String| warning.contains(reader::UNKNOWN);
    of_namesrv.retain(|warning| !is_of_unknown_key(warning) || of_controller.contains(warning));
    let more = of_controller.iter().filter(|warning| !is_of_unknown_key(warning) && !of_namesrv.contains(warning));
    let more = Vec::from_iter(more.cloned());
    of_namesrv.extend(more);
}

/// Runs the embedded controller on its own thread, which returns the exit status. When either the controller or the
/// NameServer stops, the other stops too.
pub(crate) fn controller_inside(config: ControllerConfig, stop: StopHandle, ready: fn(SocketAddr)) -> JoinHandle<i32> {
    let run = move || {
        let ends = stop.clone();
        let status = uringmq_controller::run(config, Box::pin(async move { ends.wait().await }), Box::new(ready));
        stop.request();
        status
    };
    std::thread::Builder::new().name("controller".to_owned()).spawn(run).expect("cannot start the controller")
}

pub(crate) fn controller(args: ControllerArgs) -> Exit {
    let loaded = ControllerConfig::load_marked(args.config_file.as_deref())?;
    watching::start_log(&loaded.config.monitor, &loaded.warnings);
    if args.print {
        say(&loaded.to_marked_text());
        Transport::load(&loaded.config.security)?.check_outgoing(loaded.config.bind_ip())?;
        return Ok(0);
    }
    let config = loaded.config;
    let stop = watching::start(watching::http(&config.monitor, &config.security, config.bind_ip(), None))?;
    warn_of(&Vec::from_iter(start_checks::open_files()));
    let ready = |addr| {
        announce(&format!(
            "The Controller Server boot success. serializeType=JSON, address {addr}\nuringmq ready: controller at {addr}\n"
        ));
    };
    Ok(uringmq_controller::run(config, Box::pin(async move { stop.wait().await }), Box::new(ready)))
}

/// Loads the broker's configuration and applies the command-line overrides. By default, the console is served on
/// loopback and gRPC on port 8081.
fn load_standalone(args: &StandaloneArgs, machine: &Machine) -> Result<Loaded<BrokerConfig>, ConfigError> {
    let text = args.config_file.as_deref().map_or(Ok(STANDALONE.to_owned()), file::read)?;
    let more = |reader: &mut Reader<BrokerConfig>| {
        if !reader.is_given("metricsExporterType")
            || (args.console_port.is_some() && !reader.config().monitor.serves_http())
        {
            reader.set("metricsExporterType", "PROM", ValueSource::Default)?;
            if !reader.is_given("metricsPromExporterHost") {
                reader.set("metricsPromExporterHost", "127.0.0.1", ValueSource::Default)?;
            }
        }
        if !reader.is_given("grpcPort") {
            reader.set("grpcPort", "8081", ValueSource::Default)?;
        }
        if args.config_file.is_none() && !reader.is_given("logLevel") && std::env::var_os("RUST_LOG").is_none() {
            reader.set("logLevel", STANDALONE_LOG, ValueSource::Default)?;
        }
        let mut namesrv = reader.config().namesrv_addr.0.clone();
        if namesrv.is_empty() {
            namesrv.push(NAMESRV_DEFAULT.parse::<HostPort>().expect("the default address is valid"));
            reader.set("namesrvAddr", NAMESRV_DEFAULT, ValueSource::Default)?;
        }
        let namesrv = args.namesrv_port.map(|port| {
            namesrv[0].port = port;
            Vec::from_iter(namesrv.iter().map(HostPort::to_string)).join(";")
        });
        for (key, flag, value) in [
            ("namesrvAddr", "--namesrv-port", namesrv),
            ("listenPort", "--broker-port", args.broker_port.map(|port| port.to_string())),
            ("metricsPromExporterPort", "--console-port", args.console_port.map(|port| port.to_string())),
            ("grpcPort", "--grpc-port", args.grpc_port.map(|port| port.to_string())),
        ] {
            if let Some(value) = value {
                reader.set(key, &value, ValueSource::Flag(flag))?;
            }
        }
        Ok(())
    };
    let mut loaded = BrokerConfig::load_with(args.config_file.as_deref(), &text, machine, &more)?;
    if args.config_file.is_none() {
        loaded.warnings.extend(namesrv_variable_warning(machine, &loaded.config));
    }
    Ok(loaded)
}

/// [`STANDALONE`] names a NameServer, which outranks `NAMESRV_ADDR`. A shell often has that variable for clients, so it
/// must not move the servers. Returns a warning unless it is blank or agrees.
fn namesrv_variable_warning(machine: &Machine, config: &BrokerConfig) -> Option<String> {
    let wanted = machine.namesrv_addr.as_deref()?.trim();
    let used = config.to_namesrv_text();
    if wanted.is_empty() || wanted == used {
        return None;
    }
    Some(format!(
        "environment variable NAMESRV_ADDR has no effect, because standalone without a file uses its own NameServer: \
         namesrvAddr is {used}. To change that, use --namesrv-port or URINGMQ_NAMESRV_ADDR"
    ))
}

pub(crate) fn standalone(args: StandaloneArgs) -> Exit {
    let loaded = kept_config::load(|| load_standalone(&args, &Machine::this()))?;
    if front::is_this_process() {
        return Ok(front::run(loaded.config));
    }
    watching::start_log(&loaded.config.monitor, &loaded.warnings);
    check_no_other_store(&loaded.config)?;
    if args.print {
        say(&loaded.to_marked_text());
    }
    let mut config = loaded.config;
    check_not_of_node(&config)?;
    drill::confine(&mut config)?;
    let namesrv = namesrv_config(&config);
    check_namesrv_has_users(&config, &namesrv)?;
    if args.print {
        security::check(&config)?;
        Transport::load(&namesrv.security)?.check_outgoing(namesrv.listen_addr().ip())?;
        return Ok(0);
    }
    let clients_use = config.namesrv_addr.0[0].to_string();
    let store = std::path::absolute(&config.store_root).unwrap_or_else(|_| config.store_root.clone());
    let addrs = config.clone();
    let ready = move |addr: SocketAddr, Addresses { http, grpc }| {
        let console = if addrs.console.is_enabled { http } else { None };
        tracing::info!("boot success"); // Testcontainers classes wait for these words.
        // After `cargo run`, the program is not on the PATH.
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let broker = addrs.broker_addr(addr.port());
        let banner = startup_banner(&program, &clients_use, &broker, &store, console, grpc, &exposure(&addrs));
        announce(&set_off(banner));
    };
    serve(config, Some(namesrv), IfUnbound::RunWithoutGrpc, ready)
}

/// The banner's line that says who can reach its ports. Their addresses there are only those for a client on this host.
fn exposure(config: &BrokerConfig) -> String {
    let line = match (config.bind_address.0, config.has_users()) {
        (None, false) => "closed   without users, only this host can connect; bindAddress=0.0.0.0 admits anyone",
        (Some(ip), _) if !ip.is_unspecified() => return String::new(),
        (_, true) => "open     these ports listen on all interfaces",
        (_, false) => "open     these ports listen on all interfaces, and anyone who reaches them can do anything",
    };
    format!("{line}\n")
}

/// On a terminal, makes a banner stand out from the log lines before it.
pub(crate) fn set_off(banner: String) -> String {
    if std::io::stdout().is_terminal() { format!("\n{banner}\n") } else { banner }
}

/// Builds the startup banner: the addresses, the store path, a sample command, and the `uringmq ready` line that
/// scripts wait for.
fn startup_banner(
    program: &Path,
    namesrv: &str,
    broker: &str,
    store: &Path,
    console: Option<SocketAddr>,
    grpc: Option<SocketAddr>,
    exposure: &str,
) -> String {
    let flag = if namesrv == NAMESRV_DEFAULT { String::new() } else { format!(" -n {namesrv}") };
    let reachable =
        |addr: SocketAddr| if addr.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, addr.port()).into() } else { addr };
    let console = console.map(|addr| format!("console  http://{}/\n", reachable(addr))).unwrap_or_default();
    let grpc =
        grpc.map(|addr| format!("gRPC     {} (the endpoints of 5.x clients)\n", reachable(addr))).unwrap_or_default();
    format!(
        "listens  name server {namesrv} (the namesrvAddr of clients), broker {broker}\n\
         {grpc}\
         {exposure}\
         stores   {}\n\
         {console}\
         try      {} admin produce{flag} -t Hello 'Hello UringMQ'\n\
         uringmq ready: name server {namesrv}, broker {broker}\n",
        store.display(),
        program.display()
    )
}

/// Returns the configuration of the in-process NameServer, which uses the port of the first address in `namesrvAddr`.
/// It listens on all interfaces, unless the broker listens on one address and the host is that address or loopback.
/// Its files are kept under the broker's store.
fn namesrv_config(broker: &BrokerConfig) -> NamesrvConfig {
    let first = &broker.namesrv_addr.0[0];
    let host = if first.host.eq_ignore_ascii_case("localhost") {
        Some(Ipv4Addr::LOCALHOST.into())
    } else {
        first.host.parse().ok()
    };
    let bound = broker.listen_addr().ip();
    let ip: IpAddr = match host {
        Some(host) if !bound.is_unspecified() && (host == bound || IpAddr::is_loopback(&host)) => host,
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    let dir: PathBuf = store_files::NAMESRV.path(&broker.store_root);
    let store_path = dir.join("namesrv.properties");
    let saved = saved_namesrv_config(&store_path);
    let mut config =
        saved.inspect_err(|error| tracing::warn!("using the NameServer's defaults: {error}")).unwrap_or_default();
    config.listen_port = first.port;
    config.outside_port = broker.namesrv_outside_port;
    config.bind_address.0 = Some(ip);
    config.kv_path = dir.join("kvConfig.json");
    config.store_path = store_path;
    config.security = broker.security.clone();
    // Disable the NameServer's authentication if the configuration defines no user, because the broker could not sign
    // its registration.
    config.security.authentication &= broker.security.check_without_users().is_ok();
    let cluster = Arc::new(broker.cluster_name.clone().into());
    config.security.users_of = Some(LocalBroker { store_root: broker.store_root.clone(), cluster });
    config
}

/// A broker with users listens on all addresses, and clients need its NameServer there too.
fn check_namesrv_has_users(broker: &BrokerConfig, namesrv: &NamesrvConfig) -> Result<(), String> {
    if broker.bind_address.0.is_some() || !broker.has_users() || namesrv.security.authentication {
        return Ok(());
    }
    Err("the broker has users, but its NameServer can have none without authenticationEnabled and \
         initAuthenticationUser. Add the line bindAddress=0.0.0.0 to let anyone who reaches the NameServer list topics \
         and change routes, or secure both with `uringmq admin secure`"
        .to_owned())
}

/// Reads what `updateNamesrvConfig` has saved. The environment is the broker's, so it does not apply.
fn saved_namesrv_config(path: &Path) -> Result<NamesrvConfig, ConfigError> {
    let mut reader = Reader::<NamesrvConfig>::new(1);
    if path.exists() {
        reader.file(path, &file::read(path)?)?;
    }
    Ok(reader.finish(|_, _| Ok(()))?.config)
}

fn in_process(config: NamesrvConfig) -> EmbeddedServer {
    Box::new(move |gate: Rc<_>| {
        Box::pin(async move {
            uringmq_namesrv::start(config, gate).await.map(drop).map_err(|error| format!("name server: {error}"))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(text: &str) -> BrokerConfig {
        BrokerConfig::from_text(None, text, None, &Machine::this()).unwrap().0
    }

    #[test]
    fn the_name_server_beside_listens_where_the_broker_looks() {
        let beside = |addr: &str| {
            namesrv_config(&broker(&format!("storePathRootDir=/d\nnamesrvAddr={addr}"))).listen_addr().to_string()
        };
        assert_eq!(beside("127.0.0.1:19876"), "127.0.0.1:19876");
        assert_eq!(beside("[::1]:9876"), "[::1]:9876");
        assert_eq!(beside("127.0.0.1:19876\nbindAddress=0.0.0.0"), "0.0.0.0:19876");
        assert_eq!(beside("[::1]:9876\nbindAddress=0.0.0.0"), "[::]:9876");
        assert_eq!(beside("localhost:1;other:2\nbindAddress=10.1.2.3"), "127.0.0.1:1");
        assert_eq!(beside("10.1.2.3:9876\nbindAddress=10.1.2.3"), "10.1.2.3:9876");
        assert_eq!(beside("some.host:9876\nbindAddress=0.0.0.0"), "0.0.0.0:9876");
    }

    #[test]
    fn a_name_server_without_users_is_not_opened_by_those_of_its_broker() {
        let check = |text: &str| {
            let config = broker(&format!("{STANDALONE}{text}"));
            check_namesrv_has_users(&config, &namesrv_config(&config))
        };
        for text in ["aclEnable=true", "authenticationEnabled=true"] {
            assert!(check(text).unwrap_err().contains("bindAddress=0.0.0.0"), "{text}");
            assert!(check(&format!("{text}\nbindAddress=0.0.0.0")).is_ok(), "{text}");
        }
        let user = r#"initAuthenticationUser={"username":"root","password":"secret"}"#;
        assert!(check("").is_ok() && check(&format!("authenticationEnabled=true\n{user}")).is_ok());
    }

    #[test]
    fn the_sample_configuration_is_closed_and_synced() {
        let sample = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/broker.conf")).unwrap();
        let config = broker(&sample);
        assert!(config.listen_addr().ip().is_loopback() && namesrv_config(&config).listen_addr().ip().is_loopback());
        assert_eq!(config.get("flushDiskType", 1).as_deref(), Some("SYNC_FLUSH"));
    }

    #[test]
    fn standalone_without_a_file_warns_that_it_ignores_the_namesrv_variable() {
        let args = StandaloneArgs {
            config_file: None,
            print: false,
            namesrv_port: None,
            broker_port: None,
            console_port: None,
            grpc_port: None,
        };
        let warnings_with = |variable: Option<&str>| {
            let machine = Machine { namesrv_addr: variable.map(str::to_owned), ..Machine::this() };
            let mut loaded = load_standalone(&args, &machine).unwrap();
            assert_eq!(loaded.config.to_namesrv_text(), "127.0.0.1:9876");
            // Other warnings depend on the host that runs the test.
            loaded.warnings.retain(|warning| warning.contains("NAMESRV_ADDR"));
            loaded.warnings
        };
        for harmless in [None, Some(" "), Some("127.0.0.1:9876")] {
            assert!(warnings_with(harmless).is_empty(), "{harmless:?}");
        }
        let warnings = warnings_with(Some("127.0.0.1:19876"));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("namesrvAddr is 127.0.0.1:9876"), "{warnings:?}");
    }

    #[test]
    fn standalone_needs_no_file() {
        let config = broker(STANDALONE);
        assert_eq!(config.store_root, Path::new(STANDALONE_STORE));
        assert_eq!(config.commit_log_dir, Path::new("uringmq-data/commitlog"));
        let namesrv = super::namesrv_config(&config);
        assert_eq!(namesrv.kv_path, Path::new("uringmq-data/namesrv/kvConfig.json"));
        let text = startup_banner(
            Path::new("uringmq"),
            "127.0.0.1:9876",
            "10.0.0.5:10911",
            Path::new("/x/uringmq-data"),
            "0.0.0.0:5557".parse().ok(),
            None,
            &exposure(&config),
        );
        assert!(text.contains("\nclosed   without users, only this host"), "{text}");
        assert!(text.lines().count() == 6 && text.contains("\nconsole  http://127.0.0.1:5557/\n"), "{text}");
        assert!(text.lines().last().unwrap().starts_with("uringmq ready"));
    }
}
