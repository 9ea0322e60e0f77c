//! Parses the PROXY protocol header (versions 1 and 2), in which a load balancer passes the client's address.
use ppp::{PartialResult, v1, v2};
use std::net::SocketAddr;

const V1_BYTES_MAX: usize = 107;
const V2_BYTES_MAX: usize = 4096;
const HTTP2_PREFACE: &[u8] = b"PRI";

/// Returns the header's length (0 if there is no header) and the client address in it. Returns `None` if more bytes are
/// needed.
pub(crate) fn parse(bytes: &[u8]) -> Result<Option<(usize, Option<SocketAddr>)>, &'static str> {
    const BAD: &str = "an invalid PROXY protocol header";
    // The first byte is enough to detect a header: no remoting frame or TLS record starts with `P` or `\r`.
    match bytes.first() {
        None => Ok(None),
        Some(b'P') if bytes.starts_with(HTTP2_PREFACE) => Ok(Some((0, None))),
        Some(b'P') => {
            let Some(end) = bytes.iter().take(V1_BYTES_MAX).position(|byte| *byte == b'\n') else {
                return if bytes.len() < V1_BYTES_MAX { Ok(None) } else { Err(BAD) };
            };
            let client = match v1::Header::try_from(&bytes[..=end]).map_err(|_| BAD)?.addresses {
                v1::Addresses::Tcp4(from) => Some((from.source_address, from.source_port).into()),
                v1::Addresses::Tcp6(from) => Some((from.source_address, from.source_port).into()),
                v1::Addresses::Unknown => None,
            };
            Ok(Some((end + 1, client)))
        }
        Some(b'\r') => match v2::Header::try_from(bytes) {
            Ok(header) => {
                let client = match header.addresses {
                    _ if header.command == v2::Command::Local => None,
                    v2::Addresses::IPv4(from) => Some((from.source_address, from.source_port).into()),
                    v2::Addresses::IPv6(from) => Some((from.source_address, from.source_port).into()),
                    v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
                };
                Ok(Some((header.len(), client)))
            }
            Err(error) if error.is_incomplete() && bytes.len() < V2_BYTES_MAX => Ok(None),
            Err(_) => Err(BAD),
        },
        Some(_) => Ok(Some((0, None))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_in_any_pieces() {
        let v1 = b"PROXY TCP4 10.1.2.3 10.0.0.1 4000 10911\r\n".to_vec();
        let v2 = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], &[10, 1, 2, 3, 10, 0, 0, 1, 0x0f, 0xa0, 0, 1]].concat();
        for header in [v1, v2] {
            for cut in 0..header.len() {
                assert_eq!(parse(&header[..cut]), Ok(None), "{cut}");
            }
            let whole = Some((header.len(), Some("10.1.2.3:4000".parse().unwrap())));
            assert_eq!(parse(&[&header[..], &[0, 0xff]].concat()), Ok(whole));
        }
        assert_eq!(parse(b"PROXY UNKNOWN\r\n"), Ok(Some((15, None))));
        assert_eq!(parse(&[0, 0]), Ok(Some((0, None))));
        for bad in [&b"POST / HTTP/1.1\r\n"[..], &[b'P'; 107], &[b'\r'; 16]] {
            assert!(parse(bad).is_err());
        }
    }
}
