//! Evaluates an expression for one message. A value that cannot be compared aborts the evaluation, but only if it is
//! reached: AND and OR short-circuit.
use crate::parse::{NameId, Node, Order, Search};
use crate::value::{Value, compare_numbers};
use crate::{Expression, number};
use std::cell::OnceCell;
use std::cmp::Ordering;

/// Why an expression could not be evaluated for a message.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum EvaluateError {
    #[error("a property compared with a number cannot be parsed as that numeric type")]
    NoNumber,
    #[error("cannot compare a condition with a string")]
    NoCommonType,
}

/// The properties of one message. Each is looked up when a term first needs it, and at most once.
pub(crate) struct Properties<'v> {
    expression: &'v Expression,
    look_up: &'v dyn Fn(&str) -> Option<&'v str>,
    /// The values of the properties that the expression names more than once. Without any, this allocates nothing.
    slots: Vec<OnceCell<Option<&'v str>>>,
}

impl<'v> Properties<'v> {
    pub(crate) fn new(expression: &'v Expression, look_up: &'v dyn Fn(&str) -> Option<&'v str>) -> Self {
        Properties { expression, look_up, slots: vec![OnceCell::new(); expression.slots] }
    }

    fn get(&self, id: NameId) -> Option<&'v str> {
        let name = &self.expression.names[id.0];
        let look_up = || (self.look_up)(&name.text);
        match name.slot {
            Some(slot) => *self.slots[slot].get_or_init(look_up),
            None => look_up(),
        }
    }
}

/// Evaluates `node` as a condition; `None` is SQL's unknown. A string, and therefore a bare property, is never TRUE.
pub(crate) fn truth<'v>(node: &'v Node, properties: &Properties<'v>) -> Result<Option<bool>, EvaluateError> {
    Ok(match value(node, properties)? {
        Value::Null => None,
        Value::Bool(b) => Some(b),
        Value::Int(_) | Value::Long(_) | Value::Double(_) | Value::Text(_) => Some(false),
    })
}

fn of_truth<'v>(truth: Option<bool>) -> Value<'v> {
    truth.map_or(Value::Null, Value::Bool)
}

fn value<'v>(node: &'v Node, properties: &Properties<'v>) -> Result<Value<'v>, EvaluateError> {
    let truth = match node {
        Node::Constant(constant) => return Ok(constant.value()),
        Node::Property(name) => return Ok(properties.get(*name).map_or(Value::Null, Value::Text)),
        Node::Negate(part) => return Ok(negated(value(part, properties)?)),
        Node::Not(part) => truth(part, properties)?.map(|b| !b),
        Node::And(parts) => all(parts, false, properties)?,
        Node::Or(parts) => all(parts, true, properties)?,
        Node::Equal { left, right, negated } => {
            equal(value(left, properties)?, value(right, properties)?)?.map(|same| same != *negated)
        }
        Node::Compare { left, order, right } => ordered(value(left, properties)?, *order, value(right, properties)?)?,
        Node::Between { subject, low, high, negated } => between(subject, (low, high), *negated, properties)?,
        Node::IsNull { subject, negated } => Some(matches!(value(subject, properties)?, Value::Null) != *negated),
        Node::In { property: name, values, negated } => {
            properties.get(*name).map(|text| values.iter().any(|value| **value == *text) != *negated)
        }
        Node::InNumbers { property: name, values, negated } => match properties.get(*name) {
            Some(text) => Some(is_among(text, values)? != *negated),
            None => None,
        },
        Node::Search { subject, how, text, negated } => Some(match value(subject, properties)? {
            // If the subject is not a string or the pattern is empty, both the plain and the NOT form are FALSE.
            Value::Text(subject) if !text.is_empty() => matches_search(subject, *how, text) != *negated,
            _ => false,
        }),
    };
    Ok(of_truth(truth))
}

fn negated(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Int(n) => Value::Int(n.wrapping_neg()),
        Value::Long(n) => Value::Long(n.wrapping_neg()),
        Value::Double(n) => Value::Double(-n),
        Value::Null | Value::Bool(_) | Value::Text(_) => Value::Null,
    }
}

/// Evaluates OR if `decisive` is true, and AND if it is false. Returns `decisive` as soon as an operand has that value.
/// Otherwise the result is unknown if any operand is unknown, and `!decisive` if none is.
fn all<'v>(parts: &'v [Node], decisive: bool, properties: &Properties<'v>) -> Result<Option<bool>, EvaluateError> {
    let mut outcome = Some(!decisive);
    for part in parts {
        match truth(part, properties)? {
            Some(b) if b == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => outcome = None,
        }
    }
    Ok(outcome)
}

