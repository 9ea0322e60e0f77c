//! Safeguards for security settings: secrets are never shown, and a misspelt or misplaced key that enables protection
//! prevents startup. Ignoring such a key would start an unprotected server that its operator believes to be protected.
use super::refused::Refused;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const BROKER_ONLY: &str = "only a broker has this key, and it is spelt aclEnable; see docs/deploy/security.md";

macro_rules! misspelt {
    ($rule:ident $key:literal $value:literal) => {
        Refused::$rule(
            $key,
            $value,
            concat!("the key is misspelt: write ", $key, ", in this case and with no invisible character"),
        )
    };
}

/// Security settings that prevent startup if the server does not recognize the key exactly as it is written.
pub(crate) const REFUSED_SECURITY_SETTINGS: &[Refused] = &[
    Refused::when("aclEnable", "true", BROKER_ONLY),
    misspelt!(when "authenticationEnabled" "true"),
    misspelt!(when "authorizationEnabled" "true"),
    misspelt!(when "haTlsEnable" "true"),
    misspelt!(unless "nodeAddresses" ""),
    misspelt!(when "tls.enable" "true"),
    misspelt!(when "tls.client.authServer" "true"),
    misspelt!(when "tls.server.authClient" "true"),
    misspelt!(when "tls.server.mode" "enforcing"),
    misspelt!(when "tls.server.need.client.auth" "require"),
    misspelt!(when "useTLS" "true"),
];

/// The mask that replaces a secret in all output.
pub const HIDDEN: &str = "******";

/// Whether a key holds a secret. Only the name is examined, so ignored, unknown and misspelt keys are covered too.
pub fn is_secret(key: &str) -> bool {
    const PARTS: [&str; 6] = ["password", "secret", "token", "credential", "authenticationuser", "exporterheader"];
    let key = key.to_ascii_lowercase();
    PARTS.iter().any(|part| key.contains(part))
}

/// Returns the value for display, masked if it is a secret.
pub fn shown<'a>(key: &str, value: &'a str) -> &'a str {
    // Search the value for `"password"`, because the JSON of `socksProxyConfig` may hold one.
    let is_in_value = value.contains("\"password\"") || is_url_with_secret(key, value);
    if !value.is_empty() && (is_secret(key) || is_in_value) { HIDDEN } else { value }
}

/// Whether the value is a URL with a secret in its user part or its options. Such a URL is rejected, but the error
/// message must not print it.
fn is_url_with_secret(key: &str, value: &str) -> bool {
    let options = value.split_once('?').map_or("", |(_, options)| options).replace("credentials=instance", "");
    (key.ends_with("Url") || key.ends_with("Endpoint")) && (value.contains('@') || is_secret(&options))
}

pub(super) fn hide(key: &str, value: &mut String) {
    if shown(key, value) == HIDDEN {
        HIDDEN.clone_into(value);
    }
}

/// A warning if every user of the machine can read this file, which holds a secret.
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub fn world_readable_warning(path: &Path) -> Option<String> {
    let is_readable = std::fs::metadata(path).ok()?.permissions().mode() & 0o004 != 0;
    is_readable.then(|| format!("{} holds a secret, and every user can read it; run chmod o-r on it", path.display()))
}
