//! The names that scripts and dashboards use, as a running binary shows them: flags, configuration keys, metrics and
//! HTTP routes. This build must show every name that a release showed.
use super::{FIXTURES, fixture_binary, fixtures, output_dir};
use crate::common::http::{CSRF_HEADER, Http, log_in};
use crate::common::tool::Run;
use crate::common::{Server, binary};
use crate::operating::console::create_dead_letter;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use uringmq_kit::eventually;
use uringmq_proto::codes::response;

/// The releases whose names are in a directory of their own, because they added names after their format's fixtures.
const RELEASES: [&str; 2] = ["79e0e642", "0.1.2"];

/// The names of each subject, such as the flags of a subcommand. A fixture has a line `subject: name name` for each.
type Names = BTreeMap<String, BTreeSet<String>>;

/// Writes the fixture `file` from the released binary, if fixtures are being made.
fn record(file: &str, observe: impl FnOnce(&Path) -> Names) {
    if let Some(dir) = output_dir() {
        let line = |(subject, names): (String, BTreeSet<String>)| {
            names.iter().fold(subject + ":", |line, name| line + " " + name) + "\n"
        };
        fs::write(dir.join(file), String::from_iter(observe(&fixture_binary()).into_iter().map(line))).expect(file);
    }
}

/// Lists the names that are in a released fixture `file` but not in `now`.
fn missing(file: &str, now: &Names) -> Vec<String> {
    let mut paths = fixtures(2, file);
    paths.extend(RELEASES.map(|release| format!("{FIXTURES}/release-{release}/{file}").into()));
    let released = String::from_iter(paths.iter().map(|path| fs::read_to_string(path).expect(file)));
    assert!(!released.is_empty(), "{file}");
    let mut missing = Vec::new();
    for (subject, names) in released.lines().map(|line| line.split_once(':').expect(line)) {
        match now.get(subject) {
            None => missing.push(subject.to_owned()),
            Some(now) => {
                let gone = names.split_whitespace().filter(|name| !now.contains(*name));
                missing.extend(gone.map(|name| format!("{subject}: {name}")));
            }
        }
    }
    missing
}

/// The standard output of `line`, whose first word stands for `binary`.
fn output_of(binary: &Path, line: &str) -> String {
    Command::new(binary).args(line.split(' ').skip(1)).run().succeeds()
}

/// The flags in the help of `command` and of all its subcommands.
fn flags(binary: &Path, command: &str) -> Names {
    let help = output_of(binary, &format!("{command} --help"));
    let rows = |indent: usize| move |line: &&str| (1..=indent).contains(&(line.len() - line.trim_start().len()));
    let own = help.lines().filter(rows(6)).flat_map(|row| row.split_whitespace().take_while(|w| w.starts_with('-')));
    let own = own.map(|flag| flag.trim_end_matches([',', '.']).to_owned()).collect();
    // `admin` lists its subcommands in several sections.
    let (after, before) = if help.contains("\nTopics:") { ("Usage:", "Common options:") } else { ("Commands:", "") };
    let listed = help.lines().skip_while(|line| !line.starts_with(after)).take_while(|line| *line != before);
    let subcommands = listed.filter(rows(2)).filter_map(|row| row.split_whitespace().next());
    let below = subcommands.filter(|name| *name != "help").flat_map(|name| flags(binary, &format!("{command} {name}")));
    below.chain([(command.to_owned(), own)]).collect()
}

/// Each configuration key, with the servers that print it.
fn keys(binary: &Path) -> Names {
    let mut keys = Names::new();
    for server in ["broker", "namesrv", "controller"] {
        let printed = output_of(binary, &format!("uringmq {server} -p"));
        for (key, _) in printed.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('=')) {
            keys.entry(key.to_owned()).or_default().insert(server.to_owned());
        }
    }
    keys
}

/// A server with a topic `T`, and a group `g` that lags and has a dead letter.
struct Site {
    http: Http,
    /// The form body for `POST /api/resend` that resends the dead letter.
    resend: String,
    message_id: String,
    _server: Server,
}

