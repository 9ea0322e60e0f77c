//! The options that say how to reach a cluster, and the client that they configure.
use crate::error::{Error, Result};
use crate::passwords;
use crate::render::visible;
use clap::Args;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uringmq_admin::cluster::{self, Cluster};
use uringmq_config::settings::ConfigValue;
use uringmq_security::config::TlsMode;
use uringmq_security::hosts::Hosts;
use uringmq_security::signature::{Credentials, CredentialsError};
use uringmq_security::{SecurityConfig, Transport};

/// The NameServer that the commands use without `-n`. `standalone` listens there by default.
pub const NAMESRV_DEFAULT: &str = "127.0.0.1:9876";

/// The options that a profile saves.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[group(skip)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Connection {
    /// The NameServers [default: $NAMESRV_ADDR, or 127.0.0.1:9876]
    #[arg(global = true, short = 'n', long = "namesrvAddr", value_name = "HOST[:PORT];…")]
    pub namesrv_addr: Option<String>,
    /// Sign requests with this file's accessKey and secretKey [default: $ROCKETMQ_HOME/conf/tools.yml]
    #[arg(global = true, long, value_name = "FILE")]
    credentials: Option<String>,
    /// Sign requests as this user, whose password is asked for
    #[arg(global = true, long, value_name = "NAME", conflicts_with = "credentials")]
    user: Option<String>,
    /// A file with the password of that user
    #[arg(global = true, long, value_name = "FILE", requires = "user")]
    user_password_file: Option<String>,
    /// Connect by TLS; without --tls-ca, verify the servers with the system's CAs
    #[arg(global = true, long)]
    tls: bool,
    /// Connect by TLS, and accept any certificate
    #[arg(global = true, long, conflicts_with_all = ["tls_ca", "tls_hosts"])]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tls_insecure: bool,
    /// Connect by TLS, and verify the servers with this CA certificate
    #[arg(global = true, long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// A server's certificate must be valid for one of these hosts [default without --tls-ca: those of -n]
    #[arg(global = true, long, value_name = "HOST,HOST", value_parser = checked_hosts)]
    tls_hosts: Option<String>,
    /// Connect by TLS, and present this client certificate
    #[arg(global = true, long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<String>,
    /// The private key of that certificate
    #[arg(global = true, long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
    /// A file with the password of that key
    #[arg(global = true, long, value_name = "FILE", requires = "tls_key")]
    tls_key_password_file: Option<String>,
}

fn checked_hosts(text: &str) -> std::result::Result<String, String> {
    Hosts::read(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

/// The hosts of a list of NameServers, separated by commas.
fn hosts_of(namesrv: &str) -> String {
    let addresses = cluster::name_servers(namesrv);
    let hosts = addresses.iter().filter_map(|address| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']'])));
    Vec::from_iter(hosts).join(",")
}

impl Connection {
    /// Returns these options, completed from the profile `saved`. Options that belong together (the user and password
    /// file, the client certificate and key, the CA and hosts) all come from the same source.
    pub(crate) fn or(&self, saved: &Self) -> Self {
        let user = if self.credentials.is_some() || self.user.is_some() { self } else { saved };
        let key = if self.tls_cert.is_some() { self } else { saved };
        let trust = if self.tls_ca.is_some() || self.tls_insecure { self } else { saved };
        Connection {
            namesrv_addr: self.namesrv_addr.clone().or_else(|| saved.namesrv_addr.clone()),
            tls: self.tls || saved.tls,
            tls_ca: trust.tls_ca.clone(),
            tls_hosts: self.tls_hosts.clone().or_else(|| trust.tls_hosts.clone()),
            tls_insecure: trust.tls_insecure && self.tls_hosts.is_none(),
            tls_cert: key.tls_cert.clone(),
            tls_key: key.tls_key.clone(),
            tls_key_password_file: key.tls_key_password_file.clone(),
            ..user.clone()
        }
    }

    pub(crate) fn asks_for_password(&self) -> bool {
        self.user.is_some() && self.user_password_file.is_none()
    }

    fn uses_tls(&self) -> bool {
        self.tls || self.tls_insecure || self.tls_ca.is_some() || self.tls_hosts.is_some() || self.tls_cert.is_some()
    }

