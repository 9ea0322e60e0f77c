//! The differential suite. It sends the requests in `cases/*.txt` to UringMQ and, on demand, to the Apache broker. Both
//! sets of responses are kept in `answers/`. Codes, header fields, bodies and records are compared. Remarks are only
//! shown, because their wording differs.
//!
//! A case that begins with a line `! reason` is an intended difference, and the responses must then differ.
//! `./test.sh differential` starts the Apache broker and records its responses again.
//! [`DIFFERENTIAL_BROKER`](BROKER_KEY) and [`DIFFERENTIAL_NAMESRV`](NAMESRV_KEY) select servers that are already
//! running.
mod script;
mod shown;

use crate::common::Server;
use script::{Case, Servers};
use std::path::{Path, PathBuf};

/// The environment variables with the addresses of the Apache broker and NameServer whose responses are to be recorded.
const BROKER_KEY: &str = "DIFFERENTIAL_BROKER";
const NAMESRV_KEY: &str = "DIFFERENTIAL_NAMESRV";

/// The environment variable that selects case files, as a comma-separated list of names. If it is unset, all run.
const AREAS_KEY: &str = "DIFFERENTIAL_AREAS";

/// The broker settings for both UringMQ and Apache.
const SETTINGS: &str = "brokerName=broker-a\nenablePropertyFilter=true\nenableLmq=true\nenableMultiDispatch=true\n";

fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/differential")
}

fn areas() -> Vec<String> {
    let files = std::fs::read_dir(here().join("cases")).expect("the cases");
    let mut names: Vec<String> = files
        .map(|file| file.expect("a file").path().file_stem().expect("a name").to_string_lossy().into_owned())
        .collect();
    if let Ok(only) = std::env::var(AREAS_KEY) {
        for area in only.split(',') {
            assert!(names.iter().any(|name| name == area), "{AREAS_KEY} names {area:?}, which is none of {names:?}");
        }
        names.retain(|name| only.split(',').any(|area| area == name));
    }
    assert!(!names.is_empty(), "no case files");
    names.sort();
    names
}

fn cases(area: &str) -> Vec<Case> {
    let path = here().join(format!("cases/{area}.txt"));
    script::parse(area, &std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display())))
}

fn answers(area: &str, side: &str) -> PathBuf {
    here().join(format!("answers/{area}.{side}.txt"))
}

/// Reads a file of recorded responses, and returns the name and the responses of each case.
fn written(path: &Path) -> Vec<(String, String)> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let cases = text.split("\n== ").filter(|case| !case.trim().is_empty());
    cases
        .map(|case| {
            let (name, answers) = case.split_once('\n').unwrap_or((case, ""));
            (name.trim_start_matches("== ").to_owned(), answers.trim_end().to_owned())
        })
        .collect()
}

/// Removes the remark lines, which start with `#` and are not compared.
fn without_remarks(answers: &str) -> String {
    answers
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .collect::<Vec<_>>()
        .join("\n")
        .trim_end()
        .to_owned()
}

fn run_all(area: &str, servers: Servers) -> Vec<(Case, String)> {
    cases(area)
        .into_iter()
        .map(|case| {
            let answers = script::run(&case, servers);
            (case, answers)
        })
        .collect()
}

fn text_of(all: &[(Case, String)]) -> String {
    all.iter().map(|(case, answers)| format!("== {}\n{}\n\n", case.name, answers.trim_end())).collect()
}

/// With [`BROKER_KEY`] set, Apache's responses are recorded again first.
/// UringMQ's go into `answers/` when `DIFFERENTIAL_WRITE` is set.
#[test]
fn ours_answers_as_apaches() {
    if std::env::var_os(BROKER_KEY).is_some() {
        record_apache();
    }
    compare(2, std::env::var_os("DIFFERENTIAL_WRITE").is_some());
}

#[test]
fn responses_match_apaches_with_one_shard() {
    compare(1, false);
}

#[test]
fn responses_match_apaches_with_four_shards() {
    compare(4, false);
}

/// Runs all cases against UringMQ and compares the responses with Apache's recorded responses. With `write`, also
/// records UringMQ's responses.
fn compare(shards: u16, write: bool) {
    let server = Server::start(&format!("differential-{shards}"), &format!("{SETTINGS}shards={shards}\n"));
    let mut faults = Vec::new();
    let mut count = 0;
    for area in areas() {
        let ours = run_all(&area, Servers { broker: server.broker, namesrv: server.namesrv });
        let file = answers(&area, "ours");
        if write {
            std::fs::write(&file, text_of(&ours)).expect("the answers");
        }
        let apaches = written(&answers(&area, "apache"));
        let before = written(&file);
        assert_eq!(ours.len(), apaches.len(), "{area}: the answers are of other cases; run ./test.sh differential");
        for (at, (case, answers)) in ours.iter().enumerate() {
            count += 1;
            let (name, apache) = &apaches[at];
            assert_eq!(name, &case.name, "{area}: the answers are of other cases; run ./test.sh differential");
            let same = without_remarks(answers) == without_remarks(apache);
            match &case.differs {
                None if !same => faults.push(format!("{area}: {name}\n--- apache\n{apache}\n--- ours\n{answers}")),
                Some(why) if same => faults.push(format!("{area}: {name}: no longer differs ({why})")),
                _ => {}
            }
            let was = before.get(at).map(|(_, was)| without_remarks(was));
            if case.differs.is_some() && was.as_ref() != Some(&without_remarks(answers)) {
                faults.push(format!("{area}: {name}: ours was\n{}\n--- and is\n{answers}", was.unwrap_or_default()));
            }
        }
    }
    println!("{count} cases");
    assert!(faults.is_empty(), "{} of {count} cases:\n\n{}", faults.len(), faults.join("\n\n"));
    server.check_healthy("all cases");
}

fn record_apache() {
    let [broker, namesrv] = [BROKER_KEY, NAMESRV_KEY].map(|key| std::env::var(key).expect(key).parse().expect(key));
    for area in areas() {
        let all = run_all(&area, Servers { broker, namesrv });
        std::fs::write(answers(&area, "apache"), text_of(&all)).expect("the answers");
        println!("{area}: {} cases", all.len());
    }
}
