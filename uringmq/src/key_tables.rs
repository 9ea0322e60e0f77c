//! Checks the three tables of configuration keys against the manual and the source code.
use std::path::Path;
use uringmq_broker_rules::config::{BrokerConfig, Effect};
use uringmq_config::settings::listed::Settings;
use uringmq_config::settings::manual::chapter;
use uringmq_controller::ControllerConfig;
use uringmq_namesrv::NamesrvConfig;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const MARK: &str = "<!-- The rest is generated from the tables of keys: UPDATE=1 cargo test --bins key_tables -->\n";

/// Replaces each section that the broker's chapter has too by a link to it.
fn without_repeats(chapter: &str, broker: &str) -> String {
    const HEADING: &str = "\n### ";
    let shortened = |section: &str| {
        if !broker.split(HEADING).any(|other| other == section) {
            return section.to_owned();
        }
        let title = section.lines().next().unwrap();
        format!("{title}\n\nAs [for a broker](#{}).\n", title.to_lowercase().replace(' ', "-"))
    };
    Vec::from_iter(chapter.split(HEADING).map(shortened)).join(HEADING)
}

#[test]
fn the_manual_is_generated_from_the_tables() {
    let broker = chapter::<BrokerConfig>("Broker");
    let namesrv = without_repeats(&chapter::<NamesrvConfig>("NameServer"), &broker);
    let controller = without_repeats(&chapter::<ControllerConfig>("Controller"), &broker);
    let wanted = format!("\n{broker}\n{namesrv}\n{controller}");
    uringmq_kit::generated::check_part("docs/reference/configuration.md", MARK, &wanted);
}

/// Returns the code of a source file or directory, without tests, comments and `config/rules.rs`, which only completes
/// and validates a configuration.
fn code_of(path: &Path) -> String {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().map(|entry| code_of(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs")
        || path.ends_with("tests.rs")
        || path.ends_with("benches/filter.rs")
        || path.ends_with("config/rules.rs")
    {
        return String::new();
    }
    let text = std::fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).flat_map(|line| [line, "\n"]).collect()
}

/// Returns the keys that are declared to have an effect, but whose fields are never read in the server's code.
fn unread<C: Settings>(directory: &str) -> Vec<&'static str> {
    let places = [
        directory,
        "uringmq/src/servers.rs",
        "uringmq/src/watching.rs",
        "uringmq/src/gateway.rs",
        "uringmq/src/drill.rs",
        "lib/security/src",
        "lib/monitor/src",
        "tools/console/src",
    ];
    let code = String::from_iter(places.map(|place| code_of(&Path::new(ROOT).join(place))));
    let is_read = |field: &str| {
        code.split(&format!(".{field}")).skip(1).any(|rest| {
            !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_' || c == '(') && !rest.starts_with(" = ")
        })
    };
    assert!(!is_read("no_such_field"));
    C::keys().iter().filter(|key| key.effect != Effect::Inert && !is_read(key.field)).map(|key| key.name).collect()
}

#[test]
fn every_honoured_key_is_read() {
    assert_eq!(unread::<BrokerConfig>("broker"), [""; 0]);
    assert_eq!(unread::<NamesrvConfig>("namesrv/src"), [""; 0]);
    assert_eq!(unread::<ControllerConfig>("controller/src"), [""; 0]);
}

#[test]
fn every_key_has_a_description() {
    use uringmq_config::settings::listed::Listed;
    for key in [BrokerConfig::keys(), NamesrvConfig::keys(), ControllerConfig::keys()].concat() {
        assert!(key.description.ends_with('.'), "{}", key.name);
    }
}
