//! The groups of records that wait for the writer loop, oldest first.
use crate::append_messages::AppendGroup;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Inbox(RefCell<VecDeque<Box<AppendGroup>>>);

impl Inbox {
    pub(super) fn push(&self, group: Box<AppendGroup>) {
        self.0.borrow_mut().push_back(group);
    }

    pub(super) fn push_first(&self, group: Box<AppendGroup>) {
        self.0.borrow_mut().push_front(group);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// The size of the first group's records.
    pub(super) fn first_bytes(&self) -> Option<usize> {
        self.0.borrow().front().map(|group| group.bytes.len())
    }

    /// How long ago the first group was sent; zero if none waits.
    pub(super) fn longest_wait(&self) -> Duration {
        self.0.borrow().front().map_or(Duration::ZERO, |group| group.times.pushed.elapsed())
    }

    pub(super) fn pop(&self) -> Option<Box<AppendGroup>> {
        self.0.borrow_mut().pop_front()
    }

    /// Takes the first group if the size of its records `fits`.
    pub(super) fn pop_if(&self, fits: impl FnOnce(usize) -> bool) -> Option<Box<AppendGroup>> {
        if fits(self.first_bytes()?) { self.pop() } else { None }
    }

    pub(super) fn take_all(&self) -> VecDeque<Box<AppendGroup>> {
        self.0.take()
    }
}
