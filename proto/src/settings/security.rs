//! Settings that promise a protection which no server of UringMQ has. Ignoring one would start an open server that its operator
//! believes to be closed, so the broker, the NameServer and the controller all refuse them.
use std::collections::BTreeMap;

const NO_AUTHENTICATION: &str = "this server cannot check who calls, and would let everybody in";
const NO_AUTHORIZATION: &str = "this server cannot check who may do what, and would allow everything";
const NO_TLS: &str = "this server has no TLS, and would send and accept plain text";

/// Key, the value that makes the promise (in any case), and why it cannot be kept.
const PROMISES: [(&str, &str, &str); 8] = [
    ("aclEnable", "true", NO_AUTHENTICATION),
    ("authenticationEnabled", "true", NO_AUTHENTICATION),
    ("authorizationEnabled", "true", NO_AUTHORIZATION),
    ("tls.enable", "true", NO_TLS),
    ("tls.server.authClient", "true", NO_TLS),
    ("tls.server.mode", "enforcing", NO_TLS),
    ("tls.server.need.client.auth", "require", NO_TLS),
    ("useTLS", "true", NO_TLS),
];

/// Whether some value of this key is refused by [`check`].
pub fn is_security_key(key: &str) -> bool {
    PROMISES.iter().any(|(known, ..)| *known == key)
}

/// # Errors
/// The first key among `values` that promises a protection, and the text that follows its value in the message.
pub fn check(values: &BTreeMap<String, String>) -> Result<(), (&'static str, String)> {
    let is_set = |key: &str, value: &str| values.get(key).is_some_and(|given| given.eq_ignore_ascii_case(value));
    match PROMISES.into_iter().find(|(key, value, _)| is_set(key, value)) {
        Some((key, _, why)) => {
            Err((key, format!("is not supported: {why}. Remove the key to run without this protection")))
        }
        None => Ok(()),
    }
}
