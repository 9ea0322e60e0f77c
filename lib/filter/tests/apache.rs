//! Evaluates every expression against every set of properties and compares the results with those of Apache's filter.
//! `bench-harness/interop/golden/FilterGolden.java` generated the expected results from the two case files.
use std::collections::HashMap;
use uringmq_filter::Expression;

const PROPERTIES: &str = include_str!("golden/properties.txt");
const ANSWERS: &str = include_str!("golden/answers.txt");
const RANDOM: &str = include_str!("golden/random_answers.txt");

/// Decodes the escapes in the golden files: `\t`, `\n`, `\r`, `\\`, and Java's `\uXXXX` code units.
fn unescape(text: &str) -> String {
    let mut units: Vec<u16> = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let plain = match (c, if c == '\\' { chars.next() } else { None }) {
            (_, Some('t')) => '\t',
            (_, Some('n')) => '\n',
            (_, Some('r')) => '\r',
            (_, Some('u')) => {
                let digits: String = chars.by_ref().take(4).collect();
                units.push(u16::from_str_radix(&digits, 16).expect("four digits"));
                continue;
            }
            (_, Some(other)) => other,
            (c, None) => c,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).expect("whole characters")
}

fn property_sets() -> Vec<HashMap<String, String>> {
    let lines = PROPERTIES.lines().filter(|line| !line.starts_with("##"));
    let pair = |pair: &str| pair.split_once('=').map(|(name, value)| (unescape(name), unescape(value)));
    lines.map(|line| line.split('\t').filter_map(pair).collect()).collect()
}

fn answers(text: &str, sets: &[HashMap<String, String>]) -> String {
    let Ok(expression) = Expression::parse(text) else { return "refused".to_owned() };
    let letter = |set: &HashMap<String, String>| {
        let property = |name: &str| set.get(name).map(String::as_str);
        let answer = expression.evaluate(property);
        assert_eq!(expression.matches(property), answer == Ok(Some(true)));
        match answer {
            Ok(Some(true)) => 'T',
            Ok(Some(false)) => 'F',
            Ok(None) => 'N',
            Err(_) => 'X',
        }
    };
    sets.iter().map(letter).collect()
}

fn compare(table: &str, least: usize) {
    let sets = property_sets();
    assert!(sets.len() >= 20);
    let (mut wrong, mut rows, mut refused) = (Vec::new(), 0, 0);
    for line in table.lines() {
        let (want, escaped) = line.split_once('\t').expect("answers, a tab, the expression");
        // `O` marks a non-boolean result, which Apache's filter returns for a bare property. The Apache broker treats
        // it as no match, and this crate returns FALSE.
        let want = want.replace('O', "F");
        let got = answers(&unescape(escaped), &sets);
        if got != want {
            wrong.push(format!("{escaped}\n  Apache {want}\n  ours   {got}"));
        }
        rows += 1;
        refused += usize::from(want == "refused");
    }
    assert!(wrong.is_empty(), "{} of {rows} rows differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(rows - refused >= least, "{rows} rows, {refused} refused");
}

#[test]
fn fixed_expressions_evaluate_as_in_apache() {
    compare(ANSWERS, 400);
}

/// Randomly generated expressions cover combinations that the fixed cases miss.
#[test]
fn random_expressions_evaluate_as_in_apache() {
    compare(RANDOM, 400);
}
