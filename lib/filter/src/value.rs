//! The values that expressions operate on, and the order of numbers.
use std::cmp::Ordering;

/// A constant or a property's value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'v> {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(&'v str),
}

/// Compares two numbers in the wider of their types. Returns `None` if either value is not a number.
pub(crate) fn compare_numbers(left: Value<'_>, right: Value<'_>) -> Option<Ordering> {
    let whole = |value| match value {
        Value::Int(n) => Some(i64::from(n)),
        Value::Long(n) => Some(n),
        _ => None,
    };
    let double = |value| match value {
        Value::Double(n) => Some(n),
        other => whole(other).map(|n| n as f64),
    };
    match (whole(left), whole(right)) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => Some(compare_doubles(double(left)?, double(right)?)),
    }
}

/// Compares like Java's `Double.compare`: -0.0 is below 0.0, and NaN equals itself and is above every other value.
fn compare_doubles(left: f64, right: f64) -> Ordering {
    match (left.is_nan(), right.is_nan()) {
        (false, false) => left.total_cmp(&right),
        (left, right) => left.cmp(&right),
    }
}