/// Parses `text` once, as the type that all `numbers` have.
fn is_among(text: &str, numbers: &[Value<'_>]) -> Result<bool, EvaluateError> {
    let own = as_number(Value::Text(text), numbers[0])?;
    Ok(numbers.iter().any(|number| compare_numbers(own, *number) == Some(Ordering::Equal)))
}

fn matches_search(subject: &str, how: Search, text: &str) -> bool {
    match how {
        Search::Contains => subject.contains(text),
        Search::StartsWith => subject.starts_with(text),
        Search::EndsWith => subject.ends_with(text),
    }
}

fn between<'v>(
    subject: &'v Node,
    (low, high): (&'v Node, &'v Node),
    negated: bool,
    properties: &Properties<'v>,
) -> Result<Option<bool>, EvaluateError> {
    let (at_low, at_high) =
        if negated { (Order::Less, Order::Greater) } else { (Order::GreaterEqual, Order::LessEqual) };
    let subject = value(subject, properties)?;
    let first = ordered(subject, at_low, value(low, properties)?)?;
    if first == Some(negated) {
        return Ok(first);
    }
    let second = ordered(subject, at_high, value(high, properties)?)?;
    Ok(match (first, second) {
        (_, Some(b)) if b == negated => Some(b),
        (Some(_), Some(b)) => Some(b),
        _ => None,
    })
}

/// Evaluates `=`. NULL is handled asymmetrically: NULL on the left gives unknown, NULL on the right gives FALSE, and
/// NULL on both sides gives TRUE.
fn equal(left: Value<'_>, right: Value<'_>) -> Result<Option<bool>, EvaluateError> {
    Ok(match (left, right) {
        (Value::Null, Value::Null) => Some(true),
        (Value::Null, _) => None,
        (_, Value::Null) => Some(false),
        (Value::Text(left), Value::Text(right)) => Some(left == right),
        (Value::Bool(left), Value::Bool(right)) => Some(left == right),
        (Value::Text(left), Value::Bool(right)) => Some(left.eq_ignore_ascii_case("true") == right),
        (Value::Bool(_), Value::Text(_)) => return Err(EvaluateError::NoCommonType),
        (Value::Bool(_), _) | (_, Value::Bool(_)) => Some(false),
        (left, right) => Some(numbers(left, right)?.is_eq()),
    })
}

fn ordered(left: Value<'_>, order: Order, right: Value<'_>) -> Result<Option<bool>, EvaluateError> {
    Ok(match (left, right) {
        (Value::Null, _) | (_, Value::Null) => None,
        (left, right) => Some(order.holds(numbers(left, right)?)),
    })
}

/// Compares two values numerically. A string is parsed as the other operand's numeric type, and two strings are parsed
/// as doubles.
fn numbers(left: Value<'_>, right: Value<'_>) -> Result<Ordering, EvaluateError> {
    let (left, right) = (as_number(left, right)?, as_number(right, left)?);
    compare_numbers(left, right).ok_or(EvaluateError::NoCommonType)
}

fn as_number<'v>(value: Value<'v>, other: Value<'_>) -> Result<Value<'v>, EvaluateError> {
    let Value::Text(text) = value else { return Ok(value) };
    match other {
        Value::Int(_) => number::int(text).map(Value::Int),
        Value::Long(_) => number::long(text).map(Value::Long),
        Value::Double(_) | Value::Text(_) => number::double(text).map(Value::Double),
        Value::Null | Value::Bool(_) => None,
    }
    .ok_or(EvaluateError::NoNumber)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn a_property_is_looked_up_once_and_only_if_it_is_reached() {
        let terms = |term: fn(usize) -> String| Vec::from_iter((0..400).map(term)).join(" OR ");
        for (text, names) in [
            (terms(|n| format!("a = 'v{n}'")), vec!["a"]),
            (terms(|n| format!("a = {n}")), vec!["a"]),
            (terms(|n| format!("{} < {n}", ["a", "absent"][n % 2])), vec!["a", "absent"]),
            ("a > 1 OR absent = 1 OR absent = 2".to_owned(), vec!["a"]),
        ] {
            let asked = RefCell::new(Vec::new());
            Expression::parse(&text).unwrap().matches(|name| {
                asked.borrow_mut().push(name.to_owned());
                (name == "a").then_some("1000")
            });
            assert_eq!(asked.into_inner(), names, "{text}");
        }
    }

    #[test]
    fn neighbouring_numbers_of_one_type_are_one_operand() {
        let text = Vec::from_iter((0..400).map(|n| format!("a = {n}"))).join(" OR ") + " OR a = 0.5 OR a = 1.5";
        assert!(matches!(Expression::parse(&text).unwrap().root, Node::Or(parts) if parts.len() == 2));
    }

    #[test]
    fn a_list_of_numbers_has_the_result_of_its_terms() {
        for (operator, by) in [("=", " OR "), ("<>", " OR "), ("=", " AND "), ("<>", " AND ")] {
            for numbers in [["1", "2", "3"], ["1", "2.5", "3.0"], ["2.5", "1", "2"], ["1", "5000000000", "2"]] {
                let joined = numbers.map(|n| format!("a {operator} {n}")).join(by);
                // Two NOTs change no result, but keep a term out of a list.
                let apart = numbers.map(|n| format!("NOT (NOT (a {operator} {n}))")).join(by);
                for value in [None, Some("1"), Some("3"), Some("4"), Some("2.5"), Some("5000000000"), Some("x")] {
                    let result = |text: &str| Expression::parse(text).unwrap().evaluate(|_| value);
                    assert_eq!(result(&joined), result(&apart), "{joined} for {value:?}");
                }
            }
        }
    }
}
