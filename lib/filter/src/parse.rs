//! The grammar and the compile-time checks. The parser looks ahead exactly one token. As a result, a stray character
//! directly after a complete expression is rejected, but input beyond the lookahead token is never examined.
//!
//! | precedence | form |
//! | --- | --- |
//! | lowest | `a OR b` |
//! | | `a AND b` |
//! | | `=` `<>` `IS [NOT] NULL` |
//! | | `>` `>=` `<` `<=` `[NOT] BETWEEN` `[NOT] IN` `[NOT] CONTAINS` `[NOT] STARTSWITH` `[NOT] ENDSWITH` |
//! | highest | `+` `-` `NOT` |
use crate::Expression;
use crate::token::Token;
use crate::value::{Value, compare_numbers};
use hashbrown::HashMap;
use logos::{Lexer, Logos};
use std::cmp::Ordering;
use std::mem::discriminant;

/// The maximum length of an expression, in bytes.
pub const TEXT_BYTES_MAX: usize = 8192;
/// The maximum nesting depth. Each parenthesis, sign, NOT and chained comparison (`a = b = c`) adds a level. A chain of
/// AND or OR is flat, however long it is.
pub(crate) const DEPTH_MAX: usize = 100;

/// Why an expression failed to compile.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ParseError {
    #[error("the expression has {bytes} bytes, limit {TEXT_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error("the expression is nested deeper than {DEPTH_MAX} levels at byte {at}")]
    TooDeep { at: usize },
    #[error("invalid SQL92 token at byte {at}: '{text}'")]
    NoToken { at: usize, text: String },
    #[error("{wanted} is expected at byte {at}, not '{found}'")]
    Unexpected { at: usize, wanted: &'static str, found: String },
    #[error("the expression ends where {wanted} is expected")]
    Ended { wanted: &'static str },
    #[error("{what}, near byte {at}")]
    Type { at: usize, what: &'static str },
}

#[derive(Debug)]
pub(crate) enum Constant {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(Box<str>),
}

impl Constant {
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Constant::Null => Value::Null,
            Constant::Bool(b) => Value::Bool(*b),
            Constant::Int(n) => Value::Int(*n),
            Constant::Long(n) => Value::Long(*n),
            Constant::Double(n) => Value::Double(*n),
            Constant::Text(text) => Value::Text(text),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Greater,
    GreaterEqual,
    Less,
    LessEqual,
}

impl Order {
    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            Order::Greater => ordering.is_gt(),
            Order::GreaterEqual => ordering.is_ge(),
            Order::Less => ordering.is_lt(),
            Order::LessEqual => ordering.is_le(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Search {
    Contains,
    StartsWith,
    EndsWith,
}

/// A property that an expression names.
#[derive(Debug)]
pub(crate) struct Name {
    pub text: Box<str>,
    /// Where an evaluation keeps the property's value. A property that is named only once has no slot.
    pub slot: Option<usize>,
}

/// An index into an expression's [`Name`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameId(pub usize);

/// A node of the syntax tree.
#[derive(Debug)]
pub(crate) enum Node {
    Constant(Constant),
    Property(NameId),
    Negate(Box<Node>),
    Not(Box<Node>),
    /// A conjunction of one or more operands.
    And(Vec<Node>),
    Or(Vec<Node>),
    Equal {
        left: Box<Node>,
        right: Box<Node>,
        negated: bool,
    },
    Compare {
        left: Box<Node>,
        order: Order,
        right: Box<Node>,
    },
    Between {
        subject: Box<Node>,
        low: Box<Node>,
        high: Box<Node>,
        negated: bool,
    },
    IsNull {
        subject: Box<Node>,
        negated: bool,
    },
    In {
        property: NameId,
        values: Vec<Box<str>>,
        negated: bool,
    },
    /// Like `In`, for one or more numbers of the same type. It has no syntax: [`join_lists`] builds it.
    InNumbers {
        property: NameId,
        values: Vec<Value<'static>>,
        negated: bool,
    },
    Search {
        subject: Box<Node>,
        how: Search,
        text: Box<str>,
        negated: bool,
    },
}

impl Node {
    /// Whether the node can only evaluate to TRUE, FALSE or unknown.
    fn is_truth(&self) -> bool {
        match self {
            Node::Constant(constant) => matches!(constant, Constant::Null | Constant::Bool(_)),
            Node::Property(_) | Node::Negate(_) => false,
            _ => true,
        }
    }

    /// Rewrites `a = 'x'` as `a IN ('x')`, and `a <> 'x'` as `a NOT IN ('x')`, and likewise for a number. Any other node
    /// stays as it is.
    fn into_list(self) -> Node {
        let Node::Equal { left, right, negated } = &self else { return self };
        let (Node::Property(property), Node::Constant(constant)) = (&**left, &**right) else { return self };
        let (property, negated) = (*property, *negated);
        let number = match constant {
            Constant::Text(text) => return Node::In { property, values: vec![text.clone()], negated },
            Constant::Int(n) => Value::Int(*n),
            Constant::Long(n) => Value::Long(*n),
            Constant::Double(n) => Value::Double(*n),
            Constant::Null | Constant::Bool(_) => return self,
        };
        Node::InNumbers { property, values: vec![number], negated }
    }
}

/// Joins neighbouring operands that compare one property with constants of one type into one list: `IN` among the
/// operands of OR, and, if `joins_negated`, `NOT IN` among those of AND. The result is the same: a comparison with a
/// string cannot fail, and if one with a number fails, so does the first of its list.
fn join_lists(parts: Vec<Node>, joins_negated: bool) -> Vec<Node> {
    let mut joined = Vec::new();
    for part in parts {
        match (joined.last_mut(), part.into_list()) {
            (Some(Node::In { property, values, negated }), Node::In { property: next, values: more, negated: not })
                if *property == next && *negated == joins_negated && not == joins_negated =>
            {
                values.extend(more);
            }
            (
                Some(Node::InNumbers { property, values, negated }),
                Node::InNumbers { property: next, values: more, negated: not },
            ) if *property == next
                && *negated == joins_negated
                && not == joins_negated
                && discriminant(&values[0]) == discriminant(&more[0]) =>
            {
                values.extend(more);
            }
            (_, part) => joined.push(part),
        }
    }
    joined
}

pub(crate) fn parse(text: &str) -> Result<Expression, ParseError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ParseError::TooLong { bytes: text.len() });
    }
    let mut parser =
        Parser { lexer: Token::lexer(text), ahead: None, depth: 0, names: Vec::new(), ids: HashMap::new(), slots: 0 };
    let root = parser.or()?;
    let root = parser.condition(root)?;
    Ok(Expression { root, names: parser.names, slots: parser.slots })
}

struct Parser<'t> {
    lexer: Lexer<'t, Token<'t>>,
    /// The lookahead token, once it has been peeked. The inner `None` is the end of the input.
    ahead: Option<Option<Token<'t>>>,
    depth: usize,
    names: Vec<Name>,
    ids: HashMap<&'t str, NameId>,
    slots: usize,
}

