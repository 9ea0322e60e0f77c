//! The checks of `uringmq admin doctor -c`: those of a broker's start that change nothing in its store.
use std::path::Path;
use uringmq_admin::cli::Check;
use uringmq_broker::config::{BrokerConfig, Machine};
use uringmq_broker::start_checks;

pub fn check_file(file: &Path) -> Vec<Check> {
    let machine = Machine::this();
    let (config, warnings) = match BrokerConfig::load(Some(file), None, &machine) {
        Ok(loaded) => loaded,
        Err(error) => return vec![Check::fail("configuration", error.to_string(), "Correct the file, or its path.")],
    };
    let mut checks = vec![Check::ok("configuration", "is valid".to_owned())];
    checks.extend(
        warnings.into_iter().map(|warning| Check::warn("configuration", warning, "Correct or remove the key.")),
    );
    // A missing store is not created: its nearest ancestor is on the same filesystem.
    let dir = config.commit_log_dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    for (subject, outcome) in [
        ("io_uring", start_checks::io_uring().map(|()| None)),
        ("locked memory", start_checks::locked_memory(config.shard_count(machine.cpus))),
        ("open files", Ok(start_checks::open_files())),
        ("direct I/O", start_checks::direct_io(dir)),
    ] {
        checks.push(match outcome {
            Ok(None) => Check::ok(subject, "is sufficient".to_owned()),
            Ok(Some(warning)) => Check::warn(subject, warning, ""),
            Err(error) => Check::fail(subject, error.to_string(), ""),
        });
    }
    checks
}
