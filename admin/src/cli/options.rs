//! The options that all subcommands share, and the client that they configure.
use super::error::Result;
use super::flags::{OptionalFlag, Parsed, within};
use crate::cluster::Cluster;
use clap::Args;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use uringmq_security::config::TlsMode;
use uringmq_security::signature::Credentials;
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
    /// Print JSON; a stream has one object a line
    #[arg(global = true, long)]
    pub json: bool,
    /// Sign with its accessKey and secretKey [default: $ROCKETMQ_HOME/conf/tools.yml]
    #[arg(global = true, long, value_name = "FILE")]
    credentials: Option<String>,
    /// Connect by TLS; without --tls-ca, take any certificate
    #[arg(global = true, long)]
    tls: bool,
    /// Connect by TLS, and verify the servers with this authority
    #[arg(global = true, long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// Connect by TLS, and show this certificate
    #[arg(global = true, long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<String>,
    /// Its key
    #[arg(global = true, long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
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
            // Apache ships this file without keys.
            None => std::env::var_os("ROCKETMQ_HOME")
                .and_then(|home| Credentials::from_file(&Path::new(&home).join("conf/tools.yml")).ok()),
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
        Ok(Transport::load(&tls)?)
    }
}
