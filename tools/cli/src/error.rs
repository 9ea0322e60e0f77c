//! The errors of `uringmq admin`, with the texts that operators see.
use crate::secure::SecureError;
use std::io;
use std::path::PathBuf;
use thiserror::Error;
use uringmq_admin::cluster::{Cluster, Failure};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_security::signature::CredentialsError;
use uringmq_security::tls::TlsError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The exit status after a refusal or a failed check.
pub const FAILED: i32 = 1;
/// The exit status for a command line that cannot work, whatever the state of the cluster.
pub const MISUSED: i32 = 2;
/// The exit status if a server that the subcommand needs has not responded.
const UNREACHABLE: i32 = 3;

/// A flag's value has the wrong form or is out of range.
#[derive(Clone, Debug, Error)]
#[error("--{flag} is '{text}'; {why}")]
pub struct InvalidValue {
    pub flag: String,
    pub text: String,
    pub why: String,
}

#[derive(Debug, Error)]
pub enum Error {
    // Command-line errors
    #[error(transparent)]
    InvalidValue(#[from] InvalidValue),
    /// The flags cannot be used in this combination.
    #[error("{0}")]
    Usage(&'static str),
    /// The flags that select messages are invalid.
    #[error("{}", .0.text)]
    InvalidFilter(Failure),
    #[error("--groupRetryPolicy: {0}")]
    InvalidRetryPolicy(serde_json::Error),
    #[error("--msgTraceEnable true is not supported: only Apache's clients write traces")]
    UnsupportedTrace,
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("{}", with_flag_names(.0))]
    Tls(#[from] TlsError),
    #[error("--{flag}: cannot read '{path}': {cause}")]
    PasswordFile { flag: &'static str, path: String, cause: io::Error },
    #[error("there is no terminal on which to ask for the password; use --{0}")]
    NoTerminal(&'static str),
    #[error("profile {0} does not exist; see profile list")]
    UnknownProfile(String),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Secure(#[from] SecureError),
    #[error(
        "{0} is not a node, so the NameServers and controllers know only the users in their own files; \
         see docs/deploy/security.md"
    )]
    NotANode(String),

    // Errors on standard input and output
    #[error("cannot read the input: {0}")]
    Input(io::Error),
    #[error("standard input is empty, and a message needs a body")]
    InputEmpty,
    #[error("a message must have less than {LARGE_FRAME_BYTES_MAX} bytes")]
    InputTooLarge,
    #[error("line {number}: {why}")]
    BadLine { number: u64, why: String },
    #[error("line {number}: {why} (messages imported before it: {sent}; resume with {flags})")]
    PartlyImported { number: u64, why: String, sent: u64, flags: String },
    #[error("cannot write the result: {0}")]
    Output(io::Error),
    /// The reader of the output has exited, as `head` does. This ends a stream, and is no failure.
    #[error("standard output is closed")]
    OutputClosed,

    // Request errors
    #[error("{}", .0.text)]
    Request(Failure),
    #[error("{} (messages sent before this one: {sent})", .cause.text)]
    PartlySent { cause: Failure, sent: u64 },
    #[error("{} (messages sent before this one: {sent}; the next {others} were in the same request)", .cause.text)]
    BatchNotSent { cause: Failure, sent: u64, others: usize },
    #[error("{} (dead letters redriven so far: {sent})", .cause.text)]
    PartlyRedriven { cause: Failure, sent: u64 },
    #[error("{reason}")]
    NoBrokerResponds { reason: String },

    // Errors caused by the state of the cluster
    #[error("{0}")]
    Refused(&'static str),
    #[error("cluster {0} has no master; see clusterList")]
    NoMaster(String),
    #[error("the controllers have no leader, or {0} is not a member")]
    NoLeader(String),
    #[error("no broker names a controller, and no NameServer is that of a node; give a controller with -a")]
    NoController,
    #[error("the controllers know no replica on {0}; see getSyncStateSet")]
    NoReplicaOn(String),
    #[error("{host} has several replicas, so give one as HOST:PORT: {addresses}")]
    SeveralReplicasOn { host: String, addresses: String },
    #[error("the controllers do not know broker {0}")]
    UnknownToControllers(String),
    #[error("group {0} does not exist")]
    UnknownGroup(String),
    #[error("user {0} does not exist")]
    UnknownUser(String),
    #[error("topic {topic} has no message {id}")]
    NoMessageWithId { topic: String, id: String },
    #[error("topic {topic} has no message at offset {offset} of that queue")]
    NoMessageAtOffset { topic: String, offset: i64 },
    #[error("group {0} has members, whose offsets this would move; leave out -g, or stop them")]
    GroupOnline(String),
    #[error(
        "group {group} has offsets on topic {topic}, which --from would override. Leave out --from to resume, or -g to \
         only read; move the group with resetOffsetByTime; or use --from-if-new"
    )]
    GroupHasOffsets { group: String, topic: String },
    #[error(
        "no other replica of {0} is in the SyncStateSet, so none could be elected without losing messages; \
         -l removes it anyway"
    )]
    LastReplicaInSync(String),
    #[error("{why}. {state}. The command can be repeated")]
    NodesUnchanged { why: String, state: String },
    #[error("{key} is set on {applied}, but does not hold. {why}")]
    SettingDoesNotHold { key: String, applied: String, why: String },
    #[error("{0}. Nothing has changed; say with -a true or -a false whether the slaves get the value too")]
    SlavesInDoubt(String),
    #[error("{0} dead letters could not be sent")]
    NotRedriven(u64),
    #[error("no broker of the group {0} is missing")]
    NotMissing(String),
    #[error("no broker has tiered storage; set tieredStoreUrl")]
    NoTier,
    #[error("nothing of topic {0} is within a grace period; see tier status")]
    NoRemoval(String),
    #[error("nothing was dropped, because that was not confirmed; --yes confirms it")]
    PurgeNotConfirmed,
    #[error("nothing was deleted, because that was not confirmed")]
    DeletionNotConfirmed,
    #[error("the purge of {0} is not finished, and its master keeps trying: {1}")]
    PurgeUnfinished(String, String),
    #[error("the tier has objects that are missing or damaged, or could not be checked")]
    TierDamaged,
    #[error("{failed} of {total} checks failed")]
    ChecksFailed { failed: usize, total: usize },
}

