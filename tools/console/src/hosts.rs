//! The names under which a server's HTTP port responds. A web page whose name was made to resolve to this host (DNS
//! rebinding) passes the browser's same-origin rule, but its requests still carry that name in `Host`.
use hyper::header::HOST;
use hyper::{HeaderMap, Uri};
use std::net::IpAddr;

const ANY: &str = "*";

pub(crate) enum AllowedHosts {
    Any,
    /// Only the listed names, plus `localhost` and IP addresses, which DNS rebinding cannot use.
    Listed(Vec<String>),
}

impl AllowedHosts {
    /// `list` is the value of `consoleAllowedHosts`.
    pub(crate) fn new(list: &str, bound: IpAddr) -> Self {
        let items = Vec::from_iter(list.split([',', ';', ' ']).filter(|item| !item.is_empty()));
        if items.contains(&ANY) || (items.is_empty() && !bound.to_canonical().is_loopback()) {
            return AllowedHosts::Any;
        }
        AllowedHosts::Listed(items.into_iter().filter_map(host_of).collect())
    }

    /// Whether the request's `Host` is allowed. A request without `Host` is allowed, because it does not come from a
    /// browser.
    pub(crate) fn admits(&self, headers: &HeaderMap) -> bool {
        let AllowedHosts::Listed(names) = self else { return true };
        let fits_pattern =
            |host: &str| host.split_once('.').is_some_and(|(_, rest)| names.contains(&format!("*.{rest}")));
        let is_allowed = |host: String| {
            host == "localhost" || host.parse::<IpAddr>().is_ok() || names.contains(&host) || fits_pattern(&host)
        };
        headers.get_all(HOST).iter().all(|value| value.to_str().ok().and_then(host_of).is_some_and(is_allowed))
    }
}

/// The host of `host`, `host:port` or a URL, in lower case.
fn host_of(text: &str) -> Option<String> {
    Some(text.parse::<Uri>().ok()?.host()?.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase())
}
