//! Process-wide credentials and TLS settings for connecting to a secured broker.
use crate::support::error::BenchError;
use clap::Args;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, RwLock};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Purpose;

static CURRENT: LazyLock<RwLock<Identity>> = LazyLock::new(|| RwLock::new(Identity::of(Arc::default())));

/// The TLS settings and the credentials with which this process can connect. A run has a few, and never frees them, so
/// that a send need not count a reference.
#[derive(Clone, Copy)]
pub(crate) struct Identity(&'static Arc<Transport>);

impl Identity {
    pub(crate) fn of(transport: Arc<Transport>) -> Identity {
        Identity(Box::leak(Box::new(transport)))
    }

    /// With `tls`, it accepts any certificate.
    pub(crate) fn unverified(user: Option<Credentials>, tls: bool) -> Result<Identity, BenchError> {
        Transport::for_client(user, tls).map(Identity::of).map_err(|error| BenchError::Process(error.to_string()))
    }

    fn current() -> Identity {
        *CURRENT.read().expect("nothing panics under this lock")
    }

    /// Uses it for all later connections and requests of this process.
    pub(crate) fn adopt(self) {
        *CURRENT.write().expect("nothing panics under this lock") = self;
    }

    /// Adopts it while `work` runs.
    pub(crate) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        let before = Identity::current();
        self.adopt();
        let result = work();
        before.adopt();
        result
    }
}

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
        Identity::of(transport).adopt();
        Ok(())
    }
}

/// Signs all requests as `user`. Replaces [`Login::apply`] in tests that configure their own brokers.
pub fn sign_as(user: Credentials) -> Result<(), BenchError> {
    Identity::unverified(Some(user), false).map(Identity::adopt)
}

/// Like [`sign_as`], but also connects by TLS, and accepts any certificate.
pub fn sign_over_tls_as(user: Credentials) -> Result<(), BenchError> {
    Identity::unverified(Some(user), true).map(Identity::adopt)
}

pub(crate) fn uses_tls() -> bool {
    transport().client_tls(Purpose::Remoting).is_some()
}

pub fn transport() -> &'static Arc<Transport> {
    Identity::current().0
}