type Parsed = Result<Node, ParseError>;
/// The result of trying to extend a node with a following operator. The inner `Ok` is the extended node. The inner
/// `Err` returns the node unchanged if no such operator follows.
type ExtendResult = Result<Result<Node, Node>, ParseError>;

impl<'t> Parser<'t> {
    fn peek(&mut self) -> Result<Option<Token<'t>>, ParseError> {
        if self.ahead.is_none() {
            let token = self.lexer.next().transpose().map_err(|()| {
                let text: String = self.lexer.source()[self.lexer.span().start..].chars().take(20).collect();
                ParseError::NoToken { at: self.lexer.span().start, text }
            })?;
            self.ahead = Some(token);
        }
        Ok(self.ahead.flatten())
    }

    fn next(&mut self) -> Result<Option<Token<'t>>, ParseError> {
        let token = self.peek()?;
        self.ahead = None;
        Ok(token)
    }

    /// Consumes the next token if it equals `token`, and returns whether it did.
    fn consume_if(&mut self, token: Token<'_>) -> Result<bool, ParseError> {
        let is = self.peek()? == Some(token);
        if is {
            self.ahead = None;
        }
        Ok(is)
    }

    fn expect_token(&mut self, token: Token<'_>, wanted: &'static str) -> Result<(), ParseError> {
        if self.consume_if(token)? { Ok(()) } else { Err(self.unexpected(wanted)) }
    }

    /// Builds the error for an unexpected token, which is the one last peeked or consumed.
    fn unexpected(&self, wanted: &'static str) -> ParseError {
        match self.lexer.slice() {
            "" => ParseError::Ended { wanted },
            found => ParseError::Unexpected { at: self.lexer.span().start, wanted, found: found.to_owned() },
        }
    }

    fn type_error(&self, what: &'static str) -> ParseError {
        ParseError::Type { at: self.lexer.span().start, what }
    }

    /// Records a mention of a property. The second one gives it a slot.
    fn mention(&mut self, name: &'t str) -> NameId {
        let id = *self.ids.entry(name).or_insert(NameId(self.names.len()));
        match self.names.get_mut(id.0) {
            None => self.names.push(Name { text: name.into(), slot: None }),
            Some(Name { slot: Some(_), .. }) => {}
            Some(known) => {
                known.slot = Some(self.slots);
                self.slots += 1;
            }
        }
        id
    }

    /// Runs `parse` one level deeper.
    fn deeper(&mut self, parse: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(ParseError::TooDeep { at: self.lexer.span().start });
        }
        let node = parse(self);
        self.depth -= 1;
        node
    }

    /// Checks that `node` can be used as a condition: a boolean expression or a bare property. A bare property
    /// evaluates to FALSE or unknown.
    fn condition(&self, node: Node) -> Parsed {
        if node.is_truth() || matches!(node, Node::Property(_)) {
            return Ok(node);
        }
        Err(self.type_error("a condition is expected, not a number or a string"))
    }

    fn or(&mut self) -> Parsed {
        let first = self.and()?;
        self.chain(first, Token::Or, Self::and, Node::Or)
    }

    fn and(&mut self) -> Parsed {
        let first = self.equality()?;
        self.chain(first, Token::And, Self::equality, Node::And)
    }

    fn chain(
        &mut self,
        first: Node,
        by: Token<'_>,
        part: fn(&mut Self) -> Parsed,
        make: fn(Vec<Node>) -> Node,
    ) -> Parsed {
        if self.peek()? != Some(by) {
            return Ok(first);
        }
        let mut parts = vec![self.condition(first)?];
        while self.consume_if(by)? {
            let part = part(self)?;
            parts.push(self.condition(part)?);
        }
        Ok(make(join_lists(parts, by == Token::And)))
    }

    /// Parses a chain of left-associative operators by calling `extend` until no operator follows. Each iteration nests
    /// the tree under a new node, so it counts against the depth limit.
    fn left_associative(&mut self, first: Node, extend: fn(&mut Self, Node) -> ExtendResult) -> Parsed {
        let (mut node, before) = (first, self.depth);
        loop {
            match extend(self, node)? {
                Ok(grown) => node = grown,
                Err(done) => {
                    self.depth = before;
                    return Ok(done);
                }
            }
            self.depth += 1;
            if self.depth > DEPTH_MAX {
                return Err(ParseError::TooDeep { at: self.lexer.span().start });
            }
        }
    }

    fn equality(&mut self) -> Parsed {
        let first = self.comparison()?;
        self.left_associative(first, |parser, left| {
            let negated = match parser.peek()? {
                Some(Token::Equal) => false,
                Some(Token::NotEqual) => true,
                Some(Token::Is) => return parser.is_null(left).map(Ok),
                _ => return Ok(Err(left)),
            };
            parser.next()?;
            let right = parser.comparison()?;
            parser.check_equal(&left, &right)?;
            Ok(Ok(Node::Equal { left: left.into(), right: right.into(), negated }))
        })
    }

    fn is_null(&mut self, subject: Node) -> Parsed {
        self.next()?;
        let negated = self.consume_if(Token::Not)?;
        self.expect_token(Token::Null, "NULL")?;
        Ok(Node::IsNull { subject: subject.into(), negated })
    }

    fn check_equal(&self, left: &Node, right: &Node) -> Result<(), ParseError> {
        let null = |node: &Node| matches!(node, Node::Constant(Constant::Null));
        if null(left) || null(right) {
            return Err(self.type_error("NULL can only be tested with IS NULL or IS NOT NULL"));
        }
        if let (Node::Constant(Constant::Bool(_)), Node::Constant(constant)) = (left, right)
            && !matches!(constant, Constant::Bool(_))
        {
            return Err(self.type_error("TRUE and FALSE can only be compared with conditions"));
        }
        Ok(())
    }

    fn comparison(&mut self) -> Parsed {
        let first = self.unary()?;
        self.left_associative(first, |parser, left| {
            let order = match parser.peek()? {
                Some(Token::Greater) => Order::Greater,
                Some(Token::GreaterEqual) => Order::GreaterEqual,
                Some(Token::Less) => Order::Less,
                Some(Token::LessEqual) => Order::LessEqual,
                Some(Token::Not) => {
                    parser.next()?;
                    return match parser.condition_on(left, true)? {
                        Ok(node) => Ok(Ok(node)),
                        Err(_) => Err(parser.unexpected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH")),
                    };
                }
                _ => return parser.condition_on(left, false),
            };
            parser.next()?;
            let right = parser.unary()?;
            parser.check_ordered(&left)?;
            parser.check_ordered(&right)?;
            Ok(Ok(Node::Compare { left: left.into(), order, right: right.into() }))
        })
    }

    /// Parses an operator that NOT may precede: BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH. Returns `left` as the
    /// inner `Err` if none of them follows.
    fn condition_on(&mut self, left: Node, negated: bool) -> ExtendResult {
        let how = match self.peek()? {
            Some(Token::Between) => return self.between(left, negated).map(Ok),
            Some(Token::In) => return self.in_list(left, negated).map(Ok),
            Some(Token::Contains) => Search::Contains,
            Some(Token::StartsWith) => Search::StartsWith,
            Some(Token::EndsWith) => Search::EndsWith,
            _ => return Ok(Err(left)),
        };
        self.next()?;
        let text = self.text()?;
        Ok(Ok(Node::Search { subject: left.into(), how, text, negated }))
    }

    fn check_ordered(&self, node: &Node) -> Result<(), ParseError> {
        if node.is_truth() || matches!(node, Node::Constant(Constant::Text(_))) {
            return Err(self.type_error("only numbers have an order"));
        }
        Ok(())
    }

    fn between(&mut self, subject: Node, negated: bool) -> Parsed {
        self.next()?;
        let low = self.unary()?;
        self.expect_token(Token::And, "AND")?;
        let high = self.unary()?;
        [&subject, &low, &high].into_iter().try_for_each(|node| self.check_ordered(node))?;
        if let (false, Node::Constant(low), Node::Constant(high)) = (negated, &low, &high)
            && compare_numbers(low.value(), high.value()).is_some_and(Ordering::is_gt)
        {
            return Err(self.type_error("the lower bound of BETWEEN is above the upper one"));
        }
        Ok(Node::Between { subject: subject.into(), low: low.into(), high: high.into(), negated })
    }

    fn in_list(&mut self, subject: Node, negated: bool) -> Parsed {
        self.next()?;
        let Node::Property(property) = subject else {
            return Err(self.type_error("the left side of IN must be a property"));
        };
        self.expect_token(Token::Open, "(")?;
        let mut values = vec![self.text()?];
        while self.consume_if(Token::Comma)? {
            values.push(self.text()?);
        }
        self.expect_token(Token::Close, ")")?;
        Ok(Node::In { property, values, negated })
    }

    /// Parses a quoted string literal.
    fn text(&mut self) -> Result<Box<str>, ParseError> {
        match self.next()? {
            Some(Token::Text(quoted)) => Ok(unquoted(quoted)),
            _ => Err(self.unexpected("a string in single quotes")),
        }
    }

    fn unary(&mut self) -> Parsed {
        match self.peek()? {
            Some(Token::Plus) => {
                self.next()?;
                self.deeper(Self::unary)
            }
            Some(Token::Minus) => {
                self.next()?;
                let node = self.deeper(Self::unary)?;
                Ok(Node::Negate(node.into()))
            }
            Some(Token::Not) => {
                self.next()?;
                let node = self.deeper(Self::unary)?;
                Ok(Node::Not(self.condition(node)?.into()))
            }
            _ => self.primary(),
        }
    }

    fn primary(&mut self) -> Parsed {
        const WANTED: &str = "a property, a value or a parenthesis";
        let constant = match self.next()? {
            Some(Token::Open) => {
                let node = self.deeper(Self::or)?;
                self.expect_token(Token::Close, ")")?;
                return Ok(node);
            }
            Some(Token::Name(name)) => return Ok(Node::Property(self.mention(name))),
            Some(Token::Null) => Constant::Null,
            Some(Token::True) => Constant::Bool(true),
            Some(Token::False) => Constant::Bool(false),
            Some(Token::Text(quoted)) => Constant::Text(unquoted(quoted)),
            Some(Token::Integer(digits)) => self.integer(digits)?,
            Some(Token::Decimal(digits)) => self.decimal(digits)?,
            Some(_) | None => return Err(self.unexpected(WANTED)),
        };
        Ok(Node::Constant(constant))
    }

    fn integer(&self, digits: &str) -> Result<Constant, ParseError> {
        let value: i64 = digits
            .trim_end_matches(['l', 'L'])
            .parse()
            .map_err(|_| self.type_error("the number is above 9223372036854775807"))?;
        Ok(i32::try_from(value).map_or(Constant::Long(value), Constant::Int))
    }

    fn decimal(&self, digits: &str) -> Result<Constant, ParseError> {
        match digits.parse::<f64>() {
            Ok(value) if value > 0.0 && value.is_finite() => Ok(Constant::Double(value)),
            _ => Err(self.type_error("the number is not a double between 4.9e-324 and 1.7976931348623157e308")),
        }
    }
}

