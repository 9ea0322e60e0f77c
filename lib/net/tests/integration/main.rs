//! Runs the blocking client and the tokio client against a server on the tokio acceptor.
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::{JoinHandle, spawn_blocking};
use uringmq_config::settings::ConfigValue;
use uringmq_net::blocking::{self, Timeouts};
use uringmq_net::client::{Decoded, Framing, Request};
use uringmq_net::tokio::{Acceptor, Client, Incoming, connect};
use uringmq_proto::command::{Response, write_response};
use uringmq_security::config::TlsMode;
use uringmq_security::tls::Purpose;
use uringmq_security::{SecurityConfig, Transport};

const MINUTE: Duration = Duration::from_secs(60);
const TIMEOUTS: Timeouts = Timeouts { connect: MINUTE, write: MINUTE, read: MINUTE };
/// Request bodies. The second is large enough to need several reads.
const BODIES: [&[u8]; 2] = [b"small", &[7; 100_000]];

fn request(body: &[u8]) -> Request<'_> {
    Request { code: 17, ext: &[], body, signer: None }
}

/// Echoes the requests of one connection, each after a response with a wrong opaque. The task returns the client's
/// address.
async fn echo_server(mode: TlsMode) -> (SocketAddr, JoinHandle<io::Result<SocketAddr>>) {
    let mut config = SecurityConfig::default();
    (config.mode, config.proxy_addresses) = (mode, ConfigValue::read("127.0.0.1").unwrap());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = Acceptor { listener, pause: Duration::ZERO, log_failure: |error| panic!("{error}") };
    (address, tokio::spawn(echo(acceptor, Transport::load(&config).unwrap())))
}

async fn echo(acceptor: Acceptor, transport: Arc<Transport>) -> io::Result<SocketAddr> {
    let (socket, peer) = acceptor.next().await;
    let mut incoming = Incoming::new(socket)?;
    let greeting = incoming.greet(&transport, peer).await?;
    assert_eq!(incoming.starts_with_tls().await?, greeting.tls.is_some());
    let (mut stream, mut input) = (incoming.into_stream(greeting.tls).await?, Vec::new());
    while stream.read_buf(&mut input).await? > 0 {
        let mut output = Vec::new();
        let decoded = Framing::default().decode(&input, |command, _| {
            write_response(&mut output, command.opaque + 1, &Response::ok());
            write_response(&mut output, command.opaque, &Response::ok().body(command.body.to_vec()));
        });
        if let Decoded::Complete { bytes, .. } = decoded.unwrap() {
            input.drain(..bytes);
            stream.write_all(&output).await?;
            stream.flush().await?;
        }
    }
    Ok(greeting.peer)
}

/// An address that refuses connections, and the socket that reserves it.
fn dead_address() -> (SocketAddr, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}

#[tokio::test]
async fn tokio_driver_skips_a_dead_address_and_a_wrong_opaque() {
    for mode in [TlsMode::Disabled, TlsMode::Enforcing] {
        let transport = Transport::for_client(None, mode == TlsMode::Enforcing).unwrap();
        let ((dead, _reserved), (live, _)) = (dead_address(), echo_server(mode).await);
        let stream = connect(&[dead, live][..], transport.client_tls(Purpose::Remoting)).await.unwrap();
        let mut client = Client::new(stream);
        for body in BODIES {
            assert_eq!(client.call(request(body)).await.unwrap().body, body);
        }
    }
}

#[tokio::test]
async fn blocking_driver_skips_a_dead_address_and_a_wrong_opaque() {
    for mode in [TlsMode::Disabled, TlsMode::Enforcing] {
        let transport = Transport::for_client(None, mode == TlsMode::Enforcing).unwrap();
        let ((dead, _reserved), (live, _)) = (dead_address(), echo_server(mode).await);
        let calls = move || {
            let stream = blocking::connect(&[dead, live][..], &transport, TIMEOUTS).unwrap();
            let mut client = blocking::Client::new(stream, Framing::default());
            for body in BODIES {
                assert_eq!(client.call(request(body)).unwrap().body, body);
                assert!(client.is_reusable());
            }
        };
        spawn_blocking(calls).await.unwrap();
    }
}

#[test]
fn blocking_driver_times_out_although_other_responses_keep_arriving() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = blocking::connect(listener.local_addr().unwrap(), &Transport::default(), TIMEOUTS).unwrap();
    std::thread::spawn(move || {
        let (mut socket, mut frame) = (listener.accept().unwrap().0, Vec::new());
        write_response(&mut frame, 99, &Response::ok());
        while socket.write_all(&frame).is_ok() {}
    });
    let mut client = blocking::Client::new(stream, Framing::default()).with_response_timeout(Duration::from_millis(20));
    let error = io::Error::from(client.call(request(b"")).unwrap_err());
    assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
}

#[tokio::test]
async fn acceptor_consumes_the_proxy_header_and_reports_its_client() {
    let (address, server) = echo_server(TlsMode::Permissive).await;
    let mut stream = connect(address, None).await.unwrap();
    stream.write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 4000 10911\r\n").await.unwrap();
    assert_eq!(Client::new(stream).call(request(b"body")).await.unwrap().body, b"body");
    assert_eq!(server.await.unwrap().unwrap().to_string(), "192.0.2.1:4000");
}

#[tokio::test]
async fn acceptor_refuses_plain_text_when_tls_is_enforced() {
    let (address, server) = echo_server(TlsMode::Enforcing).await;
    assert!(Client::new(connect(address, None).await.unwrap()).call(request(b"")).await.is_err());
    assert_eq!(server.await.unwrap().unwrap_err().kind(), ErrorKind::InvalidData);
}

#[tokio::test]
async fn tokio_driver_skips_an_address_that_never_responds() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (silent, _listener) = (socket.local_addr().unwrap(), socket.listen(0).unwrap());
    // This fills the listener's queue, so the kernel drops further attempts.
    let _queued = connect(silent, None).await.unwrap();
    let (live, _server) = echo_server(TlsMode::Permissive).await;
    let call = async { Client::new(connect(&[silent, live][..], None).await.unwrap()).call(request(b"body")).await };
    assert_eq!(tokio::time::timeout(MINUTE, call).await.unwrap().unwrap().body, b"body");
}
