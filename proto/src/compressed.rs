//! Decompresses message bodies that clients have compressed.
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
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
        0x200 => Box::new(decode_zstd(stored, bytes_max)?),
        _ if stored.starts_with(&GZIP_MAGIC) => Box::new(flate2::read::MultiGzDecoder::new(stored)),
        _ => Box::new(flate2::read::ZlibDecoder::new(stored)),
    };
    let mut body = Vec::new();
    decoder.take(bytes_max as u64 + 1).read_to_end(&mut body)?;
    if body.len() > bytes_max { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(body) }
}

/// Decodes a Zstandard frame into the decoder's own buffer. A streaming decoder would ignore `bytes_max`, because it
/// returns nothing before it has filled its window, for which a frame may ask 128 MiB.
fn decode_zstd(mut stored: &[u8], bytes_max: usize) -> io::Result<FrameDecoder> {
    let mut decoder = FrameDecoder::new();
    decoder.init(&mut stored).map_err(io::Error::other)?;
    let strategy = BlockDecodingStrategy::UptoBytes(bytes_max + 1);
    let is_finished = decoder.decode_blocks(&mut stored, strategy).map_err(io::Error::other)?;
    if is_finished { Ok(decoder) } else { Err(io::ErrorKind::FileTooLarge.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZSTD: i32 = 0x200;
    const BLOCK_BYTES: usize = 128 << 10;

    /// The start of a Zstandard frame with a window of 64 MiB, whose blocks each repeat one byte.
    fn frame(blocks: usize, is_complete: bool) -> Vec<u8> {
        let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 16 << 3];
        for number in 1..=blocks {
            let repeats = 1 << 1;
            let header = BLOCK_BYTES << 3 | repeats | usize::from(is_complete && number == blocks);
            frame.extend(&header.to_le_bytes()[..3]);
            frame.push(b'x');
        }
        frame
    }

    #[test]
    fn zstd_with_a_large_window_is_decoded_only_up_to_the_limit() {
        let bytes_max = 2 * BLOCK_BYTES;
        assert_eq!(inflate(ZSTD, &frame(2, true), bytes_max).unwrap(), vec![b'x'; bytes_max]);
        // A decoder that went on beyond the limit would find the second frame damaged.
        for stored in [frame(3, true), frame(4, false)] {
            assert_eq!(inflate(ZSTD, &stored, bytes_max).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        }
    }
}
