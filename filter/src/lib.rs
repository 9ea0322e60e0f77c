//! SQL92 subscription filters: compiles text into an expression that tests a message's properties. The broker uses it for pulls and
//! subscription checks. The crate does not depend on messages, brokers or files.
//!
//! It accepts, rejects and evaluates expressions exactly as Apache's filter does. `tests/golden` holds the results of Apache's filter for
//! several hundred expressions, each with two dozen sets of properties.
//!
//! | file | contents |
//! | --- | --- |
//! | `token.rs` | tokenizer |
//! | `parse.rs` | grammar and compile-time checks |
//! | `evaluate.rs` | three-valued evaluation |
//! | `value.rs` | values and the order of numbers |
//! | `number.rs` | Java-compatible parsing of numbers in property values |
//! | `cache.rs` | cache of compiled expressions, keyed by text |
//! | `bloom.rs` | bit positions of a subscription in a message's bitmap |
//!
//! Two limits that Apache lacks, [`TEXT_BYTES_MAX`] and [`DEPTH_MAX`], keep an expression from overflowing the broker's stack (known fault
//! L01).
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod bloom;
mod cache;
mod evaluate;
mod number;
mod parse;
mod token;
mod value;

pub use cache::Cache;
pub use evaluate::EvaluateError;
pub use parse::{DEPTH_MAX, ParseError, TEXT_BYTES_MAX};

use parse::Node;

/// A compiled SQL92 expression.
#[derive(Debug)]
pub struct Expression {
    root: Node,
}

impl Expression {
    /// Compiles `text`. As with Apache, what follows a complete expression is not looked at.
    ///
    /// # Errors
    /// The text is no expression, gives neither a truth value nor a bare property, compares what cannot be compared, or is beyond a limit.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parse::parse(text).map(|root| Expression { root })
    }

    /// Whether a message matches: only when the expression gives TRUE. `property` is the value of one of its properties.
    pub fn matches<'m>(&self, property: impl Fn(&str) -> Option<&'m str>) -> bool {
        matches!(self.evaluate(property), Ok(Some(true)))
    }

    /// The expression's value; `None` is SQL's unknown.
    ///
    /// # Errors
    /// A property is not the number it is compared with, or the two sides have nothing in common. Apache then takes the message for one
    /// that does not match.
    pub fn evaluate<'m>(&self, property: impl Fn(&str) -> Option<&'m str>) -> Result<Option<bool>, EvaluateError> {
        evaluate::truth(&self.root, &|name| property(name))
    }
}
