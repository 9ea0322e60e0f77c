//! Small files that nobody edits: a line of JSON, and a line with its CRC-32. All calls block.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};
use std::path::Path;
use tracing::warn;
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_proto::small_file::Envelope;

/// Returns `None` if the file is missing or damaged.
pub fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let value = store_reads::read(path).and_then(|file| Envelope::LastLine.open::<T>(&file));
    if let Some(error) = value.as_ref().err().filter(|error| error.kind() != ErrorKind::NotFound) {
        warn!(path = %path.display(), %error, "ignoring a damaged file");
    }
    value.ok()
}

pub fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let text = Envelope::LastLine.seal(value)?;
    AtomicFile::new(path, path.with_extension("tmp")).create_dir()?.write(&text)?;
    Ok(())
}
