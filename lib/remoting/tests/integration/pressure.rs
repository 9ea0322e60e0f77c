//! Back-pressure: the server stops reading from a connection that does not read its responses or has too much in
//! flight.
use crate::common::*;
use socket2::SockRef;
use std::io::Write;
use std::time::Duration;
use uringmq_kit::Client;
use uringmq_remoting::Limits;

/// Sends requests with `body` until the server stops reading. Returns the number of complete requests, and the unsent
/// rest of the next one. Panics if `most` requests are sent without a stall.
fn send_until_stalled(raw: &mut Client, code: i32, body: &[u8], most: i32) -> (i32, Vec<u8>) {
    raw.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    for n in 0..most {
        let frame = request(code, n, body);
        let mut sent = 0;
        while sent < frame.len() {
            match raw.stream.write(&frame[sent..]) {
                Ok(bytes) => sent += bytes,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock, "{error}");
                    raw.stream.set_write_timeout(None).unwrap();
                    return (n, frame[sent..].to_vec());
                }
            }
        }
    }
    panic!("the server took {most} requests");
}

#[test]
fn reading_pauses_while_the_peer_reads_no_responses() {
    let limits = Limits { out_bytes_high: 256 * 1024, ..Limits::default() };
    let server = Server::start(1, limits);
    let (mut raw, mut other) = (server.connect(), server.connect());
    let body = vec![1; 100_000];
    let (whole, rest) = send_until_stalled(&mut raw, ECHO, &body, 3000);
    other.echo(1, b"others go on");
    let mut sender = raw.stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&rest).unwrap());
    (0..=whole).for_each(|n| raw.expect_echo(n, &body));
    sending.join().unwrap();
    raw.echo(77, b"and all is well");
}

/// Covers small and large bodies, more slices than one system call accepts, and a socket that fills up in the middle of
/// a slice.
#[test]
fn vectored_responses_arrive_whole_and_in_order() {
    let server = Server::start(1, Limits { out_bytes_high: 64 << 20, ..Limits::default() });
    let mut raw = server.connect();
    let body = |n: i32| -> Vec<u8> {
        (0..[50, 20_000, 90_000, 300_000][n as usize % 4]).map(|at| (at / 7 + n) as u8).collect()
    };
    (0..200).for_each(|n| raw.write(&request(if n % 5 == 0 { ECHO } else { ECHO_PIECES }, n, &body(n))));
    (0..200).for_each(|n| raw.expect_echo(n, &body(n)));
}

#[test]
fn a_pause_holds_back_frames_already_read() {
    // All requests arrive in one read, and the first response alone exceeds `out_bytes_high`.
    let server = Server::start(1, Limits { out_bytes_high: 1 << 20, ..Limits::default() });
    let mut raw = server.connect();
    // Without a fixed size, the kernel may grow this buffer until it holds four responses.
    SockRef::from(&raw.stream).set_recv_buffer_size(1 << 20).unwrap();
    let requests: Vec<u8> = (0..40).flat_map(|n| request(BYTES, n, b"8000000")).collect();
    raw.write(&requests);
    server.wait_for(Event::Request(BYTES));
    for n in 0..40 {
        let answer = raw.receive().unwrap();
        assert_eq!((answer.opaque, answer.body.len()), (n, 8_000_000));
        let handed = server.events.try_iter().filter(|event| *event == Event::Request(BYTES)).count();
        assert!(handed <= 3, "{handed} requests handed over for one answer taken");
    }
}

#[test]
fn one_way_requests_behind_a_pause_are_handed_over_when_the_peer_has_gone() {
    let server = Server::start(1, Limits { out_bytes_high: 1 << 20, ..Limits::default() });
    let mut raw = server.connect();
    SockRef::from(&raw.stream).set_recv_buffer_size(1 << 20).unwrap();
    let mut requests = request(BYTES, 1, b"15000000");
    uringmq_proto::command::write_request(&mut requests, ECHO, 2, true, &[], b"");
    requests.extend(request(SHARD, 3, b""));
    uringmq_proto::command::write_request(&mut requests, SILENCE, 4, true, &[], b"");
    raw.write(&requests);
    server.wait_for(Event::Request(BYTES));
    drop(raw);
    let events = std::iter::repeat_with(|| server.event()).take_while(|event| *event != Event::Closed);
    let handed = Vec::from_iter(events.filter(|event| *event != Event::Turn));
    assert_eq!(handed, [Event::Request(ECHO), Event::Request(SILENCE)]);
}

#[test]
fn reading_pauses_while_too_many_bytes_are_in_flight() {
    let limits = Limits { held_bytes_high: 500_000, ..Limits::default() };
    let server = Server::start(1, limits);
    let mut raw = server.connect();
    let (whole, rest) = send_until_stalled(&mut raw, HOLD, &vec![1; 100_000], 3000);
    // The writes also stall while the server gets no CPU, so it may not have read up to the limit yet.
    (0..5).for_each(|_| server.wait_for(Event::Request(HOLD)));
    let held = 5 + server.events.drain().filter(|event| *event == Event::Request(HOLD)).count();
    assert!(held <= 6, "{held} requests of 100 kB held, limit 500 kB");
    let mut sender = raw.stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&rest).unwrap());
    for n in 0..=whole {
        let answer = raw.receive_nudging(|| server.answer_held());
        assert_eq!((answer.code, answer.opaque), (0, n));
    }
    sending.join().unwrap();
}

#[test]
fn a_peer_that_never_reads_is_closed_as_idle() {
    let server = Server::start(1, Limits { out_bytes_high: 64 * 1024, idle_ms: 300, ..Limits::default() });
    let mut raw = server.connect();
    raw.write(&request(BYTES, 1, b"15000000"));
    server.wait_for(Event::Closed);
}
