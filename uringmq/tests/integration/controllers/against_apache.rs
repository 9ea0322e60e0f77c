//! Sends the same requests to UringMQ's controller as to Apache's, whose responses are recorded in `apache-5.5.0.txt`.
//! Codes, header fields and bodies are compared. Remarks are not, because their wording differs.
//!
//! The requests are in `steps.txt`, whose head explains its lines.
use super::alone::NO_SCAN;
use crate::common::{Node, controllers, test_dir};
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, eventually, free_port};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;

/// The environment variable with the address of a fresh Apache controller whose responses are to be recorded.
const APACHE_KEY: &str = "CONTROLLER_OF_APACHE";

fn test_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/controllers").join(name)
}

/// Renders a body in one canonical form if it is JSON, and otherwise as text.
fn json(text: &[u8]) -> String {
    match serde_json::from_slice::<serde_json::Value>(&uringmq_proto::fastjson::to_strict(text)) {
        Ok(value) => value.to_string(),
        Err(_) => String::from_utf8_lossy(text).into_owned(),
    }
}

struct Session {
    addr: SocketAddr,
    client: Client,
    /// The connection of each simulated broker, by its id. Closing it makes that broker dead.
    brokers: HashMap<String, Client>,
}

impl Session {
    /// Renders a response on one line: code, sorted header fields and body. The controller's address is replaced by
    /// `HERE`.
    fn shown(&self, answer: &OwnedCommand) -> String {
        let fields: BTreeMap<&str, &str> =
            answer.ext.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let mut line = answer.code.to_string();
        for (key, value) in fields {
            write!(line, " {key}={value}").unwrap();
        }
        if !answer.body.is_empty() {
            write!(line, " : {}", json(&answer.body)).unwrap();
        }
        line.replace(&self.addr.to_string(), "HERE")
    }

    fn beat(&mut self, id: &str) {
        let broker = self.brokers.entry(id.to_owned()).or_insert_with(|| Client::connect(self.addr));
        let addr = format!("127.0.0.1:1{id}000");
        let fields = [
            ("clusterName", "C"),
            ("brokerName", "g"),
            ("brokerAddr", &addr),
            ("brokerId", id),
            ("epoch", "0"),
            ("maxOffset", "0"),
            ("confirmOffset", "0"),
            ("heartbeatTimeoutMills", "600000"),
            ("electionPriority", "2147483647"),
        ];
        broker.ok(request::BROKER_HEARTBEAT, &fields, b"");
    }

    fn await_epoch(&mut self, epoch: i32) {
        let mut now = || {
            self.client
                .ok(request::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", "g")], b"")
                .get("masterEpoch")?
                .parse::<i32>()
                .ok()
        };
        assert!(eventually(|| now() >= Some(epoch)), "the master epoch is {:?}, not {epoch}", now());
    }

    /// Sends a request of the form `CODE FIELD=VALUE... : BODY`, and renders its response.
    fn request(&mut self, text: &str) -> String {
        let (head, body) = text.split_once(" : ").unwrap_or((text, ""));
        let mut words = head.split(' ');
        let code = words.next().unwrap().parse().expect("a code");
        let fields: Vec<(&str, &str)> = words.map(|word| word.split_once('=').expect("field=value")).collect();
        let answer = self.client.call(code, &fields, body.as_bytes());
        self.shown(&answer)
    }
}

/// Runs `steps.txt` against a controller. For each request, returns its text, whether UringMQ is meant to differ from
/// Apache, and the response.
fn run_steps(addr: SocketAddr) -> Vec<(String, bool, String)> {
    let steps = std::fs::read_to_string(test_file("steps.txt")).expect("the steps");
    let mut session = Session { addr, client: Client::connect(addr), brokers: HashMap::new() };
    let (mut answers, mut differs) = (Vec::new(), false);
    for line in steps.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once(' ').expect("two words") {
            (">", request) => {
                answers.push((request.to_owned(), std::mem::take(&mut differs), session.request(request)))
            }
            // This marks only the next request, which takes the flag.
            ("!", _) => differs = true,
            ("beat", id) => session.beat(id),
            ("close", id) => drop(session.brokers.remove(id).expect("a broker with a connection")),
            ("until", epoch) => session.await_epoch(epoch.parse().expect("a number")),
            _ => panic!("{line}"),
        }
    }
    answers
}

fn record_apache(addr: SocketAddr) {
    let answers = run_steps(addr);
    let text: String = answers.iter().map(|(request, _, answer)| format!("> {request}\n{answer}\n")).collect();
    std::fs::write(test_file("apache-5.5.0.txt"), text).expect("the answers");
}

/// With [`APACHE_KEY`] set, Apache's responses are recorded again first.
#[test]
fn ours_answers_as_apaches() {
    if let Ok(addr) = std::env::var(APACHE_KEY) {
        record_apache(addr.parse().expect("host:port"));
    }
    let settings = format!("controllerDLegerGroup=g1\n{NO_SCAN}");
    let controller = Node::controller(test_dir("controller-against-apache"), 0, &[free_port()], &settings).started();
    let addr = controller.addr;
    controllers::await_leader(&[addr]);
    let text = std::fs::read_to_string(test_file("apache-5.5.0.txt")).expect("Apache's answers");
    let mut apaches = text.lines();
    for (request, differs, ours) in run_steps(addr) {
        assert_eq!(apaches.next(), Some(format!("> {request}").as_str()), "the answers are of other steps");
        let apache = apaches.next().expect("an answer");
        assert_eq!(ours != apache, differs, "\nrequest  {request}\nours     {ours}\nApache's {apache}");
    }
    assert_eq!(apaches.next(), None);
}
