//! The credentials and the TLS with which a load reaches a secured broker. They hold for the whole process.
use crate::support::error::BenchError;
use clap::Args;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;

static TRANSPORT: OnceLock<Arc<Transport>> = OnceLock::new();

#[derive(Args, Debug)]
pub(crate) struct Login {
    /// Sign requests with the accessKey and secretKey of this file, which has the form of mqadmin's tools.yml
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Connect by TLS, and take any certificate
    #[arg(long)]
    tls: bool,
}

impl Login {
    pub(crate) fn apply(self) -> Result<(), BenchError> {
        let open = || Transport::client(self.credentials.as_deref().map(Credentials::read).transpose()?, self.tls);
        let transport = open().map_err(|why| BenchError::io("--credentials")(std::io::Error::other(why)))?;
        TRANSPORT.get_or_init(|| transport);
        Ok(())
    }
}

pub(crate) fn transport() -> &'static Arc<Transport> {
    TRANSPORT.get_or_init(Arc::default)
}
