//! Checks that scripts written for a release keep working: subcommands, flags, configuration keys and metrics may be
//! added but never removed. `tests/fixtures/interface.txt` lists them, one per line.
use crate::cli::Cli;
use clap::{Command, CommandFactory};
use std::collections::BTreeSet;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_config::settings::listed::Settings;
use uringmq_controller::ControllerConfig;
use uringmq_namesrv::NamesrvConfig;

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/interface.txt");
/// Separates a subcommand from a required argument in a snapshot line.
const REQUIRES: &str = " requires ";

/// Adds a line for the command, for each spelling and each listed value of its arguments, and the same for its
/// subcommands.
fn describe(path: &str, command: &Command, lines: &mut BTreeSet<String>) {
    lines.insert(path.to_owned());
    for arg in command.get_arguments() {
        let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
        let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
        let mut names: Vec<String> = longs.map(|long| format!("--{long}")).collect();
        names.extend(shorts.map(|short| format!("-{short}")));
        names.extend(arg.get_index().map(|index| format!("<{index}>")));
        if arg.is_required_set() {
            lines.insert(format!("{path}{REQUIRES}{}", names[0]));
        }
        for name in names {
            if arg.get_action().takes_values() {
                lines.insert(format!("{path} {name} VALUE"));
                lines.extend(
                    arg.get_possible_values().iter().map(|value| format!("{path} {name} {}", value.get_name())),
                );
            } else {
                lines.insert(format!("{path} {name}"));
            }
        }
    }
    for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
        for name in [sub.get_name()].into_iter().chain(sub.get_all_aliases()) {
            describe(&format!("{path} {name}"), sub, lines);
        }
    }
}

fn interface(mut command: Command) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    command.build();
    describe("uringmq", &command, &mut lines);
    for (server, rows) in [
        ("broker", BrokerConfig::default().effective(1)),
        ("namesrv", NamesrvConfig::default().effective()),
        ("controller", ControllerConfig::default().effective()),
    ] {
        lines.extend(rows.iter().map(|(key, _)| format!("key {server} {key}")));
    }
    for metric in uringmq_monitor::metrics::names::ALL {
        lines.insert(format!("metric {} {:?}", metric.name, metric.kind));
        lines.extend(metric.labels.iter().map(|label| format!("metric {} label {label}", metric.name)));
    }
    lines
}

fn released() -> BTreeSet<String> {
    std::fs::read_to_string(SNAPSHOT).expect(SNAPSHOT).lines().map(str::to_owned).collect()
}

/// Returns the breaking changes: removed items, and newly required arguments of released subcommands.
fn breaks(released: &BTreeSet<String>, now: &BTreeSet<String>) -> Vec<String> {
    let gone = released.difference(now).filter(|line| !line.contains(REQUIRES));
    let required = now
        .difference(released)
        .filter(|line| line.split_once(REQUIRES).is_some_and(|(path, _)| released.contains(path)));
    gone.chain(required).cloned().collect()
}

/// With `UPDATE=1`, new items are added to the snapshot. Nothing is ever removed from it.
#[test]
fn subcommands_flags_keys_and_metrics_only_grow() {
    let released = released();
    let now = interface(Cli::command());
    assert_eq!(breaks(&released, &now), [""; 0], "scripts that were written against a release would fail");
    uringmq_kit::generated::check_file(
        SNAPSHOT,
        &released.union(&now).fold(String::new(), |text, line| text + line + "\n"),
    );
}

#[test]
fn a_renamed_or_newly_required_flag_is_a_break() {
    let changed = Cli::command().mut_subcommand("broker", |broker| {
        broker.mut_arg("print", |arg| arg.long("print")).mut_arg("config_file", |arg| arg.required(true))
    });
    let found = breaks(&released(), &interface(changed));
    assert_eq!(found, ["uringmq broker --printConfigItem", "uringmq broker requires --configFile"]);
}
