//! Detects values that parse but are probably mistakes. Properties files have no trailing comments, quotes or
//! variables, so any of these would become part of the value.
use super::key::{Key, Limit, names_path};

const QUOTES: [char; 7] = ['"', '\'', '`', '\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];
/// Characters, besides whitespace, that separate fields in the formats that embed a name, such as receipt handles and
/// paths.
const SEPARATORS: [char; 7] = ['#', '/', '\\', '@', ':', ';', ','];

/// Returns why the value of a supported key looks like a mistake, as a phrase that follows the value in a message.
pub(crate) fn of(key: &Key, value: &str) -> Option<String> {
    of_text(value).or_else(|| match key.limit {
        Limit::Name(bytes_max) => of_name(value, bytes_max),
        _ if key.name == "controllerStorePath" && value.is_empty() => {
            Some("would mean the working directory: give a path, or remove the line".to_owned())
        }
        _ if names_path(key.name) => of_path(value),
        _ => None,
    })
}

/// Detects mistakes that can occur with any key, such as trailing comments, quotes and unexpanded variables.
pub(crate) fn of_text(value: &str) -> Option<String> {
    if let Some(at) = comment_at(value) {
        return Some(format!("includes the comment '{}': a comment must be on a line of its own", &value[at..]));
    }
    if value.starts_with(QUOTES) || value.ends_with(QUOTES) {
        return Some("includes quotes: write the value without them".to_owned());
    }
    if has_variable(value) {
        return Some("includes a variable, which is not expanded: write its value".to_owned());
    }
    if value.starts_with('=') {
        return Some("starts with a second '='".to_owned());
    }
    let ends_in_key =
        |text: &str| text.chars().rev().take_while(char::is_ascii_alphanumeric).any(|c| c.is_ascii_uppercase());
    if value.split_once('=').is_some_and(|(before, _)| ends_in_key(before)) {
        return Some(
            "includes another key: each key has a line of its own, and a line that ends in a backslash continues"
                .to_owned(),
        );
    }
    let invisible = |c: &char| matches!(c, '\u{a0}' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    value.chars().find(invisible).map(|c| format!("includes the invisible character U+{:04X}", u32::from(c)))
}

/// Returns the value that was probably meant, without a trailing comment or quotes.
pub(crate) fn bare(value: &str) -> &str {
    let value = &value[..comment_at(value).unwrap_or(value.len())];
    value.split('#').next().unwrap_or_default().trim().trim_end_matches(';').trim_matches(QUOTES)
}

fn comment_at(value: &str) -> Option<usize> {
    let starts_comment = |at: usize| {
        let (before, rest) = value.split_at(at);
        let after_space = before.ends_with(char::is_whitespace);
        (rest.starts_with('#')
            && (after_space || at == 0 || rest[1..].starts_with(|c: char| c == ' ' || !c.is_ascii())))
            || (after_space && ["//", "/*", "!", "-- "].iter().any(|start| rest.starts_with(start)))
    };
    value.char_indices().map(|(at, _)| at).find(|at| starts_comment(*at))
}

fn has_variable(value: &str) -> bool {
    let named = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || matches!(c, '{' | '(' | '_'));
    let is_of_windows = value.len() > 2 && value.starts_with('%') && value.ends_with('%');
    value.split('$').skip(1).any(named)
        || is_of_windows
        || value.contains("{{")
        || (value.starts_with('<') && value.contains('>'))
}

fn of_name(value: &str, bytes_max: usize) -> Option<String> {
    match value.chars().find(|c| c.is_whitespace() || SEPARATORS.contains(c)) {
        Some('#') => Some("includes '#': a comment must be on a line of its own".to_owned()),
        Some(c) => Some(format!("includes '{c}', which separates fields where the name is written")),
        None => (value.len() > bytes_max).then(|| format!("is longer than {bytes_max} bytes")),
    }
}

fn of_path(value: &str) -> Option<String> {
    let why = match value.as_bytes() {
        [b'~', ..] => "starts with '~', which is not expanded: write the full path",
        [drive, b':', ..] if drive.is_ascii_alphabetic() => "is a Windows path",
        [.., b';'] => "ends with ';'",
        _ if value.contains(" ;") => "includes a comment after ';': a comment must be on a line of its own",
        _ => return None,
    };
    Some(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn doubt(name: &'static str, limit: Limit, value: &str) -> Option<String> {
        of(&Key::of::<String>(["", name, "", ""], &[], &[limit]), value)
    }

    #[test]
    fn a_suspicious_value_is_reported_with_its_cause() {
        for (value, cause) in [
            ("/data/store  # disk 2", "the comment '# disk 2'"),
            ("/data/store# disk 2", "the comment '# disk 2'"),
            ("/data/store\t// ssd", "the comment '// ssd'"),
            ("/data/store ; ssd", "comment"),
            ("~/store", "'~'"),
            ("${user.home}/store", "variable"),
            ("$HOME/store", "variable"),
            ("{{ store }}", "variable"),
            ("<storePathRootDir>/commitlog", "variable"),
            ("\"/data/store\"", "quotes"),
            ("\u{201c}/data\u{201d}", "quotes"),
            ("=/data", "second '='"),
            ("/data\u{200b}", "U+200B"),
            ("D:rocketmqstore", "Windows"),
        ] {
            let why = doubt("storePathRootDir", Limit::None, value).expect(value);
            assert!(why.contains(cause), "{value}: {why}");
        }
        for (value, cause) in [("a#b", "comment"), ("a b", "' '"), ("a/b", "'/'"), ("a;", "';'"), ("123456789", "8")] {
            let why = doubt("brokerName", Limit::Name(8), value).expect(value);
            assert!(why.contains(cause), "{value}: {why}");
        }
    }

    #[test]
    fn ordinary_values_are_not_reported() {
        for value in ["/data/my store", "/data/a#b", "//data//store", "store~1", "/a$1", "/\u{6570}\u{636e}", ""] {
            assert_eq!(doubt("storePathRootDir", Limit::None, value), None, "{value}");
        }
        for value in ["broker-a", "mq1.example.org", "\u{4e2d}_1"] {
            assert_eq!(doubt("brokerName", Limit::Name(127), value), None, "{value}");
        }
        assert_eq!(doubt("namesrvAddr", Limit::None, "a:1 ; [::1]:2;"), None);
    }
}
