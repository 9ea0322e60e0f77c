//! The loads that show what TLS, ACL and gRPC cost.
use super::Goal::Nothing;
use super::Metric::{Cpu, MsgPerS};
use super::{Row, row};

#[derive(Clone, Copy, PartialEq)]
pub(in crate::compare) enum Protocol {
    Plain,
    Tls,
    Grpc,
    Acl,
}

/// Each load's key, protocol and rows. Rows come in pairs: throughput and CPU time per message.
pub(in crate::compare) const PROTOCOLS: &[(&str, Protocol, &[[Row; 2]])] = &[
    ("plain", Protocol::Plain, &[rows("Remoting, 8 x 32")]),
    ("tls", Protocol::Tls, &[rows("Remoting with TLS")]),
    ("acl", Protocol::Acl, &[rows("Remoting with ACL 2.0, as a normal user")]),
    ("grpc", Protocol::Grpc, &[rows("gRPC send, 4 x 64"), rows("gRPC receive and acknowledge")]),
];

const fn rows(title: &'static str) -> [Row; 2] {
    [row(title, MsgPerS, Nothing), row(title, Cpu, Nothing)]
}
