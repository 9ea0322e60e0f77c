//! Clips long log lines. Many lines quote a client's text, which can be as large as a frame, so this is done for all of
//! them here, and not where they are logged.
use crate::config::LogFormat;
use serde_json::Value;
use std::borrow::Cow;
use std::io::{self, Write};

/// The most bytes that are kept of a text line, or of each string of a JSON line.
const KEPT_BYTES_MAX: usize = 8 << 10;
/// How many of those come from the end, where a line often has its error.
const END_BYTES: usize = 1 << 10;

/// Leaves out the middle of a long text.
pub(super) fn clip(text: &str) -> Cow<'_, str> {
    if text.len() <= KEPT_BYTES_MAX {
        return text.into();
    }
    let gap = text.floor_char_boundary(KEPT_BYTES_MAX - END_BYTES)..text.ceil_char_boundary(text.len() - END_BYTES);
    format!("{}[{} bytes left out]{}", &text[..gap.start], gap.len(), &text[gap.end..]).into()
}

fn clip_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = clip(text).into_owned(),
        Value::Object(fields) => fields.values_mut().for_each(clip_strings),
        _ => {}
    }
}

/// Writes to `out`. Each write must be one whole line, as those of `tracing_subscriber` are.
pub(super) struct Clipping<W> {
    pub out: W,
    pub format: LogFormat,
}

impl<W: Write> Write for Clipping<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if line.len() <= KEPT_BYTES_MAX {
            return self.out.write_all(line).map(|()| line.len());
        }
        let clipped = match self.format {
            LogFormat::Text => clip(&String::from_utf8_lossy(line)).into_owned(),
            LogFormat::Json => {
                let mut event = serde_json::from_slice(line)?;
                clip_strings(&mut event);
                format!("{event}\n")
            }
        };
        self.out.write_all(clipped.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn written(format: LogFormat, line: &str) -> String {
        let mut writer = Clipping { out: Vec::new(), format };
        writer.write_all(line.as_bytes()).unwrap();
        String::from_utf8(writer.out).unwrap()
    }

    #[test]
    fn a_long_text_line_keeps_its_start_and_its_end() {
        let longest = "x".repeat(KEPT_BYTES_MAX);
        assert_eq!(written(LogFormat::Text, &longest), longest);
        let clipped = written(LogFormat::Text, &format!("start{} end\n", "é".repeat(100_000)));
        assert!(clipped.starts_with("starté") && clipped.ends_with("é end\n"));
        assert!(clipped.contains("é[191820 bytes left out]é"), "{clipped}");
    }

    #[test]
    fn a_long_json_line_stays_json_with_all_its_fields() {
        let event = json!({"text": "\"".repeat(100_000), "span": {"name": "x".repeat(100_000)}, "error": "why"});
        let clipped = written(LogFormat::Json, &format!("{event}\n"));
        assert!(clipped.len() < 4 * KEPT_BYTES_MAX && clipped.ends_with("}\n"));
        assert_eq!(serde_json::from_str::<Value>(&clipped).unwrap()["error"], "why");
    }
}
