//! SQL92 subscription filters: compiles text into an expression that tests a message's properties. The broker uses it
//! for pulls and subscription checks. The crate does not depend on messages, brokers or files.
//!
//! It accepts, rejects and evaluates expressions exactly as Apache's filter does. `tests/golden` holds the results of
//! Apache's filter for several hundred expressions, each with two dozen sets of properties.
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
//! Two limits that Apache lacks, [`TEXT_BYTES_MAX`] and [`DEPTH_MAX`], keep an expression from overflowing the broker's
//! stack.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod bloom;
mod cache;
mod evaluate;
mod number;
mod parse;
mod token;
mod value;

pub use cache::Cache;
pub(crate) use evaluate::EvaluateError;
pub(crate) use parse::ParseError;
pub use parse::TEXT_BYTES_MAX;
pub use token::normalize;

use parse::{Name, Node};

/// A compiled SQL92 expression.
#[derive(Debug)]
pub struct Expression {
    root: Node,
    /// The properties that it names. Nodes refer to them by index.
    names: Vec<Name>,
    /// The number of properties that it names more than once.
    slots: usize,
}

impl Expression {
    /// Compiles `text`. As in Apache's parser, tokens after a complete expression are ignored.
    ///
    /// # Errors
    /// Fails if the text has a syntax error, is neither a condition nor a bare property, compares incompatible types,
    /// or exceeds the length or depth limit.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parse::parse(text)
    }

    /// Whether the expression evaluates to TRUE for a message. `property` looks up the message's properties by name,
    /// and is called at most once for each.
    pub fn matches<'m>(&self, property: impl Fn(&str) -> Option<&'m str>) -> bool {
        matches!(self.evaluate(property), Ok(Some(true)))
    }

    /// Evaluates the expression; `None` is SQL's unknown.
    ///
    /// # Errors
    /// Fails if a property cannot be parsed as the numeric type that it is compared with, or if two operands have
    /// incompatible types. Apache treats such a message as not matching.
    pub fn evaluate<'m>(&self, property: impl Fn(&str) -> Option<&'m str>) -> Result<Option<bool>, EvaluateError> {
        evaluate::truth(&self.root, &evaluate::Properties::new(self, &|name| property(name)))
    }
}
