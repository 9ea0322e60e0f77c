//! Decompresses message bodies that clients have compressed.
use std::io::{self, Read};

/// The bits of a record's `sys_flag` that name the compression.
const METHOD: i32 = 0x700;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Decompresses the body of a record with this `sys_flag`: zlib, LZ4 or Zstandard from remoting clients, gzip from gRPC
/// clients.
///
/// # Errors
/// Returns `FileTooLarge` if the result would exceed `bytes_max` bytes, and another error kind if `stored` is damaged.
pub fn inflate(sys_flag: i32, stored: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let decoder: Box<dyn Read> = match sys_flag & METHOD {
        0x100 => Box::new(lz4_flex::frame::FrameDecoder::new(stored)),
        0x200 => Box::new(ruzstd::decoding::StreamingDecoder::new(stored).map_err(io::Error::other)?),
        _ if stored.starts_with(&GZIP_MAGIC) => Box::new(flate2::read::MultiGzDecoder::new(stored)),
        _ => Box::new(flate2::read::ZlibDecoder::new(stored)),
    };
    let mut body = Vec::new();
    decoder.take(bytes_max as u64 + 1).read_to_end(&mut body)?;
    if body.len() > bytes_max { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(body) }
}
