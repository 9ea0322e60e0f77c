//! Tests how the broker and the NameServer handle malformed frames, headers and bodies.
//!
//! A frame has its length in 4 bytes, the header's format in 1 byte (0 for JSON, 1 for binary), the header's length in
//! 3 bytes, the header and the body. `frame_of_parts` takes the format, the header length to claim, the header and the
//! body. `opaque` is the number that pairs a response with its request.
//!
//! The labels of `check_healthy`, such as `P01`, only tell the tests apart in failure messages.
use super::fields::{BROKER, BodyFormat, Kind, NAMESRV, Request};
use crate::common::served::broker_codes;
use crate::common::{Lease, Server, Shared};
use std::net::SocketAddr;
use uringmq_kit::frames::{binary_frame, frame_of_parts, json_frame};
use uringmq_kit::{Client, Pull, props, send_ext};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

/// A request code that no server knows.
const UNKNOWN_CODE: i32 = 424_242;
/// The `flag` of a response.
const RESPONSE_FLAG: i32 = 1;

static SERVER: Shared = Shared::new("faults-protocol", "shards=2");

/// The addresses of the broker and the NameServer, each with its table of requests.
fn both(server: &Server) -> [(SocketAddr, &'static [Request]); 2] {
    [(server.broker, BROKER), (server.namesrv, NAMESRV)]
}

/// Creates the topic `P`, which the request tables refer to, with a readable message in queue 0.
fn make_topic(server: &Server) {
    let mut client = server.client_with_topic("P", 4);
    let sent = client.sent("P", 0, "", b"something");
    // Other tests on the shared server may have sent more messages, so check only the code.
    assert_eq!(client.pull(&Pull::at("P", 0, sent.queue_offset)).code, response::SUCCESS);
    server.namesrv_client().await_route("P");
}

fn with_topic() -> Lease {
    let server = SERVER.lease();
    make_topic(&server);
    server
}

/// A dedicated server, for a test whose requests would interfere with other tests.
fn own_server(name: &str) -> Server {
    let server = Server::start(name, "shards=2");
    make_topic(&server);
    server
}

/// Asserts that the response has a short, non-empty remark without traces of a panic or an exception.
fn check_remark(answer: &OwnedCommand, of: &str) {
    let remark = answer.remark.as_deref().unwrap_or_default();
    assert!(!remark.trim().is_empty() && remark.len() < 1000, "{of}: {answer:?}");
    for trace in ["panicked", "unwrap", "Exception", "null pointer", ".rs:", "    at "] {
        assert!(!remark.contains(trace), "{of}: {remark}");
    }
}

#[test]
fn garbled_frames_end_their_connection_only() {
    let server = SERVER.lease();
    let cases: [(&str, Vec<u8>); 11] = [
        ("length 0", vec![0; 4]),
        ("length 0 and more", vec![0; 64]),
        ("length 2", vec![0, 0, 0, 2, 1, 1]),
        ("unknown serialize type", vec![0, 0, 0, 8, 7, 0, 0, 4, 1, 2, 3, 4]),
        ("header longer than its frame", frame_of_parts(0, 5000, b"{\"code\":1,\"opaque\":1}", b"")),
        ("header of 16 MiB", frame_of_parts(0, 0xFF_FFFF, b"{\"code\":1,\"opaque\":1}", b"")),
        ("header that is no JSON", frame_of_parts(0, 12, b"this is text", b"")),
        ("header that is an array", frame_of_parts(0, 6, b"[1, 2]", b"")),
        ("header without code", frame_of_parts(0, 12, b"{\"opaque\":1}", b"")),
        ("binary header cut short", frame_of_parts(1, 7, &[0, 105, 0, 1, 0xdf, 0, 0], b"")),
        ("frame of 4 GiB", vec![0xFF; 16]),
    ];
    for (addr, _) in both(&server) {
        for (what, bytes) in &cases {
            for after_good in [false, true] {
                let mut stranger = Client::connect(addr);
                if after_good {
                    stranger.call(UNKNOWN_CODE, &[], b"");
                }
                stranger.raw(bytes);
                assert_eq!(stranger.receive(), None, "{what} on {addr}");
            }
        }
    }
    let log = server.log();
    assert!(log.lines().all(|line| line.len() < 500), "{log}");
    // Each case is sent twice to each of the two servers. The 40 lines allow for those of the start.
    assert!(log.lines().count() < 40 + 2 * cases.len() * 2, "more than a line each: {log}");
    server.check_healthy("P01");
}

#[test]
fn binary_header_keys_may_have_up_to_32767_bytes() {
    let server = with_topic();
    for (addr, ask) in [
        (server.broker, (request::GET_MAX_OFFSET, "queueId")),
        (server.namesrv, (request::GET_ROUTEINFO_BY_TOPIC, "acceptStandardJsonOnly")),
    ] {
        let (code, field) = ask;
        let value = if code == request::GET_MAX_OFFSET { "0" } else { "false" };
        for bytes in [32_766, 32_767, 32_768] {
            let mut client = Client::with_header_format(addr, true);
            let key = "k".repeat(bytes);
            client.ask(code, 0, &[("topic", "P"), (key.as_str(), "v"), (field, value)], b"");
            let answer = client.receive();
            match bytes {
                32_768 => assert_eq!(answer, None, "refused by closing: it has no readable header"),
                _ => assert_eq!(answer.map(|a| (a.opaque, a.remark)), Some((1, None)), "{bytes}"),
            }
        }
    }
    server.check_healthy("P03 keys");
}

#[test]
fn opaque_is_echoed_and_long_values_work() {
    let server = with_topic();
    let long = "v".repeat(70_000);
    for binary in [false, true] {
        for opaque in [i32::MIN, -1, 0, i32::MAX] {
            let mut client = server.client();
            let ext = [("topic", "P"), ("queueId", "0"), ("other", long.as_str())];
            let frame = if binary {
                binary_frame(request::GET_MAX_OFFSET, opaque, 0, &ext, b"")
            } else {
                json_frame(request::GET_MAX_OFFSET, opaque, 0, &ext, b"")
            };
            client.raw(&frame);
            let answer = client.receive().expect("an answer");
            assert_eq!(
                (answer.opaque, answer.code, answer.flag),
                (opaque, response::SUCCESS, RESPONSE_FLAG),
                "{:?}",
                answer.remark
            );
        }
        // A long value in a field that the broker reads, here the topic name, is rejected with a remark.
        let mut client = Client::with_header_format(server.broker, binary);
        let answer = client.call(
            request::UPDATE_AND_CREATE_TOPIC,
            &[("topic", &long), ("readQueueNums", "1"), ("writeQueueNums", "1"), ("perm", "6")],
            b"",
        );
        assert_ne!(answer.code, response::SUCCESS);
        check_remark(&answer, "long topic");
        client.ok(request::GET_MIN_OFFSET, &[("topic", "P"), ("queueId", "0")], b"");
    }
    server.check_healthy("P03 values");
}

#[test]
fn other_protocols_are_closed_at_once_and_named() {
    let server = Server::start("faults-protocol-others", "tls.server.mode=disabled");
    // The start of a TLS ClientHello, padded to the length that it announces.
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xFC, 3, 3][..], &[7; 506]].concat();
    let cases: [(&str, &[u8]); 4] = [
        ("HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x12\x04\0\0\0\0\0"),
        ("HTTP request", b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n"),
        ("HTTP request", b"POST /v1 HTTP/1.1\r\nContent-Length: 100000\r\n\r\n"),
        ("TLS", &hello),
    ];
    for (addr, _) in both(&server) {
        for (named, greeting) in cases {
            // The client sends nothing more and keeps the socket open, so the server must close it based on these bytes
            // alone.
            let mut stranger = Client::connect(addr);
            stranger.raw(greeting);
            assert_eq!(stranger.receive(), None, "{named} on {addr}");
            let log = server.log();
            assert!(log.contains(named), "{named}: {log}");
        }
    }
    server.check_healthy("P04");
}