impl Error {
    /// The exit status, if the subcommand has failed before it had a client.
    pub(crate) fn status(&self) -> i32 {
        match self {
            Error::InvalidValue(_)
            | Error::Usage(_)
            | Error::InvalidFilter(_)
            | Error::InvalidRetryPolicy(_)
            | Error::UnsupportedTrace
            | Error::NoTerminal(_)
            | Error::UnknownProfile(_) => MISUSED,
            _ => FAILED,
        }
    }

    /// The exit status of a subcommand that has used this client.
    pub(crate) fn status_with(&self, cluster: &Cluster) -> i32 {
        let is_refusal = matches!(self, Error::Request(Failure { code: Some(_), .. }));
        match self.status() {
            FAILED if !is_refusal && cluster.blames_unreached(&self.to_string()) => UNREACHABLE,
            status => status,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Error::Request(failure)
    }
}

/// Formats a TLS error, replacing the server configuration keys in its text with the matching command-line flags.
fn with_flag_names(error: &TlsError) -> String {
    let flags = [
        ("tls.client.trustCertPath", "--tls-ca"),
        ("tls.client.certPath", "--tls-cert"),
        ("tls.client.keyPath", "--tls-key"),
        ("tls.client.keyPassword", "--tls-key-password-file"),
    ];
    flags.into_iter().fold(error.to_string(), |text, (key, flag)| text.replace(key, flag))
}
