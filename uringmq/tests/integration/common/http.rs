//! A client for a server's HTTP port: metrics, health checks and the console's API.
use super::Process;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use uringmq_kit::eventually;
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;
/// Settings that open the HTTP port, with metrics, on a free loopback port.
pub(crate) const PROM: &str =
    "metricsExporterType=PROM\nmetricsPromExporterHost=127.0.0.1\nmetricsPromExporterPort=0\n";

/// A minimal client for a server's HTTP port.
pub(crate) struct Http {
    pub addr: SocketAddr,
    transport: Arc<Transport>,
    source: IpAddr,
}

impl Http {
    /// A client for the HTTP address that the server logged at its most recent start.
    pub(crate) fn of(server: &Process) -> Self {
        let find =
            || server.log().lines().rev().find_map(|line| line.split_once("HTTP port is open addr=")?.1.parse().ok());
        assert!(eventually(|| find().is_some()), "{}", server.log());
        Http::at(find().unwrap())
    }

    pub(crate) fn at(addr: SocketAddr) -> Self {
        Http { addr, transport: Arc::default(), source: [127, 0, 0, 1].into() }
    }

    /// The same client, at another loopback address.
    pub(crate) fn from(self, source: IpAddr) -> Self {
        Http { source, ..self }
    }

    /// The same client, with the TLS settings of `transport`.
    pub(crate) fn through(self, transport: Arc<Transport>) -> Self {
        Http { transport, ..self }
    }

    /// Sends a request such as `GET /path`, and returns the status and the body. `headers` may override `Host`.
    pub(crate) fn call(&self, line: &str, headers: &[&str], body: &str) -> (u16, String) {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::new(self.source, 0).into()).and_then(|()| socket.connect(&self.addr.into())).unwrap();
        let socket = TcpStream::from(socket);
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut stream = Stream::handshake(socket, self.transport.client_tls(Purpose::Remoting)).unwrap();
        let host = if headers.iter().any(|header| header.starts_with("Host:")) {
            String::new()
        } else {
            format!("Host: {}\r\n", self.addr)
        };
        let headers = String::from_iter(headers.iter().map(|header| format!("{header}\r\n")));
        let request = format!("{line} HTTP/1.1\r\n{host}{headers}Content-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        // The status follows `HTTP/1.1 `.
        (text[9..12].parse().unwrap(), text.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        self.call(&format!("GET {path}"), &[], "")
    }

    /// The result of a call of the console's API that must succeed.
    pub(crate) fn result(&self, path: &str) -> Value {
        let (status, body) = self.get(path);
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()["result"].take()
    }

    /// The sum of the samples of a metric that have all these labels; `None` if there is none. It logs in as
    /// this thread's clients do.
    pub(crate) fn metric(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let login = uringmq_kit::Client::login().credentials().map(|user| basic(user.name(), user.secret()));
        let (status, text) = self.call("GET /metrics", login.as_deref().as_slice(), "");
        assert_eq!(status, 200, "{text}");
        let has_labels =
            |line: &&str| labels.iter().all(|(label, value)| line.contains(&format!("{label}=\"{value}\"")));
        let samples = text.lines().filter(|line| line.starts_with(&format!("{name}{{"))).filter(has_labels);
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).reduce(|a, b| a + b)
    }
}

/// The header of a login with the scheme `Basic`.
pub(crate) fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// The console refuses a POST without this header, which its own pages send and another site's cannot.
pub(crate) const CSRF_HEADER: &str = "X-Requested-With: uringmq";

/// Logs in to the console. Returns the session's `Authorization` header, or the HTTP status on failure.
pub(crate) fn log_in(http: &Http, user: &str, password: &str) -> Result<String, u16> {
    let (status, body) = http.call("POST /api/login", &[CSRF_HEADER], &format!("user={user}&password={password}"));
    let body: Value = serde_json::from_str(&body).unwrap();
    body["token"].as_str().map(|token| format!("Authorization: Bearer {token}")).ok_or(status)
}