impl Site {
    fn start(name: &str, binary: &Path) -> Self {
        let mut server = Server::stopped(name, "shards=2\nbrokerName=broker-a\nconsolePassword=console-s3cret");
        server.binary = binary.to_owned();
        let mut client = server.resume();
        let resend = create_dead_letter(&server, &mut client);
        let message_id = client.sent("T", 0, "", b"unread").msg_id;
        client.pull_all("T", 0, 0, 2);
        assert_eq!(client.commit("g", "T", 0, 1).code, response::SUCCESS);
        Site { http: Http::of(&server), resend, message_id, _server: server }
    }

    /// Each series, with the names of its labels.
    fn metrics(&self) -> Names {
        let mut metrics = Names::new();
        let text = self.http.get("/metrics").1;
        for (name, labels) in text.lines().filter(|line| !line.starts_with('#')).filter_map(|l| l.split_once('{')) {
            let labels = labels.split("\",").filter_map(|label| Some(label.split_once('=')?.0.to_owned()));
            metrics.entry(name.to_owned()).or_default().extend(labels);
        }
        metrics
    }

    /// Each route, with its status and the fields of its JSON.
    fn routes(&self) -> Names {
        let session = log_in(&self.http, "admin", "console-s3cret").expect("a session");
        let requests: [(&str, &str); 17] = [
            ("GET /", ""),
            ("GET /metrics", ""),
            ("GET /healthz", ""),
            ("GET /readyz", ""),
            ("GET /api/session", ""),
            ("GET /api/overview", ""),
            ("GET /api/latency", ""),
            ("GET /api/topics", ""),
            ("GET /api/topic?name=T", ""),
            ("GET /api/groups", ""),
            ("GET /api/group?name=g", ""),
            ("GET /api/messages?topic=T", ""),
            ("GET /api/trace?topic=T&id=ID", ""),
            ("GET /api/dead-letters?group=g", ""),
            ("POST /api/resend", &self.resend),
            ("POST /api/login", "user=admin&password=console-s3cret"),
            ("POST /api/logout", ""),
        ];
        Names::from(requests.map(|(line, form)| {
            let (status, body) = self.http.call(&line.replace("ID", &self.message_id), &[CSRF_HEADER, &session], form);
            let mut names = BTreeSet::from([status.to_string()]);
            add_fields("", &serde_json::from_str(&body).unwrap_or_default(), &mut names);
            (line.to_owned(), names)
        }))
    }
}

/// Adds the path of every field below `value`, such as `.result[].topic`.
fn add_fields(path: &str, value: &Value, paths: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_fields(&format!("{path}[]"), item, paths)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{path}.{name}");
                add_fields(&path, field, paths);
                paths.insert(path);
            }
        }
        _ => {}
    }
}

fn assert_served(file: &str, observe: fn(&Site) -> Names) {
    let name = format!("release-{file}");
    record(file, |binary| observe(&Site::start(&name, binary)));
    let site = Site::start(&name, binary().as_ref());
    // Some values appear only after a background task has run.
    let missing = || missing(file, &observe(&site));
    assert!(eventually(|| missing().is_empty()), "{:#?}", missing());
}

#[test]
fn released_flags_remain() {
    record("flags.txt", |binary| flags(binary, "uringmq"));
    let missing = BTreeSet::from_iter(missing("flags.txt", &flags(binary().as_ref(), "uringmq")));
    // These two test only UringMQ itself, and are subcommands of `uringmq-rigs`.
    assert_eq!(Vec::from_iter(missing), ["uringmq bench cluster", "uringmq bench model"]);
}

#[test]
fn released_keys_remain_and_a_removed_one_is_noticed() {
    record("keys.txt", keys);
    let mut now = keys(binary().as_ref());
    assert_eq!(missing("keys.txt", &now), [""; 0]);
    now.remove("shards");
    now.get_mut("listenPort").unwrap().remove("namesrv");
    assert_eq!(missing("keys.txt", &now)[..2], ["listenPort: namesrv", "shards"]);
}

#[test]
fn released_metrics_remain() {
    assert_served("metrics.txt", Site::metrics);
}

#[test]
fn released_routes_remain() {
    assert_served("routes.txt", Site::routes);
}
