//! Fetches the list of NameServers from an address server: one HTTP GET, whose response has the list in its first line.
use super::resolve::resolve;
use crate::config::{HostPort, NamesrvAddrs};
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};
use glommio::net::TcpStream;
use glommio::timer::sleep;
use httparse::Status;
use std::time::Duration;
use uringmq_proto::settings::ConfigValue;

/// For the whole exchange.
const TIMEOUT: Duration = Duration::from_secs(3);
/// For each of the server's addresses, so that a silent one leaves time for the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
/// Of a line that is no list, for the log.
const SHOWN_CHARS_MAX: usize = 80;

/// At least one NameServer, or the reason for a log line.
pub(super) async fn fetch(at: &HostPort, path: &str) -> Result<Vec<HostPort>, String> {
    let late = async {
        sleep(TIMEOUT).await;
        Err(format!("no complete response within {TIMEOUT:?}"))
    };
    list_of(&future::or(get(at, path), late).await?)
}

async fn connect(at: &HostPort) -> Result<TcpStream, String> {
    let mut why = String::new();
    for addr in resolve(at).await? {
        match TcpStream::connect_timeout(addr, CONNECT_TIMEOUT).await {
            Ok(stream) => return Ok(stream),
            Err(e) => why = format!("cannot connect to {addr}: {}", std::io::Error::from(e)),
        }
    }
    Err(why)
}

async fn get(at: &HostPort, path: &str) -> Result<Vec<u8>, String> {
    let mut stream = connect(at).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {at}\r\nUser-Agent: UringMQ\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.map_err(|e| e.to_string())?;
    let (mut received, mut piece) = (Vec::new(), vec![0; RESPONSE_BYTES_MAX]);
    while received.len() <= RESPONSE_BYTES_MAX {
        let count = stream.read(&mut piece).await.map_err(|e| e.to_string())?;
        received.extend_from_slice(&piece[..count]);
        match body_of(&received, count == 0)? {
            Some(body) if received.len() <= RESPONSE_BYTES_MAX => return Ok(body),
            None if count == 0 => return Err("the connection closed before the response was complete".to_owned()),
            _ => {}
        }
    }
    Err(format!("the response is longer than {RESPONSE_BYTES_MAX} bytes"))
}

/// `None` while it is incomplete: a part of a list may look like a list.
fn body_of(received: &[u8], is_closed: bool) -> Result<Option<Vec<u8>>, String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let parsed = head.parse(received).map_err(|e| format!("the response is not HTTP: {e}"))?;
    let Status::Complete(head_bytes) = parsed else { return Ok(None) };
    if let Some(status) = head.code.filter(|status| *status != 200) {
        return Err(format!("the response has status {status}, not 200"));
    }
    let header = |name: &str| head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
    let rest = &received[head_bytes..];
    match (header("transfer-encoding"), header("content-length")) {
        (Some(_), _) => join_chunks(rest),
        (None, Some(length)) => {
            let length = std::str::from_utf8(length.value).ok().and_then(|text| text.parse::<usize>().ok());
            Ok(rest.get(..length.ok_or("its Content-Length is not a number")?).map(<[u8]>::to_vec))
        }
        (None, None) => Ok(is_closed.then(|| rest.to_vec())),
    }
}

fn join_chunks(mut rest: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let mut body = Vec::new();
    while let Status::Complete((start, size)) = httparse::parse_chunk_size(rest).map_err(|e| e.to_string())? {
        if size == 0 {
            return Ok(Some(body));
        }
        let size = size.min(RESPONSE_BYTES_MAX as u64) as usize;
        let Some((chunk, after)) = rest[start..].split_at_checked(size + 2) else { break };
        body.extend_from_slice(chunk.strip_suffix(b"\r\n").ok_or("a chunk is longer than its size")?);
        rest = after;
    }
    Ok(None)
}

fn list_of(body: &[u8]) -> Result<Vec<HostPort>, String> {
    let text = String::from_utf8_lossy(body);
    let line = text.trim().lines().next().ok_or("the response is empty")?;
    let is_name = |at: &HostPort| at.host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c));
    match NamesrvAddrs::read(line) {
        Ok(list) if !list.0.is_empty() && list.0.iter().all(is_name) => Ok(list.0),
        _ => {
            let shown = String::from_iter(line.chars().take(SHOWN_CHARS_MAX));
            Err(format!("the response is not host:port;host:port but {shown:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_body_is_returned() {
        for rest in
            ["Content-Length: 7\r\n\r\na:1;b:2", "transfer-encoding: chunked\r\n\r\n3\r\na:1\r\n4\r\n;b:2\r\n0\r\n"]
        {
            let whole = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
            assert_eq!(body_of(&whole, false), Ok(Some(b"a:1;b:2".to_vec())));
            (0..whole.len()).for_each(|cut| assert_eq!(body_of(&whole[..cut], true), Ok(None), "{cut} of {rest}"));
        }
        let until_closed = |is_closed| body_of(b"HTTP/1.0 200 OK\r\n\r\na:1", is_closed).unwrap();
        assert_eq!((until_closed(false), until_closed(true)), (None, Some(b"a:1".to_vec())));
        assert_eq!(join_chunks(b"ffffffffffffffff\r\na:1\r\n"), Ok(None));
        assert!(join_chunks(b"2\r\na:1\r\n0\r\n").is_err() && join_chunks(b"xyz\r\n").is_err());
    }

    #[test]
    fn the_list_is_the_first_line() {
        let list = list_of(b"\r\n a.test:1;[::1]:2;\r\nanything else").unwrap();
        assert_eq!(NamesrvAddrs(list).show(), "a.test:1;[::1]:2");
        for wrong in [&b""[..], b" \n", b";", b"a", b"a:1;;b:2", b"<b>error:404", b"\xff\x00:1"] {
            assert!(list_of(wrong).is_err(), "{wrong:?}");
        }
    }
}
