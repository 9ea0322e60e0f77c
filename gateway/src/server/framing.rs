//! Reads and writes the gRPC messages of one HTTP/2 stream, with memory accounting. tonic's decoder yields requests as
//! raw bytes, so that its generic code is compiled once instead of per method.
use crate::api::Code;
use crate::base::budget::{Budget, Charge};
use crate::base::fault::{Fault, Outcome};
use crate::base::peer::Peer;
use bytes::{Buf, Bytes};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Response};
use http_body::{Body, Frame};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::{Status, Streaming};

/// The compression of a call's requests. Responses are never compressed.
pub(crate) fn encoding_of(headers: &HeaderMap) -> Result<Option<CompressionEncoding>, &'static str> {
    match headers.get("grpc-encoding").map(HeaderValue::as_bytes) {
        None | Some(b"identity") => Ok(None),
        Some(b"gzip") => Ok(Some(CompressionEncoding::Gzip)),
        Some(b"deflate") => Ok(Some(CompressionEncoding::Deflate)),
        Some(_) => Err("grpc-encoding must be identity, gzip or deflate"),
    }
}

struct AsBytes {
    /// The growth step of the decode buffer. 0 saves an allocation, but is not allowed with compression, because tonic
    /// divides by this value.
    growth_bytes: usize,
}

impl Decoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    /// Starts with a minimal buffer, because the buffer grows as needed and an idle stream keeps it allocated.
    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(self.growth_bytes, 0)
    }
}

/// A request body whose bytes are charged to the memory budget as they arrive.
struct Counted {
    body: RecvStream,
    charge: Arc<Charge>,
}

impl Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(ready!(self.body.poll_data(cx)).map(|data| {
            let data = data.and_then(|data| self.body.flow_control().release_capacity(data.len()).map(|()| data));
            let data = data.map_err(|error| Status::cancelled(error.to_string()))?;
            self.charge.grow(data.len()).map_err(|fault| Status::unavailable(fault.message))?;
            Ok(Frame::data(data))
        }))
    }
}

/// The request messages of one call. Messages that have been read count against the memory budget until released.
pub(crate) struct Requests {
    messages: Box<Streaming<Bytes>>,
    charge: Arc<Charge>,
    /// The size of the largest decompressed message so far, or `None` without compression. The decoder keeps a buffer
    /// of that size.
    inflated_bytes: Option<usize>,
}

impl Requests {
    /// `bytes_max` limits a message both before and after decompression.
    pub(crate) fn new(
        body: RecvStream,
        encoding: Option<CompressionEncoding>,
        bytes_max: usize,
        budget: &Arc<Budget>,
    ) -> Self {
        let charge = Arc::new(budget.charge(0));
        let decoder = AsBytes { growth_bytes: encoding.map_or(0, |_| 1) };
        let messages =
            Streaming::new_request(decoder, Counted { body, charge: charge.clone() }, encoding, Some(bytes_max));
        Requests { messages: Box::new(messages), charge, inflated_bytes: encoding.map(|_| 0) }
    }

    /// Returns the next message, or `None` once the client has ended or cancelled the stream.
    pub(crate) async fn next(&mut self) -> Outcome<Option<Bytes>> {
        let message = self.messages.message().await.map_err(|status| {
            let code = match status.code() {
                tonic::Code::Unavailable => Code::TooManyRequests,
                tonic::Code::OutOfRange | tonic::Code::ResourceExhausted => Code::PayloadTooLarge,
                _ => Code::BadRequest,
            };
            Fault::new(code, status.message())
        })?;
        if let (Some(message), Some(largest)) = (&message, &mut self.inflated_bytes) {
            *largest = message.len().max(*largest);
            self.charge.grow(message.len())?;
        }
        Ok(message)
    }

    /// Releases the memory charge for the messages read so far, except for the decompression buffer.
    pub(crate) fn release(&self) {
        self.charge.clear();
        self.charge.add(self.inflated_bytes.unwrap_or(0));
    }

    /// Returns the memory charge for the messages read, so that it can outlive this reader.
    pub(crate) fn into_charge(self) -> Arc<Charge> {
        self.charge
    }
}

/// A chunk of a response. h2 holds it, and with it the memory charge, until it is written to the socket.
pub(crate) struct Unsent {
    bytes: std::io::Cursor<Vec<u8>>,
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
        self.peer.count_sent(self.period);
    }
}

/// The response to a call. Every method fails once the client has cancelled the call or lost its connection.
pub(crate) struct Responses<'a> {
    stream: SendStream<Unsent>,
    budget: &'a Arc<Budget>,
    peer: &'a Arc<Peer>,
}

impl<'a> Responses<'a> {
    /// Sends the headers.
    pub(crate) fn begin(
        mut respond: SendResponse<Unsent>,
        budget: &'a Arc<Budget>,
        peer: &'a Arc<Peer>,
    ) -> Result<Self, h2::Error> {
        let mut head = Response::new(());
        head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        Ok(Responses { stream: respond.send_response(head, false)?, budget, peer })
    }

    /// Queues complete length-prefixed messages, without waiting for flow control.
    pub(crate) fn send(&mut self, framed: Vec<u8>) -> Result<(), h2::Error> {
        let _charge = self.budget.charge(framed.len());
        let period = self.peer.count_unsent();
        self.stream
            .send_data(Unsent { bytes: std::io::Cursor::new(framed), peer: self.peer.clone(), period, _charge }, false)
    }

    /// Waits until the HTTP/2 flow-control window has space beyond the data already queued.
    pub(crate) async fn await_window(&mut self) -> Result<(), h2::Error> {
        if let Poll::Ready(reset) = self.stream.poll_reset(&mut Context::from_waker(Waker::noop())) {
            return Err(reset?.into());
        }
        self.stream.reserve_capacity(1);
        while self.stream.capacity() == 0 {
            poll_fn(|cx| self.stream.poll_capacity(cx)).await.ok_or(h2::Reason::CANCEL)??;
        }
        self.stream.reserve_capacity(0);
        Ok(())
    }

    pub(crate) fn end(mut self, failure: Option<Status>) -> Result<(), h2::Error> {
        let mut trailers = HeaderMap::new();
        match failure {
            Some(status) => status.add_header(&mut trailers).map_err(|_| h2::Reason::INTERNAL_ERROR)?,
            None => _ = trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0")),
        }
        self.stream.send_trailers(trailers)
    }
}
