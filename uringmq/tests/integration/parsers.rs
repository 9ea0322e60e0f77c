//! Runs the fuzz targets' checks on deterministic mutations of their seed inputs. `FUZZ_ROUNDS` sets the number of
//! inputs.
use fastrand::Rng;

/// Delimiters and boundary values that mutations insert.
const PIECES: &[&[u8]] = &[
    b"\0",
    b"\x01",
    b"\x02",
    b"\x7f\xff\xff\xff",
    b"\xff",
    b"\xc3",
    b"\"",
    b"'",
    b"\\",
    b"\\u0001",
    b"{",
    b"}",
    b"[",
    b"]",
    b":",
    b",",
    b"-",
    b"0",
    b"\n",
    b"=",
    b"null",
    b"9223372036854775807",
    b"18446744073709551615",
    b"2147483648",
];

fn mutate(random: &mut Rng, bytes: &mut Vec<u8>, other: &[u8]) {
    let (at, piece) = (random.usize(..=bytes.len()), PIECES[random.usize(..PIECES.len())]);
    let to = (at + random.usize(..8)).min(bytes.len());
    match random.u8(..6) {
        0 => bytes[at..to].iter_mut().take(1).for_each(|byte| *byte ^= 1 << random.u8(..8)),
        1 => drop(bytes.splice(at..at, piece.iter().copied())),
        2 => drop(bytes.splice(at..(at + piece.len()).min(bytes.len()), piece.iter().copied())),
        3 => drop(bytes.drain(at..to)),
        4 => bytes.truncate(at),
        _ => drop(bytes.splice(at..to, other.iter().skip(random.usize(..=other.len())).take(40).copied())),
    }
}

fn holds(seeds: Vec<Vec<u8>>, check: fn(&[u8])) {
    assert!(seeds.len() >= 10);
    let rounds = std::env::var("FUZZ_ROUNDS").map_or(8000, |rounds| rounds.parse().unwrap());
    assert!(rounds > seeds.len(), "FUZZ_ROUNDS must exceed the {} seed inputs, or none is mutated", seeds.len());
    let mut random = Rng::with_seed(22);
    for round in 0..rounds {
        let mut input = seeds[round % seeds.len()].clone();
        let other = &seeds[random.usize(..seeds.len())];
        for _ in 0..if round < seeds.len() { 0 } else { random.u8(1..4) } {
            mutate(&mut random, &mut input, other);
        }
        assert!(std::panic::catch_unwind(|| check(&input)).is_ok(), "round {round}: {}", input.escape_ascii());
    }
}

#[test]
fn frames() {
    holds(uringmq_fuzz::frames::seeds(), uringmq_fuzz::frames::check);
}

#[test]
fn bodies() {
    holds(uringmq_fuzz::bodies::seeds(), uringmq_fuzz::bodies::check);
}

#[test]
fn messages() {
    holds(uringmq_fuzz::messages::seeds(), uringmq_fuzz::messages::check);
}

#[test]
fn files() {
    holds(uringmq_fuzz::files::seeds(), uringmq_fuzz::files::check);
}

#[test]
fn tier() {
    holds(uringmq_fuzz::tier::seeds(), uringmq_fuzz::tier::check);
}
