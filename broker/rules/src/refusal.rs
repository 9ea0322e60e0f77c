//! Why a rule refuses a request.
use std::borrow::Cow;

/// A response code, and the remark that tells the client why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{remark}")]
pub struct Refusal {
    pub code: i32,
    pub remark: Cow<'static, str>,
}

impl Refusal {
    pub fn new(code: i32, remark: impl Into<Cow<'static, str>>) -> Self {
        Refusal { code, remark: remark.into() }
    }
}
