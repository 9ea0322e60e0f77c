//! An HTTP proxy before MinIO, which records requests, and can refuse them or make the link slow.
use super::s3::Minio;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};
use uringmq_kit::Relay;

const DENIED: &str = "<Error><Code>AccessDenied</Code></Error>";

struct Rules {
    refuses: fn(&str) -> bool,
    delay: Duration,
    byte_time: Duration,
    /// When the link has carried all request bodies so far.
    busy_until: Instant,
    requests: Vec<String>,
}

pub(super) struct Proxy {
    relay: Relay,
    rules: Arc<Mutex<Rules>>,
}

impl Proxy {
    pub(crate) fn before(minio: &Minio) -> Self {
        let rules = Arc::new(Mutex::new(Rules {
            refuses: |_| false,
            delay: Duration::ZERO,
            byte_time: Duration::ZERO,
            busy_until: Instant::now(),
            requests: Vec::new(),
        }));
        let obeyed = rules.clone();
        let relay = Relay::with(([127, 0, 0, 1], minio.port).into(), move |passage| {
            passage.both_ways(|| forward(&passage.client, &passage.server, &obeyed), || passage.forward_responses())
        });
        Proxy { relay, rules }
    }

    /// Overrides the endpoint in [`Minio::settings`].
    pub(crate) fn settings(&self) -> String {
        format!("objectStoreEndpoint=http://{}\n", self.relay.address)
    }

    /// Answers AccessDenied to the requests whose first line matches.
    pub(crate) fn refuse(&self, matches: fn(&str) -> bool) {
        self.rules.lock().unwrap().refuses = matches;
    }

    pub(crate) fn delay(&self, each_request: Duration) {
        self.rules.lock().unwrap().delay = each_request;
    }

    /// Limits the rate of all uploads together.
    pub(crate) fn limit(&self, bytes_per_second: u32) {
        self.rules.lock().unwrap().byte_time = Duration::from_secs(1) / bytes_per_second;
    }

    /// The first line of each request so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.rules.lock().unwrap().requests.clone()
    }
}

fn forward(mut client: &TcpStream, mut server: &TcpStream, rules: &Mutex<Rules>) -> io::Result<()> {
    let mut input = BufReader::new(client);
    while !input.fill_buf()?.is_empty() {
        let head = Vec::from_iter(input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = input.by_ref().take(length.unwrap_or(0));
        rules.lock().unwrap().requests.push(head[0].clone());
        let Rules { refuses, delay, byte_time, .. } = *rules.lock().unwrap();
        sleep(delay);
        if refuses(&head[0]) {
            io::copy(&mut body, &mut io::sink())?;
            write!(client, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{DENIED}", DENIED.len())?;
            continue;
        }
        server.write_all(format!("{}\r\n\r\n", head.join("\r\n")).as_bytes())?;
        let mut piece = vec![0; 32 << 10];
        while let bytes @ 1.. = body.read(&mut piece)? {
            let mut link = rules.lock().unwrap();
            link.busy_until = link.busy_until.max(Instant::now()) + byte_time * bytes as u32;
            let wait = link.busy_until - Instant::now();
            drop(link);
            sleep(wait);
            server.write_all(&piece[..bytes])?;
        }
    }
    Ok(())
}
