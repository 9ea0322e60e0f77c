//! Decodes and encodes the JSON header (serialize type 0). The parser is a custom single-pass one because it is on the
//! path of every message.
//!
//! It accepts the following because some clients send it: any key order, unknown keys with nested values, `null`,
//! numbers in place of strings, quoted numbers, an empty `remark`, and raw control characters inside strings.
mod compact;

use crate::command_types::{Command, DecodeError, Ext, Value, language_code};
use crate::frame::Serialize;
use crate::json_string::{needs_escape, push_text};
use std::borrow::Cow;

/// The initial capacity of the ext field list. It fits a send request, so the list is allocated only once.
pub(crate) const EXT_FIELDS: usize = 16;
/// The maximum nesting depth of an unknown key's value.
const DEPTH_MAX: usize = 32;

/// The number of bytes scanned at once for quotes and backslashes. A send header has about forty strings of a few bytes
/// each, so one scan serves several strings.
const BLOCK_BYTES: usize = 64;

/// Returns a bit mask of the quotes and backslashes in the block that starts at `at`. Bits past the end of `bytes` are
/// zero.
fn marks_from(bytes: &[u8], at: usize) -> u64 {
    let rest = bytes.get(at..).unwrap_or_default();
    match rest.first_chunk() {
        Some(block) => marks(block),
        None => {
            let mut block = [0; BLOCK_BYTES];
            block[..rest.len()].copy_from_slice(rest);
            marks(&block)
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn marks(block: &[u8; BLOCK_BYTES]) -> u64 {
    use std::arch::x86_64::*;
    let mut marks = 0;
    for (index, bytes) in block.as_chunks::<{ size_of::<__m128i>() }>().0.iter().enumerate() {
        // SAFETY: every x86-64 CPU has SSE2. `_mm_loadu_si128` needs no alignment, and `bytes` is exactly 16 bytes
        // long.
        let hits = unsafe {
            let vector = _mm_loadu_si128(bytes.as_ptr().cast());
            let equal = |byte: u8| _mm_cmpeq_epi8(vector, _mm_set1_epi8(byte as i8));
            _mm_movemask_epi8(_mm_or_si128(equal(b'"'), equal(b'\\')))
        };
        marks |= (hits as u64) << (index * bytes.len());
    }
    marks
}

#[cfg(not(target_arch = "x86_64"))]
fn marks(block: &[u8; BLOCK_BYTES]) -> u64 {
    block.iter().rev().fold(0, |marks, &b| marks << 1 | (b == b'"' || b == b'\\') as u64)
}

/// Values of hex digits; 255 for other bytes.
const HEX_VALUE: [u8; 256] = {
    let mut table = [255; 256];
    let mut n = 0;
    while n < 16 {
        table[b"0123456789abcdef"[n] as usize] = n as u8;
        table[b"0123456789ABCDEF"[n] as usize] = n as u8;
        n += 1;
    }
    table
};

type Result<T> = std::result::Result<T, DecodeError>;

fn bad<T>(what: &'static str) -> Result<T> {
    Err(DecodeError::Header(what))
}

/// Decodes `header`; the strings borrow from it where they hold no escape.
pub(crate) fn decode<'a>(header: &'a [u8], body: &'a [u8]) -> Result<Command<'a>> {
    if let Some(command) = compact::decode(header, body) {
        return Ok(command);
    }
    let mut decoded = decode_strict(header, body);
    if decoded.is_err()
        && let Some(command) = decode_relaxed(header, body)
    {
        decoded = Ok(command);
    }
    decoded
}

pub(crate) fn decode_strict<'a>(header: &'a [u8], body: &'a [u8]) -> Result<Command<'a>> {
    let Ok(text) = std::str::from_utf8(header) else { return bad("not JSON in UTF-8") };
    let mut p = Parser { text, bytes: header, at: 0, block: 0, marks: marks_from(header, 0) };
    let mut command = Command {
        code: 0,
        language: crate::command_types::LANGUAGE_OTHER,
        version: 0,
        opaque: 0,
        flag: 0,
        remark: None,
        ext: Ext::default(),
        serialize: Serialize::Json,
        body,
    };
    let (mut code, mut opaque) = (None, None);
    p.object(|p, key| {
        match key {
            "code" => code = p.int("code is not a 32-bit number")?,
            "opaque" => opaque = p.int("opaque is not a 32-bit number")?,
            "flag" => command.flag = p.int("flag is not a 32-bit number")?.unwrap_or(0),
            "version" => command.version = p.int("version is not a 32-bit number")?.unwrap_or(0),
            "language" => command.language = p.language()?,
            "remark" => command.remark = p.scalar("remark is not text")?.filter(|remark| !remark.is_empty()),
            "extFields" => p.ext(&mut command.ext)?,
            _ => p.skip()?,
        }
        Ok(())
    })?;
    p.blanks();
    if p.at != p.bytes.len() {
        return bad("text after the closing brace");
    }
    // The .NET client leaves out members that are 0: the code of a successful response, and its first opaque.
    let Some(code) = code.or(command.is_response().then_some(0)) else { return bad("code is missing") };
    command.code = code;
    command.opaque = opaque.unwrap_or(0);
    Ok(command)
}

/// Decodes a header in fastjson's wider syntax, or with bytes that are not UTF-8. Those become U+FFFD, as in Java.
#[cold]
fn decode_relaxed<'a>(header: &[u8], body: &'a [u8]) -> Option<Command<'a>> {
    let text = crate::relaxed_json::to_strict(&String::from_utf8_lossy(header))?;
    let Command { code, language, version, opaque, flag, remark, ext, serialize, .. } =
        decode_strict(&text, body).ok()?;
    let own = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
    let ext = Ext(ext.0.into_iter().map(|(key, value)| (own(key), own(value))).collect());
    Some(Command { code, language, version, opaque, flag, remark: remark.map(own), ext, serialize, body })
}

struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    /// The start of the block that `marks` describes. It is at or before `at` whenever a string is scanned.
    block: usize,
    /// A bit mask of the quotes and backslashes in the current block.
    marks: u64,
}

