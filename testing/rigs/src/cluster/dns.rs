//! The DNS server of `uringmq-rigs cluster --nodes`. It knows only the nodes' names, forwards nothing, and can be slow
//! or silent for chosen hosts.
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// Longer than the 3 s that servers allow for a call, and shorter than the 5 s after which glibc asks again.
const SLOW_DELAY: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const HEADER_BYTES: usize = 12;
/// The type A and the class IN.
const IPV4_QUESTION: [u8; 4] = [0, 1, 0, 1];
const NO_SUCH_NAME: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Slow,
    Silent,
}

type Troubles = Mutex<HashMap<IpAddr, Trouble>>;

/// Serves until it is dropped.
pub(super) struct Dns {
    troubles: Arc<Troubles>,
}

impl Dns {
    pub(super) fn start(socket: UdpSocket, zone: HashMap<String, Ipv4Addr>) -> io::Result<Dns> {
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let troubles = Arc::default();
        let of_thread = Arc::downgrade(&troubles);
        thread::Builder::new().name("dns".to_owned()).spawn(move || serve(&socket, &zone, &of_thread))?;
        Ok(Dns { troubles })
    }

    /// Gives these hosts their trouble, and ends that of all others.
    pub(super) fn set(&self, troubles: impl IntoIterator<Item = (IpAddr, Trouble)>) {
        *self.troubles.lock().expect("nobody panics holding it") = troubles.into_iter().collect();
    }
}

fn serve(socket: &UdpSocket, zone: &HashMap<String, Ipv4Addr>, troubles: &Weak<Troubles>) {
    let mut delayed = VecDeque::<(Instant, SocketAddr, Vec<u8>)>::new();
    let mut query = [0; 512];
    // A failed send is a lost datagram, which the resolver handles.
    let send = |response: &[u8], to| _ = socket.send_to(response, to);
    while let Some(troubles) = troubles.upgrade() {
        if let Ok((bytes, from)) = socket.recv_from(&mut query)
            && let Some(response) = respond(&query[..bytes], zone)
        {
            match troubles.lock().expect("nobody panics holding it").get(&from.ip()) {
                None => send(&response, from),
                Some(Trouble::Slow) => delayed.push_back((Instant::now() + SLOW_DELAY, from, response)),
                Some(Trouble::Silent) => {}
            }
        }
        let due = delayed.partition_point(|(at, ..)| *at <= Instant::now());
        for (_, to, response) in delayed.drain(..due) {
            send(&response, to);
        }
    }
}

/// Returns the response to a query with one question (RFC 1035, section 4.1), or `None` if the query is malformed.
fn respond(query: &[u8], zone: &HashMap<String, Ipv4Addr>) -> Option<Vec<u8>> {
    let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?).to_lowercase());
        at += 1 + length;
    }
    let question = query.get(HEADER_BYTES..at + 1 + IPV4_QUESTION.len())?;
    let known = zone.get(&labels.join("."));
    let answer = if question.ends_with(&IPV4_QUESTION) { known } else { None };
    let code = if known.is_some() { 0 } else { NO_SUCH_NAME };

    // The query's id; the flags of an authoritative response with recursion; the number of records in each section.
    let mut response = vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, answer.is_some().into(), 0, 0, 0, 0];
    response.extend(question);
    if let Some(address) = answer {
        response.extend([0xc0, HEADER_BYTES as u8]); // A pointer to the question's name.
        response.extend(IPV4_QUESTION);
        response.extend([0, 0, 0, 0, 0, 4]); // No time to live, and four bytes of data.
        response.extend(address.octets());
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x03MQ1\x04test\0\0\x01\0\x01";

    fn zone() -> HashMap<String, Ipv4Addr> {
        HashMap::from([("mq1.test".to_owned(), Ipv4Addr::new(10, 0, 0, 7))])
    }

    #[test]
    fn only_a_known_name_has_an_address() {
        let header = b"id\x85\x80\0\x01\0\x01\0\0\0\0";
        let record = b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0\x07";
        assert_eq!(respond(QUERY, &zone()).unwrap(), [header, &QUERY[HEADER_BYTES..], record].concat());

        let code_and_answers = |response: Option<Vec<u8>>| response.map(|response| (response[3] & 15, response[7]));
        let for_ipv6 = [&QUERY[..QUERY.len() - 4], b"\0\x1c\0\x01"].concat();
        assert_eq!(code_and_answers(respond(&for_ipv6, &zone())), Some((0, 0)));
        assert_eq!(code_and_answers(respond(QUERY, &HashMap::new())), Some((NO_SUCH_NAME, 0)));
    }

    #[test]
    fn a_truncated_query_gets_no_response() {
        for bytes in 0..QUERY.len() {
            assert_eq!(respond(&QUERY[..bytes], &zone()), None, "{bytes}");
        }
    }

    #[test]
    fn a_trouble_affects_only_its_host() {
        let [server, silent, slow, sound] = [1, 2, 3, 4].map(|host| {
            let socket = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, host), 0)).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            socket
        });
        let address = server.local_addr().unwrap();
        let dns = Dns::start(server, zone()).unwrap();
        let ip = |socket: &UdpSocket| socket.local_addr().unwrap().ip();
        dns.set([(ip(&silent), Trouble::Silent), (ip(&slow), Trouble::Slow)]);
        let begun = Instant::now();
        for socket in [&silent, &slow, &sound] {
            socket.send_to(QUERY, address).unwrap();
        }
        sound.recv(&mut [0; 512]).unwrap();
        slow.recv(&mut [0; 512]).unwrap();
        assert!(begun.elapsed() >= SLOW_DELAY);
        silent.set_nonblocking(true).unwrap();
        assert!(silent.recv(&mut [0; 512]).is_err());
    }
}
