//! Fetches the list of NameServers from an address server: one HTTP GET, whose response has the list in its first line.
use std::io::{self, ErrorKind};
use std::time::Duration;
use thiserror::Error;
use ureq::Agent;
use uringmq_broker_rules::config::{HostPort, NamesrvAddrs};
use uringmq_config::settings::ConfigValue;
use uringmq_runtime::blocking::on_own_thread;

/// The timeout of the whole HTTP request, including redirects. ureq divides it among a host's addresses, so that an
/// unresponsive address leaves time for the next.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The size limit for the response headers, and separately for the body.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
const REDIRECTS_MAX: u32 = 5;
/// How much of an invalid list is logged.
const SHOWN_CHARS_MAX: usize = 80;

#[derive(Debug, Error)]
pub(super) enum FetchError {
    #[error("no complete response within {TIMEOUT:?}")]
    Timeout,
    #[error("the connection closed before the response was complete")]
    Truncated,
    #[error("the response is longer than {RESPONSE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the response is not HTTP: {0}")]
    NotHttp(String),
    #[error("the response has status {0}, not 200")]
    Status(u16),
    #[error("the response is empty")]
    Empty,
    #[error("the response is not host:port;host:port but {0:?}")]
    NotAList(String),
    #[error(transparent)]
    Other(#[from] io::Error),
}

impl From<ureq::Error> for FetchError {
    fn from(error: ureq::Error) -> Self {
        match error {
            ureq::Error::Timeout(_) => FetchError::Timeout,
            ureq::Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => FetchError::Truncated,
            // The connection closed in the middle of a chunk's size line (chunked transfer encoding).
            ureq::Error::BodyStalled => FetchError::Truncated,
            ureq::Error::BodyExceedsLimit(_) | ureq::Error::LargeResponseHeader(..) => FetchError::TooLong,
            ureq::Error::Protocol(error) => FetchError::NotHttp(error.to_string()),
            other => FetchError::Other(other.into_io()),
        }
    }
}

/// Fetches the NameServer list from `url` on another thread. An empty list is an error.
pub(super) async fn fetch(url: String) -> Result<Vec<HostPort>, FetchError> {
    list_of(&on_own_thread(move || get(&url)).await??)
}

/// Sends an HTTP GET and returns the response body. Blocks for at most [`TIMEOUT`].
fn get(url: &str) -> Result<Vec<u8>, FetchError> {
    let config = Agent::config_builder()
        .proxy(None) // ignore the proxy environment variables
        .timeout_global(Some(TIMEOUT))
        .max_redirects(REDIRECTS_MAX)
        .max_response_header_size(RESPONSE_BYTES_MAX)
        .http_status_as_error(false)
        .user_agent("UringMQ")
        .build();
    let mut response = config.new_agent().get(url).header("Connection", "close").call()?;
    match response.status().as_u16() {
        200 => Ok(response.body_mut().with_config().limit(RESPONSE_BYTES_MAX as u64).read_to_vec()?),
        status => Err(FetchError::Status(status)),
    }
}

fn list_of(body: &[u8]) -> Result<Vec<HostPort>, FetchError> {
    let text = String::from_utf8_lossy(body);
    let line = text.trim().lines().next().ok_or(FetchError::Empty)?;
    let is_name = |at: &HostPort| at.host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c));
    match NamesrvAddrs::read(line) {
        Ok(list) if !list.0.is_empty() && list.0.iter().all(is_name) => Ok(list.0),
        _ => Err(FetchError::NotAList(line.chars().take(SHOWN_CHARS_MAX).collect())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::process::Command;

    const LIST: &str = "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\na:1;b:2";

    /// Starts a server that responds to one request, and returns its URL.
    fn serve(response: &str) -> String {
        let (listener, response) = (TcpListener::bind("127.0.0.1:0").unwrap(), response.to_owned());
        let url = format!("http://{}/", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let _ = socket.write_all(response.as_bytes()); // the client does not read a long response to its end
        });
        url
    }

    fn redirect_to(url: &str) -> String {
        serve(&format!("HTTP/1.1 302 Found\r\nLocation: {url}\r\nContent-Length: 0\r\n\r\n"))
    }

    /// Fetches `url` and returns the NameServer list or the error, as text.
    fn fetched(url: String) -> String {
        block_on(fetch(url)).map_or_else(|error| error.to_string(), |list| NamesrvAddrs(list).show())
    }

    #[test]
    fn only_a_complete_body_is_returned() {
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\na:1\r\n4\r\n;b:2\r\n0\r\n";
        for whole in [LIST, chunked] {
            assert_eq!(fetched(serve(whole)), "a:1;b:2");
            for part in (0..whole.len()).map(|end| &whole[..end]) {
                assert_eq!(fetched(serve(part)), FetchError::Truncated.to_string(), "{part:?}");
            }
        }
        assert_eq!(fetched(serve("HTTP/1.0 200 OK\r\n\r\na:1")), "a:1");
    }

    #[test]
    fn redirects_are_followed_up_to_the_limit() {
        let chain = |redirects| (0..redirects).fold(serve(LIST), |url, _| redirect_to(&url));
        assert_eq!(fetched(chain(REDIRECTS_MAX)), "a:1;b:2");
        assert_eq!(fetched(chain(REDIRECTS_MAX + 1)), "too many redirects");
    }

    #[test]
    fn a_redirect_to_another_scheme_is_an_error() {
        for scheme in ["https", "ftp"] {
            assert!(get(&redirect_to(&serve(LIST).replace("http", scheme))).is_err(), "{scheme}");
        }
    }

    #[test]
    fn errors_name_what_is_wrong_with_the_response() {
        let long = "a".repeat(RESPONSE_BYTES_MAX + 1);
        for (response, expected) in [
            (LIST.replace("200", "503"), "status 503"),
            (LIST.replace("200", "206"), "status 206"),
            ("a.test:9876\n".to_owned(), "not HTTP"),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n".to_owned(), "not HTTP"),
            (format!("HTTP/1.0 200 OK\r\n\r\n{long}"), "longer than 16384 bytes"),
            (format!("HTTP/1.0 200 OK\r\nServer: {long}\r\n\r\na:1"), "longer than 16384 bytes"),
        ] {
            let error = fetched(serve(&response));
            assert!(error.contains(expected), "{error}, not {expected}");
        }
    }

    #[test]
    fn a_silent_server_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(fetched(format!("http://{}/", listener.local_addr().unwrap())), "no complete response within 3s");
    }

    /// Runs another test in a child process, because all tests of a process share its environment.
    #[test]
    fn a_proxy_in_the_environment_is_ignored() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("redirects_are_followed_up_to_the_limit").env_clear().env("ALL_PROXY", serve(""));
        let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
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
