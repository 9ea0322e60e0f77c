//! Wakes the tasks that await a response on a connection.
use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use uringmq_net::client::Calls;
use uringmq_proto::command::{Command, OwnedCommand};

enum Waiter {
    Waiting(Option<Waker>),
    Answered(OwnedCommand),
}

pub(crate) struct Waiters {
    calls: RefCell<Calls<Waiter>>,
}

impl Default for Waiters {
    fn default() -> Self {
        Waiters { calls: RefCell::new(Calls::starting_at(0)) }
    }
}

impl Waiters {
    pub(crate) fn next_opaque(&self) -> i32 {
        self.calls.borrow_mut().next_opaque()
    }

    /// Registers a call. Dropping the result abandons the call.
    pub(crate) fn start(&self) -> Started<'_> {
        Started { calls: &self.calls, opaque: self.calls.borrow_mut().start(Waiter::Waiting(None)) }
    }

    /// Passes a response to its caller. Returns false if no call awaits it.
    pub(crate) fn answer(&self, command: &Command<'_>) -> bool {
        let mut calls = self.calls.borrow_mut();
        let Some(waiter @ Waiter::Waiting(_)) = calls.waiter(command.opaque) else { return false };
        if let Waiter::Waiting(Some(waker)) = std::mem::replace(waiter, Waiter::Answered(command.into())) {
            waker.wake();
        }
        true
    }

    /// Fails the pending calls, once the connection has closed.
    pub(crate) fn fail_all(&self) {
        self.calls.borrow_mut().retain(|waiter| match waiter {
            Waiter::Answered(_) => true,
            Waiter::Waiting(waker) => {
                if let Some(waker) = waker.take() {
                    waker.wake();
                }
                false
            }
        });
    }
}

pub(crate) struct Started<'a> {
    calls: &'a RefCell<Calls<Waiter>>,
    pub(crate) opaque: i32,
}

impl Started<'_> {
    /// Waits for the response. Returns `None` if the connection closes first.
    pub(crate) async fn answer(&self) -> Option<OwnedCommand> {
        poll_fn(|cx| match self.calls.borrow_mut().waiter(self.opaque) {
            None => Poll::Ready(None),
            Some(Waiter::Answered(command)) => Poll::Ready(Some(std::mem::take(command))),
            Some(Waiter::Waiting(waker)) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}

impl Drop for Started<'_> {
    fn drop(&mut self) {
        self.calls.borrow_mut().finish(self.opaque);
    }
}
