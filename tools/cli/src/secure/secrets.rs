//! The two users of a security directory.
use super::directory::Directory;
use super::{SETTINGS, SecureError, TOOLS};
use serde_json::json;
use uringmq_config::properties;
use uringmq_security::SecurityConfig;
use uringmq_security::signature::Credentials;

const ADMINISTRATOR_KEY: &str = "initAuthenticationUser";
const INNER_KEY: &str = "innerClientAuthenticationCredentials";

pub(crate) struct Secrets {
    pub administrator: Credentials,
    /// The user that signs the servers' own requests.
    pub inner: Credentials,
}

impl Secrets {
    pub(crate) fn read(dir: &Directory) -> Result<Self, SecureError> {
        let lacks = |key| SecureError::NoUser { path: dir.path_of(SETTINGS), key };
        let mut config = SecurityConfig::default();
        for pair in properties::parse(&dir.read(SETTINGS)?).unwrap_or_default() {
            match pair.key.as_str() {
                ADMINISTRATOR_KEY => config.first_user = pair.value.as_str().into(),
                INNER_KEY => config.inner_user = pair.value.as_str().into(),
                _ => {}
            }
        }
        Ok(Secrets {
            administrator: config.administrator().ok().flatten().ok_or_else(|| lacks(ADMINISTRATOR_KEY))?,
            inner: config.inner().ok().flatten().ok_or_else(|| lacks(INNER_KEY))?,
        })
    }

    /// Writes both users into the directory's settings.
    pub(crate) fn save(&self, dir: &Directory) -> Result<(), SecureError> {
        let edited = properties::edit(&dir.read(SETTINGS)?, &self.settings()).expect("`read` has parsed this file");
        dir.write(SETTINGS, &edited)
    }

    pub(crate) fn save_for_tools(&self, dir: &Directory) -> Result<(), SecureError> {
        dir.write(TOOLS, &self.for_tools())
    }

    pub(super) fn settings(&self) -> [(String, String); 2] {
        let Secrets { administrator, inner } = self;
        [
            (ADMINISTRATOR_KEY, json!({"username": administrator.name(), "password": administrator.secret()})),
            (INNER_KEY, json!({"accessKey": inner.name(), "secretKey": inner.secret()})),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_string()))
    }

    /// The content of `tools.yml`.
    pub(super) fn for_tools(&self) -> String {
        format!("accessKey: {}\nsecretKey: {}\n", self.administrator.name(), self.administrator.secret())
    }
}
