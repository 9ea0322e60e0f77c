//! The passwords of a run of the cluster rig, and a check that they do not leak into the brokers' commit logs.
use serde_json::json;
use std::fmt::Display;
use std::path::Path;
use std::{fs, io};
use uringmq_bench::support::error::BenchError;
use uringmq_security::signature::Credentials;

/// Every password begins with this, and no message contains it.
pub(super) const PASSWORD_PREFIX: &str = "chaos-secret-";
const OPERATOR: &str = "operator";
const NODE: &str = "node";

pub(super) fn password(suffix: impl Display) -> String {
    format!("{PASSWORD_PREFIX}{suffix}")
}

pub(super) fn metrics_token() -> String {
    password("metrics")
}

/// The super user that signs the clients' requests.
pub(super) fn operator() -> Credentials {
    Credentials::new(OPERATOR, &password(OPERATOR))
}

/// Returns the configuration line with the credentials for a server's own requests. Brokers reject notifications from a
/// controller that lacks them.
pub(super) fn node_setting() -> String {
    format!("innerClientAuthenticationCredentials={}\n", json!({"accessKey": NODE, "secretKey": password(NODE)}))
}

/// The lines of a broker's configuration that turn ACL on.
pub(super) fn settings() -> String {
    format!("authenticationEnabled=true\nauthorizationEnabled=true\n{}", operator_setting())
}

pub(super) fn operator_setting() -> String {
    format!("initAuthenticationUser={}\n", json!({"username": OPERATOR, "password": password(OPERATOR)}))
}

/// Returns a violation for each commit log segment, and each saved truncated part of the log, that contains a password.
pub(super) fn leaks(store: &Path) -> Result<Vec<String>, BenchError> {
    let search = || -> io::Result<_> {
        let mut leaks = Vec::new();
        let truncated = fs::read_dir(store.join("cut")).into_iter().flatten();
        for entry in fs::read_dir(store.join("commitlog"))?.chain(truncated) {
            let path = entry?.path();
            if path.is_file() && String::from_utf8_lossy(&fs::read(&path)?).contains(PASSWORD_PREFIX) {
                leaks.push(format!("{} contains a password: search it for {PASSWORD_PREFIX}", path.display()));
            }
        }
        Ok(leaks)
    };
    search().map_err(BenchError::io(format!("searching {} for passwords", store.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_found_among_binary_data() {
        let store = tempfile::tempdir().unwrap();
        assert!(leaks(store.path()).is_err(), "a missing log proves nothing");
        for (found, dir) in ["commitlog", "cut"].map(|name| store.path().join(name)).iter().enumerate() {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("0"), b"\xff\0chaos").unwrap();
            assert_eq!(leaks(store.path()).unwrap().len(), found);
            fs::write(dir.join("1"), [b"\0\xe2", password(7).as_bytes(), b"\xff"].concat()).unwrap();
            assert_eq!(leaks(store.path()).unwrap().len(), found + 1);
        }
    }
}
