//! `uringmq admin secure`: generates the credentials, certificates and settings that secure a cluster with TLS and ACL.
//! The subcommands beside it change that directory later.
mod certificates;
pub(crate) mod directory;
pub(crate) mod secrets;

use clap::{Args, Subcommand};
use secrets::Secrets;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use thiserror::Error;
use uringmq_admin::cluster::users::NODE_USER;
use uringmq_config::properties;
use uringmq_config::settings::ConfigValue;
use uringmq_config::typed::Unit;
use uringmq_security::hosts::Hosts;
use uringmq_security::networks::Networks;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::TlsError;
use uringmq_security::tls::certificates::{generate_cluster, generate_secret};
use uringmq_security::write_private;

const ADMINISTRATOR: &str = "admin";

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const NODE: &str = "node.pem";
const NODE_KEY: &str = "node.key";
const CLIENT: &str = "client.pem";
const CLIENT_KEY: &str = "client.key";
const TOOLS: &str = "tools.yml";
const SETTINGS: &str = "security.conf";

/// Set up a cluster
#[derive(Args, Debug)]
pub(crate) struct AdminArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
#[command(rename_all = "camelCase")]
enum What {
    /// Write the credentials, certificates and settings of a secured cluster
    Secure(SecureArgs),
    /// Sign the servers' certificate again, to renew it or to add hosts
    RenewCertificate(certificates::RenewArgs),
    /// Replace the CA of a running cluster, in three steps
    ReplaceCa(certificates::ReplaceArgs),
}

#[derive(Args, Debug)]
struct SecureArgs {
    /// A new or empty directory; the settings refer to it by its absolute path
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The servers' host names and addresses, for their certificate and tls.node.hosts
    #[arg(long, value_name = "HOST,HOST", value_delimiter = ',', default_value = "localhost,127.0.0.1", value_parser = host)]
    hosts: Vec<String>,
    /// The addresses or CIDR ranges of the servers and of mqadmin, for nodeAddresses
    #[arg(long, value_name = "CIDR,CIDR", value_parser = Networks::read)]
    nodes: Option<Networks>,
    /// How long the CA and the certificates are valid; the servers' certificate lasts at most 825 days
    #[arg(long, default_value_t = 3650, value_parser = Unit::DAYS.within(1..=36_500u16))]
    days: u16,
}

#[derive(Debug, Error)]
pub enum SecureError {
    #[error("not a host name or an IP address; leave out the port")]
    InvalidHost,
    #[error("the path of --dir is not UTF-8")]
    PathNotUtf8,
    #[error("{0} is not empty; existing credentials are never overwritten")]
    NotEmpty(PathBuf),
    #[error("{path}: {cause}")]
    File { path: PathBuf, cause: io::Error },
    #[error("{0} has no certificate in PEM")]
    NoCertificate(PathBuf),
    #[error("{path} has no valid {key}")]
    NoUser { path: PathBuf, key: &'static str },
    #[error("there is no new CA; run replaceCa begin first")]
    NoNextAuthority,
    #[error("the servers' certificate is still of the old CA; run replaceCa switch first")]
    NotSwitched,
    #[error(transparent)]
    Tls(#[from] TlsError),
}

fn host(text: &str) -> Result<String, SecureError> {
    let text = text.trim();
    let is_host = !text.is_empty() && !text.contains(';') && Hosts::read(text).is_ok();
    if is_host { Ok(text.to_owned()) } else { Err(SecureError::InvalidHost) }
}

/// Runs the subcommand and returns the exit status.
pub(crate) fn main(args: AdminArgs) -> i32 {
    let (name, outcome) = match &args.what {
        What::Secure(args) => ("secure", secure(args)),
        What::RenewCertificate(args) => ("renewCertificate", certificates::renew(args)),
        What::ReplaceCa(args) => ("replaceCa", certificates::replace(args)),
    };
    match outcome {
        Ok(report) => {
            println!("{report}");
            0
        }
        Err(why) => {
            eprintln!("uringmq admin {name}: {why}");
            1
        }
    }
}

fn secure(args: &SecureArgs) -> Result<String, SecureError> {
    let failed = |path: &Path, cause| SecureError::File { path: path.to_owned(), cause };
    let dir = std::path::absolute(&args.dir).map_err(|error| failed(&args.dir, error))?;
    if uringmq_config::settings::file::has_entries(&dir) {
        return Err(SecureError::NotEmpty(dir));
    }
    let made = generate_cluster(&args.hosts, args.days)?;
    let secrets = Secrets {
        administrator: Credentials::new(ADMINISTRATOR, &generate_secret()?),
        inner: Credentials::new(NODE_USER, &generate_secret()?),
    };
    let files = [
        (CA, made.authority.certificate),
        (CA_KEY, made.authority.key),
        (NODE, made.node.certificate),
        (NODE_KEY, made.node.key),
        (CLIENT, made.client.certificate),
        (CLIENT_KEY, made.client.key),
        (TOOLS, secrets.for_tools()),
        (SETTINGS, settings(&dir, args, &secrets)?),
    ];
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(|error| failed(&dir, error))?;
    for (name, text) in files {
        write_private(&dir.join(name), text.as_bytes()).map_err(|error| failed(&dir.join(name), error))?;
    }
    Ok(format!(
        "wrote {}:\n  \
         security.conf           for every node; or append it to the file of every broker, NameServer and controller\n  \
         ca.pem                  for every server and client\n  \
         node.pem, node.key      for every server; except for a node, at this same path\n  \
         tools.yml               the administrator; for --credentials, or mqadmin's conf directory\n  \
         client.pem, client.key  for clients, if you set tls.server.need.client.auth=require\n  \
         ca.key                  for uringmq admin renewCertificate; keep it off the servers\n\
         next: start the servers (uringmq node --security DIR), then run uringmq admin createUser and createAcl (docs/deploy/security.md)",
        dir.display()
    ))
}

fn settings(dir: &Path, args: &SecureArgs, secrets: &Secrets) -> Result<String, SecureError> {
    let dir = dir.to_str().ok_or(SecureError::PathNotUtf8)?;
    let switches = ["authenticationEnabled", "authorizationEnabled", "haTlsEnable", "tls.client.authServer"];
    let mut rows = Vec::from_iter(switches.map(|key| (key, "true".to_owned())));
    rows.extend([
        ("tls.node.hosts", args.hosts.join(",")),
        ("tls.server.mode", "enforcing".to_owned()),
        ("tls.test.mode.enable", "false".to_owned()),
    ]);
    rows.extend(args.nodes.as_ref().map(|nodes| ("nodeAddresses", nodes.show())));
    let mut rows = Vec::from_iter(rows.into_iter().map(|(key, value)| (key.to_owned(), value)));
    rows.extend(secrets.settings());
    for side in ["server", "client"] {
        let files = [("certPath", NODE), ("keyPath", NODE_KEY), ("trustCertPath", CA)];
        rows.extend(files.map(|(key, file)| (format!("tls.{side}.{key}"), format!("{dir}/{file}"))));
    }
    // Start with a line feed, in case this text is appended to a file that does not end with one.
    Ok(format!("\n# Written by `uringmq admin secure`. It holds secrets.\n{}", properties::write(&mut rows)))
}