impl<'a> Parser<'a> {
    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    #[inline(always)]
    fn blanks(&mut self) {
        // Clients normally send no whitespace, and `b <= b' '` settles that case with one comparison.
        while self.bytes.get(self.at).is_some_and(|&b| b <= b' ' && matches!(b, b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    #[inline(always)]
    fn eat(&mut self, byte: u8) -> bool {
        let hit = self.peek() == Some(byte);
        self.at += hit as usize;
        hit
    }

    /// Parses an object. Calls `each` with every key, with the parser positioned at the key's value.
    fn object(&mut self, mut each: impl FnMut(&mut Self, &str) -> Result<()>) -> Result<()> {
        let mut more = self.open()?;
        while more {
            let key = self.key()?;
            each(self, &key)?;
            more = self.more()?;
        }
        Ok(())
    }

    /// Consumes an object's opening brace, and returns whether the object has members.
    #[inline(always)]
    fn open(&mut self) -> Result<bool> {
        self.blanks();
        if !self.eat(b'{') {
            return bad("not a JSON object");
        }
        self.blanks();
        Ok(!self.eat(b'}'))
    }

    /// Consumes a key and its colon, and returns the key.
    #[inline(always)]
    fn key(&mut self) -> Result<Cow<'a, str>> {
        self.blanks();
        let key = self.string()?;
        self.blanks();
        if !self.eat(b':') {
            return bad("no colon after a key");
        }
        self.blanks();
        Ok(key)
    }

    /// Consumes the comma or closing brace after a value, and returns whether another member follows.
    #[inline(always)]
    fn more(&mut self) -> Result<bool> {
        self.blanks();
        if self.eat(b',') {
            return Ok(true);
        }
        if self.eat(b'}') { Ok(false) } else { bad("no comma between members") }
    }

    /// The fast path for a member of the form `"key":"value"` without whitespace or escapes, which covers nearly all
    /// fields of a send. For any other member it consumes nothing and returns `None`.
    #[inline(always)]
    fn plain_member(&mut self) -> Option<(&'a str, &'a str)> {
        let start = self.at;
        let member = self.plain_string().and_then(|key| {
            let value = if self.eat(b':') { self.plain_string() } else { None };
            Some((key, value?))
        });
        if member.is_none() {
            self.at = start;
        }
        member
    }

    #[inline(always)]
    fn plain_string(&mut self) -> Option<&'a str> {
        if !self.eat(b'"') {
            return None;
        }
        let start = self.at;
        let stop = self.string_stop().ok().filter(|stop| self.bytes[*stop] == b'"')?;
        self.at = stop + 1;
        Some(&self.text[start..stop])
    }

    #[inline(always)]
    fn string(&mut self) -> Result<Cow<'a, str>> {
        if !self.eat(b'"') {
            return bad("a quote is missing");
        }
        let start = self.at;
        let stop = self.string_stop()?;
        self.at = stop + 1;
        let plain = &self.text[start..stop];
        if self.bytes[stop] == b'"' { Ok(Cow::Borrowed(plain)) } else { self.unescape(plain) }
    }

