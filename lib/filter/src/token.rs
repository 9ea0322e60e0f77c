//! The tokenizer for SQL92 filters. As in Apache's scanner, the longest match wins and keywords are case-insensitive.
//! So `0x5` is a zero followed by an identifier, and `--` starts a comment only if a line break follows it.
use logos::Logos;

/// A token. Literals and identifiers borrow their text from the source.
#[derive(Logos, Clone, Copy, Debug, PartialEq, Eq)]
#[logos(skip r"[ \t\n\r\f]+")]
#[logos(skip("--[^\\n\\r]*(\\n|\\r|\\r\\n)", allow_greedy = true))]
#[logos(skip r"/\*([^*]|\*+[^*/])*\*+/")]
pub(crate) enum Token<'t> {
    #[regex("(?i-u:NOT)", priority = 10)]
    Not,
    #[regex("(?i-u:AND)", priority = 10)]
    And,
    #[regex("(?i-u:OR)", priority = 10)]
    Or,
    #[regex("(?i-u:BETWEEN)", priority = 10)]
    Between,
    #[regex("(?i-u:IN)", priority = 10)]
    In,
    #[regex("(?i-u:IS)", priority = 10)]
    Is,
    #[regex("(?i-u:NULL)", priority = 10)]
    Null,
    #[regex("(?i-u:TRUE)", priority = 10)]
    True,
    #[regex("(?i-u:FALSE)", priority = 10)]
    False,
    #[regex("(?i-u:CONTAINS)", priority = 10)]
    Contains,
    #[regex("(?i-u:STARTSWITH)", priority = 10)]
    StartsWith,
    #[regex("(?i-u:ENDSWITH)", priority = 10)]
    EndsWith,
    #[token("=")]
    Equal,
    #[token("<>")]
    NotEqual,
    #[token(">")]
    Greater,
    #[token(">=")]
    GreaterEqual,
    #[token("<")]
    Less,
    #[token("<=")]
    LessEqual,
    #[token("(")]
    Open,
    #[token(")")]
    Close,
    #[token(",")]
    Comma,
    #[token("+")]
    Plus,
    #[token("-")]
    Minus,
    /// An integer literal without leading zeros. An `L` suffix has no effect, and is not accepted after `0`.
    #[regex(r"0|[1-9][0-9]*[lL]?")]
    Integer(&'t str),
    #[regex(r"[0-9]+\.[0-9]*([eE][+-]?[0-9]+)?")]
    #[regex(r"\.[0-9]+([eE][+-]?[0-9]+)?")]
    #[regex(r"[0-9]+[eE][+-]?[0-9]+")]
    Decimal(&'t str),
    /// A string literal, including its quotes. A quote inside it is escaped by doubling.
    #[regex(r"'([^']|'')*'")]
    Text(&'t str),
    #[regex(r"[a-zA-Z_$][a-zA-Z0-9_$]*")]
    Name(&'t str),
}

/// Returns a text that is equal for expressions that differ only in spacing, comments or the case of keywords.
pub fn normalize(text: &str) -> String {
    let words = Token::lexer(text).spanned().map(|(token, span)| {
        let word = text.get(span).unwrap_or_default();
        match token {
            Ok(Token::Text(_) | Token::Name(_)) | Err(()) => word.to_owned(),
            Ok(_) => word.to_ascii_uppercase(),
        }
    });
    Vec::from_iter(words).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(text: &str) -> Vec<Result<Token<'_>, ()>> {
        Token::lexer(text).collect()
    }

    #[test]
    fn the_longest_match_wins() {
        assert_eq!(tokens("0x5"), [Ok(Token::Integer("0")), Ok(Token::Name("x5"))]);
        assert_eq!(tokens("05"), [Ok(Token::Integer("0")), Ok(Token::Integer("5"))]);
        assert_eq!(
            tokens("1e 1.5e+"),
            [
                Ok(Token::Integer("1")),
                Ok(Token::Name("e")),
                Ok(Token::Decimal("1.5")),
                Ok(Token::Name("e")),
                Ok(Token::Plus)
            ]
        );
        assert_eq!(tokens("notes Not"), [Ok(Token::Name("notes")), Ok(Token::Not)]);
        assert_eq!(tokens("'it''s'"), [Ok(Token::Text("'it''s'"))]);
        assert_eq!(
            tokens("5LAND"),
            [Ok(Token::Integer("5L")), Ok(Token::Name("AND"))].map(|w| match w {
                Ok(Token::Name("AND")) => Ok(Token::And),
                other => other,
            })
        );
    }

    #[test]
    fn only_terminated_comments_are_skipped() {
        assert_eq!(tokens("a --b\n/* c */ /***/ /* * / **/ d"), [Ok(Token::Name("a")), Ok(Token::Name("d"))]);
        assert_eq!(tokens("--5"), [Ok(Token::Minus), Ok(Token::Minus), Ok(Token::Integer("5"))]);
        assert_eq!(tokens("/* a")[0], Err(()));
    }
}
