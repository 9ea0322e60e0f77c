//! Splits the input of `produce` and `import` into lines.
use super::error::{Error, Result};
use std::io::{self, BufRead, Cursor, Read, stdin};
use uringmq_base::text_file::{BYTE_ORDER_MARK, Encoding};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;

const MARK_BYTES_MAX: usize = 4;

/// Reads all of standard input as one body. The input may be binary, so it is never decoded.
pub(super) fn whole() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match stdin().lock().take(LARGE_FRAME_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(Error::Input)? {
        0 => return Err(Error::InputEmpty),
        LARGE_FRAME_BYTES_MAX => return Err(Error::InputTooLarge),
        _ => {}
    }
    if has_mark(&bytes) {
        eprintln!("warning: the input starts with a byte order mark; --whole sends it unchanged, without decoding");
    }
    Ok(bytes)
}

/// Calls `each` with every non-empty line as soon as the line is complete. UTF-16 is converted to UTF-8; other input is
/// passed unchanged.
pub(super) fn each_line(each: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
    each_numbered_line(stdin().lock(), &mut |_, line| each(line))
}

/// As [`each_line`], for any input. Lines are numbered from 1, including the empty ones.
pub(super) fn each_numbered_line(
    mut input: impl BufRead,
    each: &mut dyn FnMut(u64, &[u8]) -> Result<()>,
) -> Result<()> {
    let start = read_start(&mut input).map_err(Error::Input)?;
    let encoding = match has_mark(&start) {
        true => Encoding::of(&start).map_err(Error::Input)?,
        false if resembles_utf16(&start) => return Err(Error::InputUnmarked),
        false => Encoding::Bytes,
    };
    let mut input = Cursor::new(start).chain(input);
    let line_feed = encoding.encode("\n");
    let mut number = 0;
    loop {
        number += 1;
        let mut bytes = read_line(&mut input, &line_feed).map_err(Error::Input)?;
        match bytes.len() {
            0 => return Ok(()),
            LARGE_FRAME_BYTES_MAX => return Err(Error::InputTooLarge),
            _ if encoding != Encoding::Bytes => bytes = encoding.decode(&bytes).map_err(Error::Input)?.into_bytes(),
            _ => {}
        }
        let line = bytes.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(&bytes);
        let body = line.strip_suffix(b"\n").map_or(line, |line| line.strip_suffix(b"\r").unwrap_or(line));
        if !line.ends_with(b"\n") && line.contains(&b'\r') {
            eprintln!("warning: only a line feed ends a line; text with bare carriage returns is one message");
        }
        if !body.is_empty() {
            each(number, body)?;
        }
    }
}

/// Reads enough bytes to detect the encoding, without waiting for a second line.
fn read_start(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    while start.len() < MARK_BYTES_MAX && !start.contains(&b'\n') {
        match input.fill_buf()?.read_to_end(&mut start)? {
            0 => break,
            bytes => input.consume(bytes),
        }
    }
    Ok(start)
}

fn has_mark(bytes: &[u8]) -> bool {
    matches!(bytes, [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 0, 0xfe, 0xff, ..])
}

/// Whether the input looks like UTF-16 without a byte order mark. Such input could also be binary, so the caller
/// rejects it instead of guessing.
fn resembles_utf16(start: &[u8]) -> bool {
    matches!(start, [1..=127, 0, 1..=127, 0, ..] | [0, 1..=127, 0, 1..=127, ..])
        || start.chunks(2).any(|unit| matches!(unit, [b'\n', 0] | [0, b'\n']))
}

/// Reads one line, including its line feed. `line_feed` is one encoded code unit and matches only on a code unit
/// boundary, because in UTF-16 the same bytes also occur inside other characters.
fn read_line(input: impl BufRead, line_feed: &[u8]) -> io::Result<Vec<u8>> {
    let mut input = input.take(LARGE_FRAME_BYTES_MAX as u64);
    let mut line = Vec::new();
    while input.read_until(line_feed[line_feed.len() - 1], &mut line)? > 0 {
        if line.ends_with(line_feed) && line.len().is_multiple_of(line_feed.len()) {
            break;
        }
    }
    Ok(line)
}