    /// Parses the rest of a string that has escapes. `plain` is the text before the first backslash.
    #[inline(never)]
    fn unescape(&mut self, plain: &str) -> Result<Cow<'a, str>> {
        // Unescaping only shrinks the text, so the rest of the header bounds its size. Property strings rarely need
        // more than 256 further bytes.
        let mut out = String::with_capacity(plain.len() + (self.bytes.len() - self.at).min(256));
        out.push_str(plain);
        loop {
            // The parser is just past a backslash. The control characters that separate properties are by far the most
            // frequent escapes.
            match self.bytes.get(self.at..).and_then(|rest| rest.first_chunk()) {
                Some([b'u', b'0', b'0', b'0', digit @ b'0'..=b'9']) => {
                    out.push((digit - b'0') as char);
                    self.at += 5;
                }
                _ => out.push(self.escape()?),
            }
            let run = self.at;
            let stop = self.string_stop()?;
            out.push_str(&self.text[run..stop]);
            self.at = stop + 1;
            if self.bytes[stop] == b'"' {
                return Ok(Cow::Owned(out));
            }
        }
    }

    /// Returns the index of the next quote or backslash.
    #[inline(always)]
    fn string_stop(&mut self) -> Result<usize> {
        let mut at = self.at;
        loop {
            if at.wrapping_sub(self.block) >= BLOCK_BYTES {
                if at >= self.bytes.len() {
                    return bad("unterminated string");
                }
                (self.block, self.marks) = (at, marks_from(self.bytes, at));
            }
            let hits = self.marks >> (at - self.block);
            if hits != 0 {
                return Ok(at + hits.trailing_zeros() as usize);
            }
            at = self.block + BLOCK_BYTES;
        }
    }

    fn escape(&mut self) -> Result<char> {
        let Some(kind) = self.peek() else { return bad("unterminated string") };
        self.at += 1;
        Ok(match kind {
            b'u' => return self.unicode(),
            b'"' => '"',
            b'\\' => '\\',
            b'/' => '/',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            _ => return bad("unknown escape in a string"),
        })
    }

    fn unicode(&mut self) -> Result<char> {
        let high = self.hex4()?;
        let code = match high {
            0xD800..=0xDBFF => {
                if !(self.eat(b'\\') && self.eat(b'u')) {
                    return bad("unpaired surrogate");
                }
                let low = self.hex4()?;
                if !(0xDC00..=0xDFFF).contains(&low) {
                    return bad("unpaired surrogate");
                }
                0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00)
            }
            code => code,
        };
        char::from_u32(code).map_or_else(|| bad("unpaired surrogate"), Ok)
    }

    fn hex4(&mut self) -> Result<u32> {
        let Some(digits) = self.bytes.get(self.at..self.at + 4) else { return bad("unterminated string") };
        self.at += 4;
        let [a, b, c, d] = [0, 1, 2, 3].map(|n| HEX_VALUE[digits[n] as usize] as u32);
        if (a | b | c | d) > 15 {
            return bad("bad \\u escape");
        }
        Ok(a << 12 | b << 8 | c << 4 | d)
    }

    /// A string, number, boolean or null (`None`), as text.
    fn scalar(&mut self, what: &'static str) -> Result<Option<Cow<'a, str>>> {
        match self.peek() {
            Some(b'"') => self.string().map(Some),
            Some(b'-' | b'0'..=b'9' | b't' | b'f' | b'n') => {
                let word = self.word();
                match word {
                    "null" => Ok(None),
                    "true" | "false" => Ok(Some(Cow::Borrowed(word))),
                    _ if is_number(word.as_bytes()) => Ok(Some(Cow::Borrowed(word))),
                    _ => bad(what),
                }
            }
            _ => bad(what),
        }
    }

    /// Consumes an unquoted token, such as a number, `true` or `null`.
    fn word(&mut self) -> &'a str {
        let start = self.at;
        while let Some(b'-' | b'+' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z') = self.peek() {
            self.at += 1;
        }
        &self.text[start..self.at]
    }

    fn int(&mut self, what: &'static str) -> Result<Option<i32>> {
        let negative = self.eat(b'-');
        let start = self.at;
        let mut n: i32 = 0;
        // Nine digits cannot overflow an `i32`. Longer or unusual input takes the slow path below.
        while let Some(digit @ b'0'..=b'9') = self.peek()
            && self.at - start < 9
        {
            n = n * 10 + (digit - b'0') as i32;
            self.at += 1;
        }
        if self.at > start
            && let Some(b',' | b'}') = self.peek()
        {
            return Ok(Some(if negative { -n } else { n }));
        }
        self.at = start - negative as usize;
        match self.scalar(what)? {
            None => Ok(None),
            Some(text) => text.parse().map_or_else(|_| bad(what), |n| Ok(Some(n))),
        }
    }

    /// Parses a language name or number. An unknown language becomes `OTHER` instead of an error.
    fn language(&mut self) -> Result<u8> {
        let text = self.scalar("language is not text")?;
        Ok(language_code(text.as_deref().unwrap_or_default()))
    }

    fn ext(&mut self, ext: &mut Ext<'a>) -> Result<()> {
        ext.0.clear();
        ext.0.reserve(EXT_FIELDS);
        if self.peek() == Some(b'n') {
            return if self.word() == "null" { Ok(()) } else { bad("extFields is not an object") };
        }
        if self.eat(b'[') {
            self.blanks(); // PHP writes an empty map as []
            return if self.eat(b']') { Ok(()) } else { bad("extFields is not an object") };
        }
        let mut more = self.open()?;
        while more {
            match self.plain_member() {
                Some((key, value)) => ext.0.push((Cow::Borrowed(key), Cow::Borrowed(value))),
                None => self.member_slow_path(ext)?,
            }
            if ext.0.len() > crate::command_types::EXT_FIELDS_MAX {
                return bad(crate::command_types::TOO_MANY_FIELDS);
            }
            more = self.more()?;
        }
        Ok(())
    }

    /// The slow path for an ext field in any form. It is never inlined: if it shared one `push` with the fast path,
    /// plain members would be assembled on the stack first.
    #[inline(never)]
    fn member_slow_path(&mut self, ext: &mut Ext<'a>) -> Result<()> {
        let key = self.key()?;
        if let Some(value) = self.scalar("a value of extFields is not text")? {
            ext.0.push((key, value));
        }
        Ok(())
    }

    /// Skips a value of any type, without recursion. Brackets must match, but the structure between them is not
    /// validated.
    fn skip(&mut self) -> Result<()> {
        let mut open = [0; DEPTH_MAX];
        let mut depth = 0;
        loop {
            self.blanks();
            match self.peek() {
                Some(bracket @ (b'{' | b'[')) => {
                    let Some(slot) = open.get_mut(depth) else { return bad("nested too deep") };
                    *slot = bracket + 2; // In ASCII, the closing bracket is the opening one plus 2.
                    depth += 1;
                    self.at += 1;
                    continue;
                }
                Some(bracket @ (b'}' | b']')) if depth > 0 => {
                    if bracket != open[depth - 1] {
                        return bad("brackets do not match");
                    }
                    depth -= 1;
                    self.at += 1;
                }
                Some(b',' | b':') if depth > 0 => {
                    self.at += 1;
                    continue;
                }
                _ => {
                    self.scalar("unreadable value")?;
                }
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}

fn is_number(word: &[u8]) -> bool {
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    digits.first().is_some_and(u8::is_ascii_digit)
        && digits.iter().all(|b| matches!(b, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'))
}

/// The `extFields` of a header that is being written.
pub struct ExtWriter<'o> {
    out: &'o mut Vec<u8>,
    open: bool,
}

impl ExtWriter<'_> {
    /// Adds one field. It is inlined so that a literal key and a known value type compile to little more than a copy.
    #[inline(always)]
    pub fn field(&mut self, key: &str, value: &Value<'_>) {
        self.key(key);
        let out = &mut *self.out;
        match value {
            Value::Str(text) => push_text(out, text),
            Value::I64(n) => push_quoted(out, itoa::Buffer::new().format(*n)),
            Value::U64(n) => push_quoted(out, itoa::Buffer::new().format(*n)),
            Value::Bool(b) => push_quoted(out, if *b { "true" } else { "false" }),
        }
    }

    /// Adds a field whose value `write` appends. The value must need no escape.
    #[inline(always)]
    pub fn plain_field(&mut self, key: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.key(key);
        self.out.push(b'"');
        write(self.out);
        self.out.push(b'"');
    }

    #[inline(always)]
    fn key(&mut self, key: &str) {
        let out = &mut *self.out;
        if std::mem::replace(&mut self.open, true) {
            out.push(b',');
        } else {
            out.extend_from_slice(b",\"extFields\":{");
        }
        if key.bytes().any(needs_escape) {
            push_text(out, key)
        } else {
            push_quoted(out, key)
        }
        out.push(b':');
    }
}

/// Appends the JSON header, with its keys in Java's (alphabetical) order. `remark` and `extFields` are omitted if there
/// are none.
pub(crate) fn write(
    out: &mut Vec<u8>,
    (code, flag, opaque): (i32, i32, i32),
    remark: Option<&str>,
    ext: impl FnOnce(&mut ExtWriter<'_>),
) {
    out.reserve(512); // Enough for most headers.
    out.extend_from_slice(b"{\"code\":");
    push_int(out, code);
    let mut fields = ExtWriter { out, open: false };
    ext(&mut fields);
    if fields.open {
        out.push(b'}');
    }
    out.extend_from_slice(b",\"flag\":");
    push_int(out, flag);
    out.extend_from_slice(b",\"language\":\"JAVA\",\"opaque\":");
    push_int(out, opaque);
    if let Some(remark) = remark {
        out.extend_from_slice(b",\"remark\":");
        push_text(out, remark);
    }
    out.extend_from_slice(b",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":");
    push_int(out, crate::command_types::VERSION);
    out.push(b'}');
}

#[inline(always)]
fn push_int(out: &mut Vec<u8>, n: i32) {
    match n {
        0..=9 => out.push(b'0' + n as u8),
        _ => out.extend_from_slice(itoa::Buffer::new().format(n).as_bytes()),
    }
}

/// Appends `text` in quotes. The text must need no escaping.
#[inline(always)]
fn push_quoted(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_string::next_escape;

    /// Scanning by words or blocks must find the same characters as scanning byte by byte, at any position and with any
    /// neighbours.
    #[test]
    fn word_scans_agree_with_byte_scans() {
        let special = [b'"', b'\\', 0, 1, 0x1F, 0x20, 0x21, 0x22, 0x23, 0x5B, 0x5D, 0x7F, 0x80, 0xA2, 0xDC, 0xFF, b'a'];
        let mut seed = 5u64;
        for _ in 0..100_000 {
            let mut bytes = [b'x'; 21];
            for _ in 0..3 {
                seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
                bytes[(seed >> 40) as usize % 21] = special[(seed >> 20) as usize % special.len()];
            }
            let escape = bytes.iter().position(|&b| b < 0x20 || b == b'"' || b == b'\\');
            assert_eq!(next_escape(&bytes, 0), escape, "{bytes:?}");
            let mut parser = Parser { text: "", bytes: &bytes, at: 0, block: 0, marks: marks_from(&bytes, 0) };
            for at in 0..bytes.len() {
                parser.at = at;
                let stop = bytes[at..].iter().position(|&b| b == b'"' || b == b'\\').map(|n| at + n);
                assert_eq!(parser.string_stop().ok(), stop, "{bytes:?} from {at}");
            }
        }
    }
}
