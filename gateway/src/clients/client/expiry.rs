//! Detects expired receipt handles. The broker decides, because a handle's times come from its clock, and only the
//! broker knows whether another gateway is renewing the message.
use crate::api::{Code, now_ms};
use crate::base::fault::{Fault, Outcome};
use crate::cluster::link::Frame;
use uringmq_proto::command::Value;
use uringmq_proto::receipt::Receipt;

/// The request field that makes a UringMQ broker refuse expired handles.
pub(crate) fn strict() -> (&'static str, Value<'static>) {
    ("strict", true.into())
}

/// One message in an acknowledgement request.
pub(crate) struct Acknowledged {
    /// The index of the message's pop within the batch.
    pop: usize,
    offset: i64,
    /// When the handle's invisible time ends, in ms since the epoch.
    visible_ms: i64,
}

impl Acknowledged {
    pub(crate) fn new(pop: usize, receipt: &Receipt<'_>) -> Self {
        let visible_ms = receipt.pop_ms.saturating_add(receipt.invisible_ms);
        Acknowledged { pop, offset: receipt.queue_offset, visible_ms }
    }

    /// Fails if the successful response to a `strict` request lists this message as expired. The Apache broker sends no
    /// such list, so the gateway's clock is used instead.
    pub(crate) fn check(&self, response: &Frame) -> Outcome<()> {
        let is_own = |(pop, offset): (&str, &str)| pop.parse() == Ok(self.pop) && offset.parse() == Ok(self.offset);
        let is_expired = match response.head.get("expired") {
            Some(list) => list.split(',').filter_map(|entry| entry.split_once(':')).any(is_own),
            None => self.visible_ms <= now_ms(),
        };
        if is_expired { Err(Fault::new(Code::InvalidReceiptHandle, Fault::EXPIRED)) } else { Ok(()) }
    }
}
