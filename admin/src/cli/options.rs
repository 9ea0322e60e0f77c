//! The options that all subcommands share, and the client that they configure.
use super::error::{Error, Result};
use super::flags::{OptionalFlag, Parsed, within};
use super::render::visible;
use crate::cluster::Cluster;
use clap::Args;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::text_file;
use uringmq_proto::settings::ConfigValue;
use uringmq_security::config::TlsMode;
use uringmq_security::hosts::Hosts;
use uringmq_security::signature::{Credentials, CredentialsError};
use uringmq_security::{SecurityConfig, Transport};

/// The NameServer that the commands use without `-n`. `standalone` listens there by default.
pub const NAMESRV_DEFAULT: &str = "127.0.0.1:9876";

#[derive(Args)]
#[group(skip)]
#[command(next_help_heading = "Common options")]
pub(super) struct CommonOptions {
    /// The NameServers [default: $NAMESRV_ADDR, or 127.0.0.1:9876]
    #[arg(global = true, short = 'n', long = "namesrvAddr", value_name = "HOST:PORT;…")]
    namesrv_addr: Option<String>,
    /// Print JSON; a stream has one object per line
    #[arg(global = true, long)]
    pub json: bool,
    /// Sign requests with this file's accessKey and secretKey [default: $ROCKETMQ_HOME/conf/tools.yml]
    #[arg(global = true, long, value_name = "FILE")]
    credentials: Option<String>,
    /// Connect by TLS; without --tls-ca, accept any certificate
    #[arg(global = true, long)]
    tls: bool,
    /// Connect by TLS, and verify the servers with this CA certificate
    #[arg(global = true, long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// A server's certificate must be valid for one of these hosts
    #[arg(global = true, long, value_name = "HOST,HOST", requires = "tls_ca", value_parser = Hosts::read)]
    tls_hosts: Option<Hosts>,
    /// Connect by TLS, and present this client certificate
    #[arg(global = true, long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<String>,
    /// The private key of that certificate
    #[arg(global = true, long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
    /// A file with the password of that key
    #[arg(global = true, long, value_name = "FILE", requires = "tls_key")]
    tls_key_password_file: Option<String>,
    /// How long to wait for each response [default: 10]
    #[arg(global = true, long, value_name = "SECONDS", value_parser = within(1..=86_400u64))]
    timeout: Option<Parsed<u64>>,
}

impl CommonOptions {
    pub fn client(&self) -> Result<Cluster> {
        let (credentials, transport) = (self.credentials()?, self.transport()?);
        let variable = std::env::var("NAMESRV_ADDR").ok().filter(|text| !text.trim().is_empty());
        let namesrv = self.namesrv_addr.as_deref().or(variable.as_deref()).unwrap_or(NAMESRV_DEFAULT);
        let cluster = Cluster::new(namesrv, transport, credentials);
        if let Some(seconds) = self.timeout.get()? {
            cluster.timeout.set(Duration::from_secs(seconds));
        }
        Ok(cluster)
    }

    fn credentials(&self) -> Result<Option<Credentials>> {
        Ok(match &self.credentials {
            Some(file) => Some(Credentials::from_file(Path::new(file))?),
            None => default_credentials(),
        })
    }

    fn transport(&self) -> Result<Arc<Transport>> {
        if !self.tls && self.tls_ca.is_none() && self.tls_cert.is_none() {
            return Ok(Arc::default());
        }
        let path = |file: &Option<String>| file.as_ref().map(PathBuf::from).unwrap_or_default();
        let mut tls = SecurityConfig::default();
        (tls.mode, tls.outgoing, tls.tls_file) = (TlsMode::Disabled, true, PathBuf::new());
        tls.trusted_for_servers = path(&self.tls_ca);
        tls.client_chain = path(&self.tls_cert);
        tls.client_key = path(&self.tls_key);
        tls.node_hosts = self.tls_hosts.clone().unwrap_or_default();
        if let Some(path) = &self.tls_key_password_file {
            let failed = |cause| Error::PasswordFile { path: path.clone(), cause };
            let text = text_file::read(Path::new(path)).map_err(failed)?;
            tls.client_key_password = text.lines().next().unwrap_or_default().into();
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
