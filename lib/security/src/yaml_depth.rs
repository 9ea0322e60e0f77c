//! Refuses deeply nested YAML before it is parsed, because the parser's time grows with the square of the depth.

/// The ACL files, the credentials and the files of definitions need fewer than ten levels.
const DEPTH_MAX: usize = 100;

#[derive(Debug, thiserror::Error)]
#[error("line {line} nests more than {DEPTH_MAX} levels of brackets")]
pub struct TooDeep {
    line: usize,
}

/// Counts the open brackets and braces, except those in comments, in quotes, and inside a word such as a password.
/// Nesting by indentation costs the parser little, and is not counted.
pub fn check(yaml: &str) -> Result<(), TooDeep> {
    let mut depth = 0usize;
    for (text, line) in yaml.lines().zip(1..) {
        let mut previous = ' ';
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            let starts_word = previous.is_whitespace();
            match character {
                '#' if starts_word => break,
                '"' | '\'' if starts_word || "[{,:'".contains(previous) => skip_quoted(&mut characters, character),
                '[' | '{' if starts_word || depth > 0 => depth += 1,
                ']' | '}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth > DEPTH_MAX {
                return Err(TooDeep { line });
            }
            previous = character;
        }
    }
    Ok(())
}

/// Skips to the closing `quote`, or else to the end of the line.
fn skip_quoted(characters: &mut impl Iterator<Item = char>, quote: char) {
    while let Some(character) = characters.next() {
        if character == quote {
            return;
        }
        if character == '\\' && quote == '"' {
            characters.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_brackets_are_refused() {
        assert!(check(&format!("a: {}", "[".repeat(DEPTH_MAX))).is_ok());
        for level in ["[", "{a: ", "[\n", "[\"]\",", "[ # ]\n"] {
            assert!(check(&format!("a: {}", level.repeat(DEPTH_MAX + 1))).is_err(), "{level}");
        }
    }

    #[test]
    fn brackets_that_close_or_are_text_do_not_add_up() {
        for line in ["a: [b, {c: d}]", "a: pass[word", "a: '[it''s ['", "a: \"\\\" [\"", "a: b # [", "a: [\"[\"]"] {
            assert!(check(&format!("{line}\n").repeat(2 * DEPTH_MAX)).is_ok(), "{line}");
        }
    }
}
