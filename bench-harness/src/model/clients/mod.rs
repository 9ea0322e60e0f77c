//! Blocking clients that send the same requests as Apache's Java clients and mqadmin. They only report their
//! observations, which the reference model checks.
mod admin;
mod consumer;
mod grpc;
mod link;
mod pop;
mod producer;
mod pull;
mod session;
mod transactions;

pub(super) use admin::{Admin, Queue};
pub(super) use consumer::{Consumer, Handle, Receive};
pub(crate) use link::{Fields, Link, field, records, refusal};
pub(crate) use pop::receipt_of;
pub(super) use producer::{Outgoing, Producer};

use super::ops::{Group, Mode};
use super::reference::Id;
use super::subject::Addresses;
use crate::support::error::BenchError;

pub(super) fn consumer(addresses: Addresses, group: Group, mode: Mode) -> Result<Box<dyn Consumer>, BenchError> {
    Ok(match mode {
        Mode::Pull => Box::new(pull::PullConsumer::new(addresses, group)?),
        Mode::Pop | Mode::OrderedPop => Box::new(pop::PopConsumer::new(addresses, group, mode)?),
        Mode::Grpc | Mode::GrpcPush | Mode::GrpcFifo | Mode::Lite => {
            Box::new(grpc::GrpcConsumer::new(addresses, group, mode)?)
        }
    })
}

/// Returns the name of the lite topic that the model treats as queue `queue` of its parent topic.
fn lite_topic(queue: u32) -> String {
    format!("room{queue}")
}

fn invalid(what: &'static str, why: impl ToString) -> BenchError {
    BenchError::Answer { what, why: why.to_string() }
}

pub(crate) fn id_in(body: &[u8]) -> Result<Id, BenchError> {
    String::from_utf8_lossy(body).parse().map_err(|_| invalid("reading a message", "its body was never sent"))
}

pub(crate) fn unique_key(id: Id) -> String {
    format!("01{id:032X}")
}
