//! Splits the input of `produce` and `import` into lines.
use crate::error::{Error, Result};
use encoding_rs::{Encoding, UTF_8};
use std::cell::RefCell;
use std::io::{self, BufRead, BufReader, Read, stdin};
use uringmq_base::text_file::{self, BYTE_ORDER_MARK, NOT_ALL_UTF16, NOT_TEXT};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;

/// The most that `produce` reads at once.
const BURST_BYTES: usize = 256 << 10;

/// Calls `before` ahead of each read, and fails with its error.
pub(crate) struct BeforeRead<R, F> {
    pub input: R,
    pub before: F,
}

impl<R: Read, F: FnMut() -> io::Result<()>> Read for BeforeRead<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (self.before)()?;
        self.input.read(buffer)
    }
}

/// Reads all of standard input as one body. The input may be binary, so it is never decoded.
pub(crate) fn whole() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match stdin().lock().take(LARGE_FRAME_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(Error::Input)? {
        0 => return Err(Error::InputEmpty),
        LARGE_FRAME_BYTES_MAX => return Err(Error::InputTooLarge),
        _ => {}
    }
    if Encoding::for_bom(&bytes).is_some() {
        eprintln!("warning: the input starts with a byte order mark; --whole sends it unchanged, without decoding");
    }
    Ok(bytes)
}

/// Calls `each` with the lines of standard input that have arrived together, before it waits for more. The lines before
/// an invalid one are passed on too.
pub(crate) fn each_burst(mut each: impl FnMut(&[Vec<u8>]) -> Result<()>) -> Result<()> {
    let burst = RefCell::new(Vec::new());
    let mut passed_on = Ok(());
    let before = || {
        passed_on = each(&burst.take());
        if passed_on.is_ok() { Ok(()) } else { Err(io::ErrorKind::Other.into()) }
    };
    let input = BufReader::with_capacity(BURST_BYTES, BeforeRead { input: stdin(), before });
    let read = each_numbered_line(input, &mut |_, line| {
        burst.borrow_mut().push(line.to_vec());
        Ok(())
    });
    passed_on?;
    each(&burst.take())?;
    read
}

/// Calls `each` with every non-empty line as soon as the line is complete. Lines are numbered from 1, including the
/// empty ones. UTF-16 with a byte order mark is converted to UTF-8; other input is passed unchanged.
pub(crate) fn each_numbered_line(
    mut input: impl BufRead,
    each: &mut dyn FnMut(u64, &[u8]) -> Result<()>,
) -> Result<()> {
    // The decoder waits for three bytes, and would hold back a first line of one character.
    match Encoding::for_bom(input.fill_buf().map_err(Error::Input)?) {
        None => split(input, UTF_8, each),
        Some((encoding, _)) => split(BufReader::new(text_file::transcoded(input)), encoding, each),
    }
}

/// `encoding` is the one from which `input` was converted.
fn split(mut input: impl BufRead, encoding: &Encoding, each: &mut dyn FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
    let mut bytes = Vec::new();
    let mut number = 0;
    loop {
        number += 1;
        bytes.clear();
        match input.by_ref().take(LARGE_FRAME_BYTES_MAX as u64).read_until(b'\n', &mut bytes).map_err(Error::Input)? {
            0 => return Ok(()),
            LARGE_FRAME_BYTES_MAX => return Err(Error::InputTooLarge),
            _ if bytes.contains(&0) => return Err(Error::BadLine { number, why: NOT_TEXT.to_owned() }),
            _ => {}
        }
        if !bytes.ends_with(b"\n") && text_file::ends_in_other_encoding(&String::from_utf8_lossy(&bytes), encoding) {
            return Err(Error::BadLine { number, why: NOT_ALL_UTF16.to_owned() });
        }
        // Files that were concatenated have a mark at the start of a later line.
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
