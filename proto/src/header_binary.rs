//! Decodes the ROCKETMQ binary header (serialize type 1). There is no encoder: every client picks its decoder by the
//! frame's type byte, so responses are always JSON.
//!
//! | bytes | field                                                                                              |
//! | ----- | -------------------------------------------------------------------------------------------------- |
//! | 2     | code, signed                                                                                       |
//! | 1     | language code                                                                                      |
//! | 2     | version, signed                                                                                    |
//! | 4     | opaque                                                                                             |
//! | 4     | flag                                                                                               |
//! | 4 + n | remark: length, UTF-8                                                                              |
//! | 4 + n | ext fields: length of the block, then entries of i16 key length, key, i32 value length, value      |
//!
//! A string of length 0 stands for Java's null, and such an entry is dropped. Bytes after the ext block are ignored, as
//! in Java.
use crate::command_types::{Command, DecodeError, Ext, LANGUAGE_NAMES, LANGUAGE_OTHER};
use crate::frame::Serialize;
use std::borrow::Cow;

type Result<T> = std::result::Result<T, DecodeError>;

fn bad<T>(what: &'static str) -> Result<T> {
    Err(DecodeError::Header(what))
}

pub(crate) fn decode<'a>(header: &'a [u8], body: &'a [u8]) -> Result<Command<'a>> {
    let mut r = Reader(header);
    let code = i16::from_be_bytes(r.array()?) as i32;
    let [language] = r.array()?;
    let version = i16::from_be_bytes(r.array()?) as i32;
    let opaque = i32::from_be_bytes(r.array()?);
    let flag = i32::from_be_bytes(r.array()?);
    let bytes = i32::from_be_bytes(r.array()?);
    let remark = r.text(bytes, "remark length")?;
    let bytes = i32::from_be_bytes(r.array()?);
    let mut block = Reader(r.bytes(bytes, "ext fields length")?);
    let mut ext = Ext::default();
    while !block.0.is_empty() {
        // The key length is signed, so a key of 32768 bytes reads as a negative length and is rejected.
        let bytes = i16::from_be_bytes(block.array()?) as i32;
        let key = block.text(bytes, "ext key length")?;
        let bytes = i32::from_be_bytes(block.array()?);
        let value = block.text(bytes, "ext value length")?;
        if !key.is_empty() && !value.is_empty() {
            ext.0.push((key, value));
        }
        if ext.0.len() > crate::command_types::EXT_FIELDS_MAX {
            return Err(DecodeError::Header(crate::command_types::TOO_MANY_FIELDS));
        }
    }
    Ok(Command {
        code,
        language: if (language as usize) < LANGUAGE_NAMES.len() { language } else { LANGUAGE_OTHER },
        version,
        opaque,
        flag,
        remark: (!remark.is_empty()).then_some(remark),
        ext,
        serialize: Serialize::Binary,
        body,
    })
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        match self.0.split_first_chunk::<N>() {
            Some((array, rest)) => {
                self.0 = rest;
                Ok(*array)
            }
            None => bad("binary header is cut short"),
        }
    }

    fn bytes(&mut self, bytes: i32, what: &'static str) -> Result<&'a [u8]> {
        match usize::try_from(bytes).ok().and_then(|bytes| self.0.split_at_checked(bytes)) {
            Some((taken, rest)) => {
                self.0 = rest;
                Ok(taken)
            }
            None => bad(what),
        }
    }

    /// Bytes that are not UTF-8 become U+FFFD, as in Java.
    fn text(&mut self, bytes: i32, what: &'static str) -> Result<Cow<'a, str>> {
        let bytes = self.bytes(bytes, what)?;
        // Try `from_utf8` first, because it is faster than `from_utf8_lossy` on valid text.
        Ok(std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed))
    }
}