fn unquoted(quoted: &str) -> Box<str> {
    quoted[1..quoted.len() - 1].replace("''", "'").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> ParseError {
        parse(text).expect_err(text)
    }

    /// Apache's parser has no such limits, so a deeply nested expression can overflow its stack.
    #[test]
    fn too_long_and_too_deep_expressions_get_specific_errors() {
        let long = format!("a = '{}'", "x".repeat(TEXT_BYTES_MAX));
        assert_eq!(error(&long), ParseError::TooLong { bytes: TEXT_BYTES_MAX + 6 });
        assert!(parse(&long[..TEXT_BYTES_MAX]).is_err_and(|e| !matches!(e, ParseError::TooLong { .. })));
        let nested = |levels: usize| format!("{}a = 'x'{}", "(".repeat(levels), ")".repeat(levels));
        assert!(parse(&nested(DEPTH_MAX - 1)).is_ok());
        for deep in [
            nested(1000),
            nested(DEPTH_MAX + 1),
            format!("{}a", "NOT ".repeat(1000)),
            format!("a = {}5", "- ".repeat(1000)),
            format!("a = {}5", "+ ".repeat(1000)),
            format!("a{}", " = b".repeat(1000)),
            format!("a{}", " IS NULL".repeat(500)),
            format!("a{}", " CONTAINS 'x'".repeat(500)),
        ] {
            assert!(matches!(error(&deep), ParseError::TooDeep { .. }), "{deep}");
        }
        let chain = vec!["a > 1"; 700].join(" OR ");
        assert!(matches!(parse(&chain).unwrap().root, Node::Or(parts) if parts.len() == 700));
    }

    #[test]
    fn neighbouring_strings_of_one_property_become_one_list() {
        for (text, operands) in [
            (vec!["a = 'x'"; 400].join(" OR ").as_str(), 1),
            ("a = 'x' OR a IN ('y', 'z') OR b = 'x'", 2),
            ("a <> 'x' AND a NOT IN ('y') AND a <> 'z'", 1),
            ("a = 'x' OR b > 1 OR a = 'y'", 3),
            ("a = 'x' AND a = 'y'", 2),
            ("a <> 'x' OR a <> 'y'", 2),
            ("a = 'x' OR a <> 'y' OR a = 'z'", 3),
        ] {
            let (Node::Or(parts) | Node::And(parts)) = parse(text).unwrap().root else { panic!("{text}") };
            assert_eq!(parts.len(), operands, "{text}");
        }
    }

    #[test]
    fn errors_give_the_position_and_the_cause() {
        for (text, want) in [
            ("", "the expression ends where a property, a value or a parenthesis is expected"),
            ("a IN ('x'", "the expression ends where ) is expected"),
            ("a IN (5)", "a string in single quotes is expected at byte 6, not '5'"),
            ("a IS 5", "NULL is expected at byte 5, not '5'"),
            ("a NOT 5", "BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH is expected at byte 6, not '5'"),
            ("a = \"x\"", "invalid SQL92 token at byte 4: '\"x\"'"),
            ("5", "a condition is expected, not a number or a string, near byte 1"),
            ("a > 'x'", "only numbers have an order, near byte 4"),
        ] {
            assert_eq!(error(text).to_string(), want);
        }
    }
}
