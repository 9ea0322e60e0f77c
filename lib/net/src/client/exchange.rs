//! The state of a connection that carries one request, or one list of requests, at a time.
use super::calls::{Calls, Request};
use super::framing::{Decoded, Framing, InvalidFrame};
use std::io;
use thiserror::Error;
use uringmq_proto::command::OwnedCommand;

/// Why a call got no response. Its connection must not be used again.
#[derive(Debug, Error)]
pub enum CallError {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("response is not a valid frame: {0}")]
    Frame(#[from] InvalidFrame),
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Socket(error) => error,
            CallError::Frame(error) => io::Error::other(error),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Exchange {
    framing: Framing,
    calls: Calls<()>,
    /// Bytes that are received and not yet decoded.
    input: Vec<u8>,
}

impl Exchange {
    /// The size of one socket read in the blocking and tokio clients.
    pub(crate) const READ_BYTES: usize = 16 << 10;

    pub(crate) fn new(framing: Framing) -> Self {
        Exchange { framing, ..Exchange::default() }
    }

    /// Returns the frame to send. An earlier call that is still pending is abandoned.
    pub(crate) fn start(&mut self, request: Request<'_>) -> Vec<u8> {
        self.calls.retain(|()| false);
        self.add(request).0
    }

    /// Returns the frame to send and its opaque. Earlier calls stay pending.
    pub(crate) fn add(&mut self, request: Request<'_>) -> (Vec<u8>, i32) {
        let opaque = self.calls.start(());
        let mut frame = Vec::new();
        request.write(&mut frame, opaque);
        (frame, opaque)
    }

    /// As [`Exchange::start`], for several requests. Also returns their opaques.
    pub(crate) fn start_all(&mut self, requests: &[Request<'_>]) -> (Vec<u8>, Vec<i32>) {
        self.calls.retain(|()| false);
        let opaques = Vec::from_iter(requests.iter().map(|_| self.calls.start(())));
        let mut frames = Vec::new();
        requests.iter().zip(&opaques).for_each(|(request, opaque)| request.write(&mut frames, *opaque));
        (frames, opaques)
    }

    /// Takes the bytes of one read, which are empty at the end of the stream, and returns the response once it is
    /// complete. The server's own requests, and responses with another opaque, are skipped.
    pub(crate) fn receive(&mut self, read: &[u8]) -> Result<Option<OwnedCommand>, CallError> {
        if read.is_empty() {
            return Err(CallError::Socket(io::ErrorKind::UnexpectedEof.into()));
        }
        self.input.extend_from_slice(read);
        self.next_response()
    }

    /// Returns an awaited response that has been received completely.
    pub(crate) fn next_response(&mut self) -> Result<Option<OwnedCommand>, CallError> {
        loop {
            let decoded = self.framing.decode(&self.input, |command, _| {
                let is_awaited = command.is_response() && self.calls.finish(command.opaque).is_some();
                is_awaited.then(|| OwnedCommand::from(command))
            })?;
            let Decoded::Complete { value: response, bytes } = decoded else { return Ok(None) };
            // Copy the rest to a new buffer, so that an idle connection does not keep the memory of its largest frame.
            self.input = self.input[bytes..].to_vec();
            if response.is_some() {
                return Ok(response);
            }
        }
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::command::{Response, write_response};
    use uringmq_proto::frame::{FRAME_BYTES_MAX, FrameError};
    use uringmq_security::signature::Credentials;

    const REQUEST: Request<'static> = Request { code: 17, ext: &[], body: b"request", signer: None };

    fn response(opaque: i32, body: &str) -> Vec<u8> {
        let mut frame = Vec::new();
        write_response(&mut frame, opaque, &Response::ok().body(body.as_bytes().to_vec()));
        frame
    }

    #[test]
    fn wrong_opaques_and_server_requests_are_skipped_wherever_a_read_ends() {
        let mut input = response(2, "wrong");
        REQUEST.write(&mut input, 1);
        input.extend(response(1, "right"));
        for end in 1..input.len() {
            let mut exchange = Exchange::default();
            exchange.start(REQUEST);
            assert!(exchange.receive(&input[..end]).unwrap().is_none(), "{end}");
            assert_eq!(exchange.receive(&input[end..]).unwrap().unwrap().body, b"right");
            assert!(!exchange.has_input());
        }
    }

    #[test]
    fn the_response_to_an_abandoned_call_is_skipped() {
        let mut exchange = Exchange::default();
        exchange.start(REQUEST);
        exchange.start(REQUEST);
        assert!(exchange.receive(&response(1, "late")).unwrap().is_none());
        assert_eq!(exchange.receive(&response(2, "right")).unwrap().unwrap().body, b"right");
    }

    #[test]
    fn a_request_is_signed_only_with_credentials() {
        let user = Credentials::new("user", "secret");
        for signer in [None, Some(&user)] {
            let frame = Exchange::default().start(Request { signer, ..REQUEST });
            let decoded = Framing::default().decode(&frame, |command, _| user.signed(command));
            assert!(matches!(decoded, Ok(Decoded::Complete { value, .. }) if value == signer.is_some()));
        }
    }

    #[test]
    fn the_end_of_the_stream_and_a_bad_header_fail_the_call() {
        let error = |input: &[u8]| Exchange::default().receive(input).unwrap_err();
        assert_eq!(io::Error::from(error(b"")).kind(), io::ErrorKind::UnexpectedEof);
        assert!(matches!(error(b"\0\0\0\x05\0\0\0\x01?"), CallError::Frame(InvalidFrame::Header(_))));
    }

    #[test]
    fn framing_sets_the_size_limit_and_the_detection_of_other_protocols() {
        let refusal = |framing, input: &[u8]| match Exchange::new(framing).receive(input) {
            Err(CallError::Frame(InvalidFrame::Prefix(error))) => Some(error),
            _ => None,
        };
        let (usual, large) = (Framing::default(), Framing { bytes_max: 2 * FRAME_BYTES_MAX, detects_protocols: true });
        let length = (FRAME_BYTES_MAX as u32).to_be_bytes();
        assert!(matches!(refusal(usual, &length), Some(FrameError::TooLong { .. })));
        assert_eq!(refusal(large, &length), None);
        assert!(matches!(refusal(usual, b"GET "), Some(FrameError::TooLong { .. })));
        assert!(matches!(refusal(large, b"GET "), Some(FrameError::OtherProtocol(_))));
    }
}
