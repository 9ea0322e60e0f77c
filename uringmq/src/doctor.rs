//! `uringmq admin doctor -c`: runs the broker's startup checks that do not modify the store, and reports what
//! costs latency on this host.
use std::path::Path;
use uringmq_admin::cluster::health::Check;
use uringmq_broker::server::start_checks::{self, StartError};
use uringmq_broker::server::{security, startup};
use uringmq_broker_rules::config::{BrokerConfig, Machine};
use uringmq_config::io_backend::IoBackend;
use uringmq_monitor::host;
use uringmq_runtime::Backend;
use uringmq_runtime::Selection;
use uringmq_store::commit_log::known_dirs;

pub(crate) fn check_file(file: &Path) -> Vec<Check> {
    let machine = Machine::this();
    let (config, warnings) = match BrokerConfig::load(Some(file), None, &machine) {
        Ok(loaded) => loaded,
        Err(error) => return vec![Check::fail("configuration", error.to_string(), "Correct the file, or its path.")],
    };
    let mut checks = vec![match security::check(&config) {
        Ok(()) => Check::ok("configuration", "is valid".to_owned()),
        Err(error) => Check::fail("configuration", error.to_string(), ""),
    }];
    checks.extend(
        warnings.into_iter().map(|warning| Check::warn("configuration", warning, "Correct or remove the key.")),
    );
    let dirs = config.log_dirs();
    match known_dirs::verify_blocking(&config.store_root, &dirs) {
        Ok(warnings) => checks.extend(warnings.into_iter().map(|warning| Check::warn("commit log", warning, ""))),
        Err(error) => checks.push(Check::fail("commit log", error.to_string(), "")),
    }
    checks.extend(of_backend(config.io_backend, config.shard_count(machine.cpus)));
    checks.push(to_check("open files", Ok(start_checks::open_files())));
    for dir in dirs.all() {
        // Do not create a missing directory. Test its nearest existing ancestor, which is on the same filesystem.
        let existing = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
        let subject =
            if dirs.are_several() { format!("direct I/O in {}", dir.display()) } else { "direct I/O".to_owned() };
        checks.push(to_check(&subject, start_checks::buffered_writes(config.io_backend, existing)));
        checks.extend(start_checks::copy_on_write(existing).map(|warning| Check::warn("filesystem", warning, "")));
    }
    checks.extend(host::examine(dirs.all(), Some(&startup::shard_cpus(&config))).into_iter().map(Check::of_host));
    checks
}

fn of_backend(choice: IoBackend, shards: usize) -> Vec<Check> {
    const SUBJECT: &str = "io_uring";
    let selection = match Selection::new(choice, shards) {
        Ok(selection) => selection,
        Err(why) => return vec![Check::fail(SUBJECT, why.refusal(), "")],
    };
    match (selection.backend, selection.fallback_warning()) {
        (Backend::Epoll, Some(warning)) => vec![Check::warn(SUBJECT, warning, "")],
        (Backend::Epoll, None) => vec![Check::ok(SUBJECT, "is not needed, because ioBackend is epoll".to_owned())],
        (Backend::IoUring, _) => vec![to_check(SUBJECT, Ok(None)), to_check("locked memory", Ok(None))],
    }
}

/// Turns the outcome of a startup check, which may be a warning, into a finding.
fn to_check(subject: &str, outcome: Result<Option<String>, StartError>) -> Check {
    match outcome {
        Ok(None) => Check::ok(subject, "is sufficient".to_owned()),
        Ok(Some(warning)) => Check::warn(subject, warning, ""),
        Err(error) => Check::fail(subject, error.to_string(), ""),
    }
}