/// HTTP/2 clients that keep their rejected sockets open must not hold memory in the server.
#[test]
fn nothing_is_kept_for_other_protocols() {
    let server = Server::start("faults-protocol-memory", "shards=2");
    server.check_healthy("the start");
    let before = server.memory_kib("VmRSS");
    let mut held: Vec<Client> = Vec::new();
    for _ in 0..400 {
        let mut stranger = Client::connect(server.broker);
        stranger.raw(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        assert_eq!(stranger.receive(), None);
        held.push(stranger);
    }
    let grown = server.memory_kib("VmRSS").saturating_sub(before);
    // Read as a frame length, the HTTP/2 preface announces 1.3 GB.
    assert!(grown < 32 << 10, "{grown} KiB for 400 connections");
    let lines = server.log().lines().filter(|line| line.contains("HTTP/2")).count();
    assert!((1..=400).contains(&lines), "{lines} lines for 400 connections");
    server.check_healthy("P04 memory");
}

/// The code field of a binary header has 16 bits.
const BINARY_CODE_MAX: i32 = 65_535;

#[test]
fn the_field_tables_list_every_served_request_code() {
    let codes = |table: &[Request]| {
        let mut codes: Vec<i32> = table.iter().map(|r| r.code).collect();
        codes.sort_unstable();
        codes
    };
    let mut served = broker_codes();
    served.sort_unstable();
    assert_eq!(codes(BROKER), served);
    let mut served: Vec<i32> = uringmq_namesrv::requests::ROWS.iter().map(|row| row.code).collect();
    served.sort_unstable();
    assert_eq!(codes(NAMESRV), served);
}

#[test]
fn invalid_bodies_get_an_error_response() {
    let server = own_server("faults-protocol-bodies");
    let bodies: [&[u8]; 8] = [b"", b"null", b"[]", b"{}", b"{", b"7", b"\"text\"", b"\xff\xfe\0"];
    for (addr, table) in both(&server) {
        for binary in [false, true] {
            let mut client = Client::with_header_format(addr, binary);
            for request in table.iter().filter(|request| !binary || request.code <= BINARY_CODE_MAX) {
                for body in bodies {
                    for ext in [Vec::new(), request.good()] {
                        let of = format!("{} with body {:?} and {ext:?}", request.code, String::from_utf8_lossy(body));
                        let answer = client.call(request.code, &ext, body);
                        assert_ne!(answer.code, response::REQUEST_CODE_NOT_SUPPORTED, "{of}: it is served");
                        if answer.code != response::SUCCESS {
                            check_remark(&answer, &of);
                        }
                        // With a valid header, an invalid body alone must cause an error.
                        let header_right = !ext.is_empty() || request.fields.is_empty();
                        let bad_body = match request.takes {
                            BodyFormat::Object => body != b"{}" && !(body.is_empty() && request.body_optional),
                            BodyFormat::Lines => body.is_empty(),
                            BodyFormat::Bytes => false,
                        };
                        assert!(!(header_right && bad_body) || answer.code != response::SUCCESS, "{of}");
                    }
                }
            }
        }
    }
    // A JSON object without its required members is rejected too.
    let mut client = server.client();
    for code in [
        request::HEART_BEAT,
        request::LOCK_BATCH_MQ,
        request::UNLOCK_BATCH_MQ,
        request::UPDATE_AND_CREATE_TOPIC_LIST,
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
        request::QUERY_ASSIGNMENT,
        request::SET_MESSAGE_REQUEST_MODE,
    ] {
        let answer = client.call(code, &[], b"{}");
        assert_ne!(answer.code, response::SUCCESS, "{code}");
        check_remark(&answer, &code.to_string());
    }
    for body in bodies {
        assert_ne!(
            client.call(request::AUTH_CREATE_USER, &[("username", "nobody")], body).code,
            response::SUCCESS,
            "a user needs a password"
        );
    }
    server.check_healthy("P06");
}

#[test]
fn fields_that_are_missing_or_unreadable_are_named() {
    let server = own_server("faults-protocol-fields");
    for (addr, table) in both(&server) {
        for binary in [false, true] {
            let mut client = Client::with_header_format(addr, binary);
            for request in table.iter().filter(|request| !binary || request.code <= BINARY_CODE_MAX) {
                try_fields(&mut client, request, binary);
            }
        }
    }
    server.check_healthy("P08");
}

/// Sends a request with each of its fields in turn missing, unparsable, empty and set to extreme values.
fn try_fields(client: &mut Client, request: &Request, binary: bool) {
    let code = request.code;
    let bare = client.call(code, &[], request.body.as_bytes());
    let required: Vec<&str> = request.fields.iter().filter(|f| f.required).map(|f| f.name).collect();
    if !required.is_empty() {
        let remark = bare.remark.clone().unwrap_or_default();
        assert!(
            bare.code != response::SUCCESS && required.iter().any(|name| remark.contains(name)),
            "{code} without fields: {bare:?}"
        );
    }
    // Sends the valid request with one field set to this value, or without it for `None`.
    let mut call_with = |name: &str, value: Option<&str>| {
        let mut ext = request.good();
        ext.retain(|(known, _)| *known != name);
        ext.extend(value.map(|value| (name, value)));
        client.call(code, &ext, request.body.as_bytes())
    };
    for field in request.fields {
        let name = field.name;
        let must_name = |answer: &OwnedCommand, value: &str| {
            let remark = answer.remark.as_deref().unwrap_or_default();
            assert!(answer.code != response::SUCCESS && remark.contains(name), "{code} {name}={value:?}: {answer:?}");
        };
        if field.required {
            must_name(&call_with(name, None), "absent");
        }
        let unreadable: &[&str] = match field.kind {
            Kind::Text | Kind::Bool => &[],
            Kind::Int => &["abc", "9223372036854775807", "9223372036854775808", "1.5", " "],
            Kind::Long => &["abc", "9223372036854775808", "0x10", " "],
        };
        for value in unreadable {
            must_name(&call_with(name, Some(value)), value);
        }
        // In a binary header, an empty value counts as an absent field.
        let empty = call_with(name, Some(""));
        match (field.kind, binary) {
            (Kind::Text, _) => {}
            (_, true) if !field.required => {
                assert_eq!(empty.code, call_with(name, None).code, "{code} {name}: {empty:?}")
            }
            (Kind::Bool, false) => {
                assert_eq!(empty.code, call_with(name, Some("false")).code, "{code} {name}: {empty:?}")
            }
            _ => must_name(&empty, ""),
        }
        let extreme: &[&str] = match field.kind {
            Kind::Text => &["-1", "9223372036854775807", "\u{0}", "\u{1F600}", " "],
            Kind::Int => &["-1", "2147483647", "-2147483648"],
            Kind::Long => &["-1", "9223372036854775807", "-9223372036854775808"],
            Kind::Bool => &["TRUE", "false", "1", "0", "maybe", " "],
        };
        for value in extreme.iter().filter(|value| !request.skipped.contains(&(name, *value))) {
            let answer = call_with(name, Some(value));
            let is_pull = [request::PULL_MESSAGE, request::LITE_PULL_MESSAGE].contains(&code);
            let pull_statuses =
                [response::PULL_NOT_FOUND, response::PULL_RETRY_IMMEDIATELY, response::PULL_OFFSET_MOVED];
            let is_pull_status = is_pull && pull_statuses.contains(&answer.code);
            if answer.code > response::SUCCESS && !is_pull_status {
                check_remark(&answer, &format!("{code} {name}={value:?}"));
            }
        }
    }
    let good = call_with("whoKnows", None);
    assert_eq!(call_with("whoKnows", Some("what")).code, good.code, "{code}: a field that nobody knows is ignored");
}

#[test]
fn a_send_whose_keys_are_not_utf8_is_stored_with_replacement_characters() {
    let (_server, mut client) = Server::start("faults-protocol-gbk", "").with_topic("Gbk", 1);
    let properties = props(&[("KEYS", "key-@@")]);
    let ext = send_ext("Gbk", "0", &properties, "0");
    for (offset, frame_of) in [json_frame, binary_frame].into_iter().enumerate() {
        let mut frame = frame_of(request::SEND_MESSAGE_V2, 1000, 0, &ext, b"body");
        let at = frame.windows(6).position(|bytes| bytes == b"key-@@").expect("the key");
        frame[at + 4..at + 6].copy_from_slice(b"\xD6\xD0"); // one character of GBK
        client.raw(&frame);
        assert_eq!(client.answer_to(1000).code, response::SUCCESS);
        assert_eq!(client.pull_all("Gbk", 0, offset as i64, 1)[0].prop("KEYS"), Some("key-\u{fffd}\u{fffd}"));
    }
}
