//! The `uringmq` binary. It sets up flags, configuration, logging and signals for the other crates, and contains no
//! protocol or store logic.
mod allocator;
mod cli;
mod doctor;
mod drill;
mod drops;
mod front;
mod gateway;
#[cfg(test)]
mod key_tables;
mod node;
mod ports;
mod program;
mod reference;
#[cfg(test)]
mod released_interface;
mod restore;
mod servers;
mod watching;

use cli::{Cli, Command};
use nix::sys::stat::{Mode, umask};
use servers::refuse;
use uringmq_base::private;
use uringmq_broker_shard::base::stop_signal::can_ignore_panic;
use uringmq_monitor::logs;

fn main() {
    program::restore_process_name();
    uringmq_monitor::build::set_version(cli::VERSION);
    reference::complete_if_asked();
    let words = uringmq_cli::arguments();
    let cli = Cli::parse_as_meant(words.clone()).unwrap_or_else(|error| {
        // `--help` and `--version` exit with status 0.
        let status = if error.use_stderr() { cli::status_of_misuse(&words) } else { 0 };
        let _ = error.print(); // If the output is closed, there is nowhere to report the error.
        std::process::exit(status);
    });
    // Servers set up logging later, from their configuration.
    if matches!(cli.what, Command::Bench(_) | Command::Store(_) | Command::Admin(_)) {
        logs::start_plain();
    }
    if !matches!(cli.what, Command::Bench(_) | Command::Completions { .. } | Command::Man { .. }) {
        create_files_private();
    }
    die_on_panic();
    let status = match cli.what {
        Command::Standalone(args) => servers::standalone(args).unwrap_or_else(|why| refuse("standalone", &why)),
        Command::Node(args) => node::main(args),
        Command::Namesrv(args) => servers::namesrv(args).unwrap_or_else(|why| refuse("namesrv", &why)),
        Command::Controller(args) => servers::controller(args).unwrap_or_else(|why| refuse("controller", &why)),
        Command::Broker(args) => servers::broker(args).unwrap_or_else(|why| refuse("broker", &why)),
        Command::Bench(args) => uringmq_bench::main(*args),
        Command::Store(args) => uringmq_admin::store::main(*args, servers::store_config, drops::read, restore::run),
        Command::Admin(args) => uringmq_cli::main(args, doctor::check_file),
        Command::Completions { shell } => reference::completions(shell),
        Command::Man { dir } => reference::man(dir.as_deref()),
    };
    logs::summarise();
    std::process::exit(status);
}

/// Sets the umask so that the other users of the host cannot read the stores, tiers and exports of this process.
fn create_files_private() {
    let inherited = umask(Mode::empty());
    umask(Mode::from_bits_truncate(!private::mode(!inherited.bits())));
}

/// Makes a panic on any thread abort the process, because a partly working broker is worse than a restart.
fn die_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        while can_ignore_panic() {
            // A runtime helper thread panicked after shutdown. Park it until the process exits, since returning would
            // unwind or abort.
            std::thread::park();
        }
        if info.payload().downcast_ref::<String>().is_some_and(|message| is_of_closed_pipe(message)) {
            // SIGPIPE stays ignored, because sockets raise it too. This is the status that a shell shows for it.
            std::process::exit(128 + libc::SIGPIPE);
        }
        print(info);
        tracing::error!("panic; aborting the process: {info}");
        std::process::abort();
    }));
}

/// Whether this is the panic of `println!` or `eprintln!` after a reader such as `head` has exited. A running server
/// uses neither macro, and ignores a closed output.
fn is_of_closed_pipe(message: &str) -> bool {
    message.starts_with("failed printing to std") && message.ends_with(&format!("(os error {})", libc::EPIPE))
}
