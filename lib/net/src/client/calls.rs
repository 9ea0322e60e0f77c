//! Numbers and signs the requests of one connection, and matches responses to them by `opaque`.
use hashbrown::HashMap;
use uringmq_proto::command::Value;
use uringmq_security::signature::{self, Credentials};

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub code: i32,
    pub ext: &'a [(&'a str, Value<'a>)],
    pub body: &'a [u8],
    /// Without credentials the request is not signed.
    pub signer: Option<&'a Credentials>,
}

impl Request<'_> {
    /// Appends the frame of a request whose `opaque` comes from [`Calls::start`].
    pub fn write(&self, out: &mut Vec<u8>, opaque: i32) {
        signature::write_request(self.signer, out, (self.code, opaque, false), self.ext, self.body);
    }

    /// Appends the frame of a request that gets no response.
    pub fn write_oneway(&self, out: &mut Vec<u8>, opaque: i32) {
        signature::write_request(self.signer, out, (self.code, opaque, true), self.ext, self.body);
    }
}

/// The requests that await a response. `W` is what the client needs to deliver a response, such as a waker or a
/// channel.
#[derive(Debug)]
pub struct Calls<W> {
    next_opaque: i32,
    waiters: HashMap<i32, W>,
}

impl<W> Default for Calls<W> {
    fn default() -> Self {
        Calls::starting_at(1)
    }
}

impl<W> Calls<W> {
    pub fn starting_at(opaque: i32) -> Self {
        Calls { next_opaque: opaque, waiters: HashMap::new() }
    }

    /// Returns an opaque that no pending call has. The numbers wrap around to 0.
    pub fn next_opaque(&mut self) -> i32 {
        loop {
            let opaque = self.next_opaque;
            self.next_opaque = opaque.checked_add(1).unwrap_or(0);
            if !self.waiters.contains_key(&opaque) {
                return opaque;
            }
        }
    }

    /// Registers a call and returns its opaque.
    pub fn start(&mut self, waiter: W) -> i32 {
        let opaque = self.next_opaque();
        self.waiters.insert(opaque, waiter);
        opaque
    }

    /// Ends a call. Returns `None` if no pending call has this opaque.
    pub fn finish(&mut self, opaque: i32) -> Option<W> {
        self.waiters.remove(&opaque)
    }

    pub fn waiter(&mut self, opaque: i32) -> Option<&mut W> {
        self.waiters.get_mut(&opaque)
    }

    pub fn waiters(&self) -> impl Iterator<Item = &W> {
        self.waiters.values()
    }

    /// Abandons the calls for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&mut W) -> bool) {
        self.waiters.retain(|_, waiter| keep(waiter));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_is_matched_once_and_in_any_order() {
        let mut calls = Calls::default();
        let [a, b, abandoned] = ['a', 'b', 'c'].map(|waiter| calls.start(waiter));
        calls.retain(|waiter| *waiter != 'c');
        let matched = [99, b, b, abandoned, a].map(|opaque| calls.finish(opaque));
        assert_eq!(matched, [None, Some('b'), None, None, Some('a')]);
    }

    #[test]
    fn opaques_wrap_around_and_skip_pending_calls() {
        let mut calls = Calls::default();
        assert_eq!(calls.start(()), 1);
        calls.next_opaque = i32::MAX;
        assert_eq!([(); 3].map(|()| calls.next_opaque()), [i32::MAX, 0, 2]);
    }
}
