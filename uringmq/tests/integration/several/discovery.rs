//! A broker finds its NameServers at an address server, or by DNS.
use super::TOPIC;
use crate::common::hosts::Hosts;
use crate::common::http::{self, Http};
use crate::common::routes::{brokers_of, master, name_server, name_servers, routed};
use crate::common::{Node, Server, test_dir};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use uringmq_kit::{eventually, free_port};

/// A mock address server that returns a configurable raw HTTP response to each request for `/rocketmq/tests`.
pub(crate) struct AddressServer {
    addr: SocketAddr,
    /// The raw HTTP response. If it is empty, the server does not respond; `None` stops the server's thread.
    response: Arc<Mutex<Option<String>>>,
    thread: Option<JoinHandle<()>>,
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

impl AddressServer {
    /// Starts the server with an empty NameServer list.
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (addr, response) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Some(ok("")))));
        let shared = response.clone();
        let thread = std::thread::spawn(move || {
            let mut unanswered = Vec::new();
            for mut conn in listener.incoming().flatten() {
                let Some(response) = shared.lock().unwrap().clone() else { return };
                let lines = BufReader::new(&conn).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = Vec::from_iter(lines);
                if response.is_empty() {
                    unanswered.push(conn);
                } else if head.first().is_some_and(|line| line == "GET /rocketmq/tests HTTP/1.1")
                    && head.iter().any(|line| line.eq_ignore_ascii_case(&format!("Host: {addr}")))
                {
                    let _ = conn.write_all(response.as_bytes()); // the broker stops reading an oversized response
                }
            }
        });
        AddressServer { addr, response, thread: Some(thread) }
    }

    pub(crate) fn settings(&self) -> String {
        format!(
            "fetchNamesrvAddrByAddressServer=true\nrmqAddressServerDomain={}\nrmqAddressServerSubGroup=tests\n\
             fetchNamesrvAddrInterval=100\n",
            self.addr
        )
    }

    fn respond(&self, response: String) {
        *self.response.lock().unwrap() = Some(response);
    }

    pub(crate) fn list(&self, names: &Node) {
        self.respond(ok(&format!("{}\n", names.addr)));
    }
}

impl Drop for AddressServer {
    fn drop(&mut self) {
        *self.response.lock().unwrap() = None;
        if TcpStream::connect(self.addr).is_ok() {
            self.thread.take().map(JoinHandle::join);
        }
    }
}

#[test]
fn the_address_servers_list_is_followed_and_a_bad_response_keeps_the_last() {
    let dir = test_dir("several-address-server");
    let ([first, second], server) = (name_servers(&dir), AddressServer::start());
    let broker = master(&dir, "broker-a", &[], &format!("{}{}", server.settings(), http::PROM)).started();
    broker.client().create_topic(TOPIC, 1);
    let http = Http::of(&broker);
    broker.await_log("the response is empty");
    assert_eq!(http.get("/readyz").0, 503);
    server.list(&first);
    routed(&first, TOPIC, &["broker-a"]);

    let other = second.addr.to_string();
    for (response, logged) in [
        (ok(&other).replace("200 OK", "503 Service Unavailable"), "status 503"),
        (ok("<html>login</html>"), "not host:port"),
        (format!("{other}\n"), "not HTTP"),
        (ok(&format!("{other};{other}")).rsplit_once(';').unwrap().0.to_owned(), "closed before"),
        (ok(&format!("{other};").repeat(5000)), "longer than 16384 bytes"),
        (ok(&format!("{other};").repeat(65)), "at most 64"),
        (String::new(), "no complete response within"),
    ] {
        server.respond(response);
        broker.await_log(logged);
        assert_eq!((brokers_of(&first, TOPIC).len(), brokers_of(&second, TOPIC).len()), (1, 0), "{logged}");
    }

    let chunk = format!("{:x}\r\n{other}\r\n", other.len());
    server.respond(format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunk}0\r\n\r\n"));
    routed(&second, TOPIC, &["broker-a"]);
    routed(&first, TOPIC, &[]);
    let _neighbour = master(&dir, "broker-b", &[other], "").started();
    assert!(eventually(|| http.get("/api/overview").1.contains("broker-b")), "{:?}", http.get("/api/overview"));

    broker.client().update_config(&format!("namesrvAddr={}", first.addr));
    routed(&first, TOPIC, &["broker-a"]);
    routed(&second, TOPIC, &[]);
}

#[test]
fn a_wrong_address_server_stops_the_start() {
    let settings = "fetchNamesrvAddrByAddressServer=true\nrmqAddressServerDomain=http://127.0.0.1:1";
    let refusal = Server::stopped("several-wrong-address-server", settings).refusal();
    assert!(refusal.contains("rmqAddressServerDomain"), "{refusal}");
}

#[test]
fn every_address_of_a_name_is_a_name_server() {
    let dir = test_dir("several-dns");
    let Some(hosts) = Hosts::new(&dir) else { return };
    let port = free_port();
    let [first, second, third] =
        [1, 2, 3].map(|last| name_server(&dir, &format!("names-{last}"), [127, 0, 0, last], port).started());
    hosts.set_entries("127.0.0.1 names.test\n127.0.0.2 names.test");
    let settings = "fetchNameSrvAddrByDnsLookup=true\nupdateNameServerAddrPeriod=1000";
    let mut broker = master(&dir, "broker-a", &[format!("names.test:{port}")], settings);
    broker.through = hosts.wrapper();
    broker.start();
    broker.client().create_topic(TOPIC, 1);
    for names in [&first, &second] {
        routed(names, TOPIC, &["broker-a"]);
    }

    hosts.set_entries("");
    broker.await_log("cannot be resolved");
    broker.client().create_topic("later", 1);
    for names in [&first, &second] {
        routed(names, "later", &["broker-a"]);
    }

    hosts.set_entries("127.0.0.3 names.test\n127.0.0.2 names.test");
    routed(&third, TOPIC, &["broker-a"]);
    routed(&first, TOPIC, &[]);
    assert_eq!(brokers_of(&second, TOPIC), ["broker-a"]);
}
