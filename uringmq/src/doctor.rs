//! `uringmq admin doctor -c`: runs the broker's startup checks that do not modify the store.
use std::path::Path;
use uringmq_admin::cli::Check;
use uringmq_broker::config::{BrokerConfig, Machine};
use uringmq_broker::start_checks;
use uringmq_store::commit_log::known_dirs;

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
    let dirs = config.log_dirs();
    match known_dirs::verify_blocking(&config.store_root, &dirs) {
        Ok(warnings) => checks.extend(warnings.into_iter().map(|warning| Check::warn("commit log", warning, ""))),
        Err(error) => checks.push(Check::fail("commit log", error.to_string(), "")),
    }
    let mut outcomes = [
        ("io_uring", start_checks::io_uring().map(|()| None)),
        ("locked memory", start_checks::locked_memory(config.shard_count(machine.cpus))),
        ("open files", Ok(start_checks::open_files())),
    ]
    .into_iter()
    .map(|(subject, outcome)| (subject.to_owned(), outcome))
    .collect::<Vec<_>>();
    for dir in dirs.all() {
        // Do not create a missing directory. Test its nearest existing ancestor, which is on the same filesystem.
        let existing = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
        let subject =
            if dirs.are_several() { format!("direct I/O in {}", dir.display()) } else { "direct I/O".to_owned() };
        outcomes.push((subject, start_checks::direct_io(existing)));
    }
    for (subject, outcome) in outcomes {
        let subject = subject.as_str();
        checks.push(match outcome {
            Ok(None) => Check::ok(subject, "is sufficient".to_owned()),
            Ok(Some(warning)) => Check::warn(subject, warning, ""),
            Err(error) => Check::fail(subject, error.to_string(), ""),
        });
    }
    checks
}