    /// Whether these options ask for TLS, and name neither a user nor anything to verify or to present.
    pub fn is_anonymous_tls(&self) -> bool {
        let others = [&self.credentials, &self.user, &self.tls_ca, &self.tls_hosts, &self.tls_cert];
        self.tls && others.iter().all(|option| option.is_none())
    }

    /// Returns the profile `saved` with these options, with absolute paths, and with `tls` set if another option
    /// implies it.
    pub(crate) fn to_profile(&self, saved: &Self) -> Self {
        let mut all = self.or(saved);
        all.tls = all.uses_tls();
        if all.tls_insecure {
            all.tls_hosts = None;
        } else if all.tls_hosts.is_none() {
            // A new CA must not end the check of the hosts.
            all.tls_hosts = saved.tls_hosts.clone();
        }
        let Connection { credentials, user_password_file, tls_ca, tls_cert, tls_key, tls_key_password_file, .. } =
            &mut all;
        for path in
            [credentials, user_password_file, tls_ca, tls_cert, tls_key, tls_key_password_file].into_iter().flatten()
        {
            *path = std::path::absolute(&*path).map_or_else(|_| path.clone(), |whole| whole.display().to_string());
        }
        all
    }

    /// Creates the cluster client. `namesrv` is used only if these options name no NameServer.
    pub fn client(&self, namesrv: Option<&str>) -> Result<Cluster> {
        let credentials = self.credentials()?;
        let namesrv = self.namesrv_addr.as_deref().or(namesrv).unwrap_or(NAMESRV_DEFAULT);
        Ok(Cluster::new(namesrv, self.transport(namesrv)?, credentials))
    }

    fn credentials(&self) -> Result<Option<Credentials>> {
        const FLAG: &str = "user-password-file";
        Ok(match (&self.credentials, &self.user, &self.user_password_file) {
            (Some(file), ..) => Some(Credentials::from_file(Path::new(file))?),
            (None, Some(user), Some(path)) => Some(Credentials::new(user, &passwords::from_file(FLAG, path)?)),
            (None, Some(user), None) => {
                Some(Credentials::new(user, &passwords::ask(&format!("Password of {}: ", visible(user)), FLAG)?))
            }
            (None, None, _) => default_credentials(),
        })
    }

    fn transport(&self, namesrv: &str) -> Result<Arc<Transport>> {
        if !self.uses_tls() {
            return Ok(Arc::default());
        }
        let path = |file: &Option<String>| file.as_ref().map(PathBuf::from).unwrap_or_default();
        let mut tls = SecurityConfig::default();
        (tls.mode, tls.outgoing, tls.tls_file) = (TlsMode::Disabled, true, PathBuf::new());
        tls.trusted_for_servers = path(&self.tls_ca);
        tls.client_chain = path(&self.tls_cert);
        tls.client_key = path(&self.tls_key);
        tls.trusts_system = self.tls_ca.is_none() && !self.tls_insecure;
        // A public CA signs for anyone, so its certificate proves nothing without a name.
        if let Some(hosts) = self.tls_hosts.clone().or_else(|| tls.trusts_system.then(|| hosts_of(namesrv))) {
            let hosts = Hosts::read(&hosts).ok().filter(|hosts| !hosts.is_empty());
            tls.node_hosts = hosts.ok_or(Error::Usage("the hosts of the servers' certificates are not valid"))?;
        }
        if let Some(path) = &self.tls_key_password_file {
            tls.client_key_password = passwords::from_file("tls-key-password-file", path)?.as_str().into();
        }
        Ok(Transport::load(&tls)?)
    }
}

/// Reads the credentials from mqadmin's `tools.yml`. A missing file or one without keys, as Apache ships it, causes no
/// warning.
fn default_credentials() -> Option<Credentials> {
    let path = Path::new(&std::env::var_os("ROCKETMQ_HOME")?).join("conf/tools.yml");
    let warn = |error: &CredentialsError| {
        if path.exists() && !matches!(error, CredentialsError::Empty { .. }) {
            eprintln!("warning: {}; requests are not signed", visible(&error.to_string()));
        }
    };
    Credentials::from_file(&path).inspect_err(warn).ok()
}
