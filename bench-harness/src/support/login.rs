//! Process-wide credentials and TLS settings for connecting to a secured broker.
use crate::support::error::BenchError;
use clap::Args;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Purpose;

static TRANSPORT: OnceLock<Arc<Transport>> = OnceLock::new();

#[derive(Args, Debug)]
pub(crate) struct Login {
    /// Sign requests with the accessKey and secretKey of this file, which has the form of mqadmin's tools.yml
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Connect by TLS; without --credentials, any certificate is accepted
    #[arg(long)]
    tls: bool,
    /// Connect by TLS, and verify the server with the CA certificates in this file
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
}

impl Login {
    pub(crate) fn apply(self) -> Result<(), BenchError> {
        if self.tls && self.credentials.is_some() && self.tls_ca.is_none() {
            let why = "an impostor could replay signed requests; name the server's CA with --tls-ca";
            return Err(BenchError::Process(why.to_owned()));
        }
        let open = || {
            let credentials = self.credentials.as_deref().map(Credentials::from_file).transpose();
            let credentials = credentials.map_err(io::Error::other)?;
            match self.tls_ca {
                Some(authority) => Transport::for_verifying_client(credentials, authority),
                None => Transport::for_client(credentials, self.tls),
            }
            .map_err(io::Error::other)
        };
        let transport = open().map_err(BenchError::io("--credentials or --tls-ca"))?;
        TRANSPORT.get_or_init(|| transport);
        Ok(())
    }
}

/// Signs all requests as `user`. Replaces [`Login::apply`] in tests that configure their own brokers.
pub fn sign_as(user: Credentials) -> Result<(), BenchError> {
    let transport = Transport::for_client(Some(user), false).map_err(|error| BenchError::Process(error.to_string()))?;
    TRANSPORT.get_or_init(|| transport);
    Ok(())
}

/// Like [`sign_as`], but also connects by TLS, and accepts any certificate.
pub fn sign_over_tls_as(user: Credentials) -> Result<(), BenchError> {
    let transport = Transport::for_client(Some(user), true).map_err(|error| BenchError::Process(error.to_string()))?;
    TRANSPORT.get_or_init(|| transport);
    Ok(())
}

pub(crate) fn uses_tls() -> bool {
    transport().client_tls(Purpose::Remoting).is_some()
}

pub fn transport() -> &'static Arc<Transport> {
    TRANSPORT.get_or_init(Arc::default)
}
