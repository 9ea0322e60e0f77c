//! gRPC's framing, by tonic, with the memory of requests and responses counted. Messages pass as bytes, so tonic's generic code is
//! compiled once and not for each method.
use crate::api::Code;
use crate::base::budget::{Budget, Charge};
use crate::base::fault::{Fault, Outcome};
use crate::base::peer::Peer;
use bytes::{Buf, BufMut, Bytes};
use futures_util::stream::BoxStream;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBody, EncodeBuf, Encoder};
use tonic::{Status, Streaming};

/// An idle stream keeps its buffers.
const BUFFER_BYTES: usize = 256;
const CHUNK_BYTES: usize = 32 * 1024;

pub type Messages = BoxStream<'static, Result<Vec<u8>, Status>>;
pub type Response = hyper::Response<Outgoing>;

struct AsBytes;

impl Decoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES)
    }
}

impl Encoder for AsBytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES)
    }
}

/// A request's body, which is counted as it arrives.
struct Counted {
    body: Incoming,
    charge: Arc<Charge>,
}

impl Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let counted = ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|frame| {
            let frame = frame.map_err(|error| Status::cancelled(error.to_string()))?;
            let grown = self.charge.grow(frame.data_ref().map_or(0, Bytes::len));
            grown.map(|()| frame).map_err(|fault| Status::resource_exhausted(fault.message))
        });
        Poll::Ready(counted)
    }
}

/// The messages of a request. The last one that was read counts against the budget.
pub struct Requests {
    messages: Streaming<Bytes>,
    charge: Arc<Charge>,
}

impl Requests {
    pub fn new(body: Incoming, bytes_max: usize, budget: &Arc<Budget>) -> Self {
        let charge = Arc::new(budget.charge(0));
        let messages = Streaming::new_request(AsBytes, Counted { body, charge: charge.clone() }, None, Some(bytes_max));
        Requests { messages, charge }
    }

    pub async fn next(&mut self) -> Outcome<Option<Bytes>> {
        self.charge.clear();
        self.messages.message().await.map_err(|status| {
            let code = match status.code() {
                tonic::Code::ResourceExhausted => Code::TooManyRequests,
                tonic::Code::OutOfRange => Code::PayloadTooLarge,
                _ => Code::BadRequest,
            };
            Fault::new(code, status.message())
        })
    }
}

/// A response's body.
pub struct Outgoing {
    body: Pin<Box<EncodeBody<AsBytes, Messages>>>,
    budget: Arc<Budget>,
    peer: Arc<Peer>,
}

/// A piece of a response. HTTP/2 keeps it until the socket has taken it.
pub struct Unsent {
    bytes: Bytes,
    peer: Arc<Peer>,
    period: usize,
    _charge: Charge,
}

impl Buf for Unsent {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.peer.note_sent(self.period);
    }
}

impl Body for Outgoing {
    type Data = Unsent;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Unsent>, Status>>> {
        let frame = ready!(self.body.as_mut().poll_frame(cx));
        let unsent = |bytes: Bytes| Unsent {
            _charge: self.budget.charge(bytes.len()),
            period: self.peer.note_unsent(),
            peer: self.peer.clone(),
            bytes,
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(unsent))))
    }
}

pub fn respond(messages: Messages, budget: &Arc<Budget>, peer: Arc<Peer>) -> Response {
    let body = Box::pin(EncodeBody::new_server(AsBytes, messages, None, Default::default(), None));
    let mut response = Response::new(Outgoing { body, budget: budget.clone(), peer });
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
