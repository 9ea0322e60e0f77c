//! `renewCertificate` and `replaceCa`. They change only the security directory; servers load the copies by themselves.
//!
//! `replaceCa` has three [`Step`]s, so that every host trusts a CA before any certificate is signed by it. The files
//! are its only state: [`NEXT_CA_KEY`] exists from `begin` to `switch`, and `ca.pem` has both CAs until `finish`.
use super::directory::Directory;
use super::{CA, CA_KEY, CLIENT, CLIENT_KEY, NODE, NODE_KEY, SecureError, host};
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use uringmq_config::typed::Unit;
use uringmq_security::tls::certificates::{Authority, Coverage, NODE_DAYS_MAX, Pair};

/// The key of a CA that is already trusted, but does not sign yet.
const NEXT_CA_KEY: &str = "next-ca.key";

#[derive(Args, Debug)]
pub(super) struct RenewArgs {
    /// The directory that `secure` wrote, with its ca.key
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Further host names and addresses for the certificate
    #[arg(long = "addHosts", value_name = "HOST,HOST", value_delimiter = ',', value_parser = host)]
    add_hosts: Vec<String>,
    /// How long the certificate is valid
    #[arg(long, default_value_t = NODE_DAYS_MAX, value_parser = Unit::DAYS.within(1..=NODE_DAYS_MAX))]
    days: u16,
}

#[derive(Args, Debug)]
pub(super) struct ReplaceArgs {
    /// After each step, copy the files that it names to all hosts
    #[arg(value_name = "STEP")]
    step: Step,
    /// The directory that `secure` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// With begin, how long the new CA is valid
    #[arg(long, default_value_t = 3650, value_parser = Unit::DAYS.within(1..=36_500u16))]
    days: u16,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Step {
    /// Add a new CA to ca.pem
    Begin,
    /// Sign new certificates and keys with it
    Switch,
    /// Remove the old CA from ca.pem
    Finish,
}

/// Keeps the key, so that only one file has to be copied.
pub(super) fn renew(args: &RenewArgs) -> Result<String, SecureError> {
    let dir = Directory::open(&args.dir)?;
    let mut hosts = hosts_of(&dir)?;
    for host in &args.add_hosts {
        if !hosts.iter().any(|known| known.eq_ignore_ascii_case(host)) {
            hosts.push(host.clone());
        }
    }
    let node = authority(&dir, CA_KEY)?.sign_node(&hosts, Some(&dir.read(NODE_KEY)?), args.days)?;
    dir.write(NODE, &node.certificate)?;
    Ok(format!(
        "wrote {NODE}, {}\nnext: copy it to every server, which loads it within a second; then run uringmq admin doctor",
        describe(&node)
    ))
}

pub(super) fn replace(args: &ReplaceArgs) -> Result<String, SecureError> {
    let dir = Directory::open(&args.dir)?;
    let has_begun = dir.has(NEXT_CA_KEY) && authority(&dir, NEXT_CA_KEY).is_ok();
    match args.step {
        Step::Begin => {
            if !has_begun {
                add_authority(&dir, args.days)?;
            }
            Ok(format!(
                "{CA} has the old and the new CA\nnext: copy it to every server and client, and restart the clients; then \
                 run uringmq admin doctor, and replaceCa switch"
            ))
        }
        Step::Switch if has_begun => switch(&dir),
        Step::Switch if dir.read(CA)?.matches("BEGIN CERTIFICATE").count() > 1 => Ok(format!(
            "the new CA has signed {NODE} already\nnext: copy it and {NODE_KEY} to every server; then run uringmq admin \
             doctor, and replaceCa finish"
        )),
        Step::Switch => Err(SecureError::NoNextAuthority),
        Step::Finish if has_begun => Err(SecureError::NotSwitched),
        Step::Finish => {
            dir.write(CA, &authority(&dir, CA_KEY)?.to_pair().certificate)?;
            Ok(format!("{CA} has only the CA that signs\nnext: copy it to every server and client"))
        }
    }
}

fn add_authority(dir: &Directory, days: u16) -> Result<(), SecureError> {
    let trusted = dir.read(CA)?;
    let next = Authority::generate(days)?.to_pair();
    dir.write(NEXT_CA_KEY, &next.key)?;
    dir.write(CA, &format!("{}\n{}", trusted.trim_end(), next.certificate))
}

fn switch(dir: &Directory) -> Result<String, SecureError> {
    let next = authority(dir, NEXT_CA_KEY)?;
    let node = next.sign_node(&hosts_of(dir)?, None, NODE_DAYS_MAX)?;
    let client = next.sign_client()?;
    for (name, text) in
        [(NODE_KEY, &node.key), (NODE, &node.certificate), (CLIENT_KEY, &client.key), (CLIENT, &client.certificate)]
    {
        dir.write(name, text)?;
    }
    dir.rename(NEXT_CA_KEY, CA_KEY)?;
    Ok(format!(
        "wrote {NODE_KEY} and {NODE}, {}\nnext: copy both to every server, and {CLIENT} and {CLIENT_KEY} to the clients \
         that use them; then run uringmq admin doctor, and replaceCa finish",
        describe(&node)
    ))
}

fn authority(dir: &Directory, key_file: &str) -> Result<Authority, SecureError> {
    Ok(Authority::open(&dir.read(CA)?, &dir.read(key_file)?)?)
}

fn hosts_of(dir: &Directory) -> Result<Vec<String>, SecureError> {
    let coverage = Coverage::of(&dir.read(NODE)?).ok_or_else(|| SecureError::NoCertificate(dir.path_of(NODE)))?;
    Ok(coverage.hosts)
}

fn describe(node: &Pair) -> String {
    let coverage = Coverage::of(&node.certificate).expect("it was verified");
    format!("valid until {} for {}", coverage.end, coverage.hosts.join(","))
}
