//! A minimal RocketMQ gRPC client for the load generator and the tests. It does no retries, routing or heartbeats.
use crate::api::{self, PREFIX_BYTES, header};
use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderValue, TE};
use http::{HeaderMap, Request};
use prost::Message;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Purpose;

const WINDOW_BYTES: u32 = 4 << 20;

/// A gRPC connection. Clones share it, and it closes once all clones and their calls are dropped.
#[derive(Clone)]
pub struct Client {
    sender: SendRequest<Bytes>,
    /// The start of every method's URI.
    base: Arc<str>,
    /// The headers sent with every call.
    pub metadata: HeaderMap,
}

/// A call in progress. Dropping it cancels the call.
pub struct Stream {
    requests: SendStream<Bytes>,
    head: Option<ResponseFuture>,
    responses: Option<RecvStream>,
    buffer: BytesMut,
}

impl Client {
    /// Connects with the TLS settings and credentials of `transport`.
    pub async fn connect(address: SocketAddr, client_id: &str, transport: &Transport) -> io::Result<Self> {
        let mut tls = transport.client_tls(Purpose::Remoting);
        if let Some(config) = &mut tls {
            Arc::make_mut(config).alpn_protocols = vec![b"h2".to_vec()];
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let socket = uringmq_net::tokio::connect(address, tls).await?;
        let mut http = h2::client::Builder::new();
        let handshake =
            http.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES).handshake(socket);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let base = format!("{scheme}://{address}{}", api::SERVICE_PATH).into();
        let mut client = Client { sender, base, metadata: HeaderMap::new() };
        client.metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        client.metadata.insert(TE, HeaderValue::from_static("trailers"));
        for (name, value) in
            [(header::CLIENT_ID, client_id), (header::LANGUAGE, "RUST"), ("x-mq-client-version", "5.1.0")]
        {
            client.set(name, value)?;
        }
        if let Some(credentials) = transport.credentials() {
            client.sign(credentials, &chrono::Utc::now().format("%Y%m%dT%H%M%SZ").to_string())?;
        }
        Ok(client)
    }

    pub fn set(&mut self, name: &'static str, value: &str) -> io::Result<()> {
        self.metadata.insert(name, value.parse().map_err(io::Error::other)?);
        Ok(())
    }

    pub fn sign(&mut self, credentials: &Credentials, date: &str) -> io::Result<()> {
        let name = credentials.name();
        let signature = hex::encode(credentials.sign_text(date.as_bytes()));
        let signed = header::DATE_TIME;
        self.set(signed, date)?;
        self.set(
            header::AUTHORIZATION,
            &format!("MQv2-HMAC-SHA1 Credential={name}, SignedHeaders={signed}, Signature={signature}"),
        )
    }

    pub async fn open(&self, method: &str) -> io::Result<Stream> {
        let mut request = Request::post([&self.base, method].concat()).body(()).map_err(io::Error::other)?;
        *request.headers_mut() = self.metadata.clone();
        let mut sender = self.sender.clone().ready().await.map_err(io::Error::other)?;
        let (head, requests) = sender.send_request(request, false).map_err(io::Error::other)?;
        Ok(Stream { requests, head: Some(head), responses: None, buffer: BytesMut::new() })
    }

    /// Starts a call with a single request and returns its response stream.
    pub async fn start(&self, method: &str, request: &impl Message) -> io::Result<Stream> {
        let mut stream = self.open(method).await?;
        stream.send(request, true).map(|()| stream)
    }

    /// Makes a unary call.
    pub async fn call<R: Message + Default>(&self, method: &str, request: &impl Message) -> io::Result<R> {
        let mut stream = self.start(method, request).await?;
        let response = stream.next().await?.ok_or_else(|| io::Error::other("the call has no response"))?;
        stream.next_bytes().await.map(|_| response)
    }
}

impl Stream {
    pub fn send(&mut self, request: &impl Message, is_last: bool) -> io::Result<()> {
        let mut frame = Vec::new();
        api::frame(&mut frame, request);
        self.send_bytes(frame.into(), is_last)
    }

    /// Sends raw bytes without gRPC framing. The bytes are dropped if the server has already ended the call;
    /// [`Stream::next`] then returns its response.
    pub fn send_bytes(&mut self, bytes: Bytes, is_last: bool) -> io::Result<()> {
        let Err(error) = self.requests.send_data(bytes, is_last) else { return Ok(()) };
        // A server that responds before the request is complete resets the stream with NO_ERROR (RFC 9113, section
        // 8.1).
        match self.requests.poll_reset(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(Reason::NO_ERROR)) => Ok(()),
            _ => Err(io::Error::other(error)),
        }
    }

    /// Returns the next response, or `None` at the end of the stream. A gRPC status other than OK is an error.
    pub async fn next<R: Message + Default>(&mut self) -> io::Result<Option<R>> {
        Ok(self.next_bytes().await?.map(R::decode).transpose()?)
    }

    async fn next_bytes(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(head) = &mut self.head {
            let response = head.await.map_err(io::Error::other)?;
            self.head = None;
            check_status(response.headers())?;
            self.responses = Some(response.into_body());
        }
        while let Some(responses) = &mut self.responses {
            let length = self.buffer.get(1..PREFIX_BYTES).map(|mut prefix| prefix.get_u32() as usize);
            if let Some(length) = length.filter(|length| self.buffer.len() >= PREFIX_BYTES + length) {
                return Ok(Some(self.buffer.split_to(PREFIX_BYTES + length).freeze().slice(PREFIX_BYTES..)));
            }
            let Some(data) = responses.data().await.transpose().map_err(io::Error::other)? else {
                let trailers = responses.trailers().await.map_err(io::Error::other)?;
                self.responses = None;
                return trailers.iter().try_for_each(check_status).map(|()| None);
            };
            responses.flow_control().release_capacity(data.len()).map_err(io::Error::other)?;
            self.buffer.extend_from_slice(&data);
        }
        Ok(None)
    }
}

fn check_status(headers: &HeaderMap) -> io::Result<()> {
    match headers.get("grpc-status").filter(|code| *code != "0").and_then(|_| tonic::Status::from_header_map(headers)) {
        Some(status) => Err(io::Error::other(format!("{:?}: {}", status.code(), status.message()))),
        None => Ok(()),
    }
}
