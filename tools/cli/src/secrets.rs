//! `replacePassword`: changes a user of the security directory, first in the cluster and then in the files. It signs as
//! the nodes' user of those files, which stays valid, so it can be repeated after an interruption.
use crate::error::{Error, Result};
use crate::output::Output;
use crate::secure::directory::Directory;
use crate::secure::secrets::Secrets;
use crate::targets::Changed;
use clap::{Args, Subcommand, ValueEnum};
use std::collections::BTreeSet;
use std::path::PathBuf;
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::users::{Change, NODE_USER, UserBody};
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::codes::request;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::certificates::generate_secret;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Give the administrator or the nodes a new random password, in the cluster and in the security directory
    ReplacePassword(ReplaceArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ReplaceArgs {
    /// Whose password
    #[arg(id = "USER")]
    user: Holder,
    /// The directory that `secure` wrote
    #[arg(long)]
    dir: PathBuf,
}

#[derive(Clone, Copy, ValueEnum)]
enum Holder {
    /// The user of tools.yml
    Administrator,
    /// The user that signs the nodes' own requests
    Nodes,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let Self::ReplacePassword(args) = self;
        let dir = Directory::open(&args.dir)?;
        let secrets = Secrets::read(&dir)?;
        let as_node = cluster.signing_as(secrets.inner.clone());
        let outcome = check_all_are_nodes(&as_node).and_then(|()| match args.user {
            Holder::Administrator => replace_administrator(&as_node, &dir, secrets),
            Holder::Nodes => replace_inner(&as_node, &dir, secrets),
        });
        cluster.take_over(as_node);
        let (changed, next_step) = outcome?;
        out.finish(changed)?;
        out.note(&next_step);
        Ok(())
    }
}

fn check_all_are_nodes(cluster: &Cluster) -> Result<()> {
    for broker in cluster.brokers()? {
        if !cluster.is_node(&broker.address)? {
            return Err(Error::NotANode(broker.address));
        }
    }
    Ok(())
}

fn replace_administrator(cluster: &Cluster, dir: &Directory, old: Secrets) -> Result<(Vec<Changed>, String)> {
    let administrator = Credentials::new(old.administrator.name(), &generate_secret()?);
    let changed = put_in_all_groups(cluster, request::AUTH_UPDATE_USER, &administrator)?;
    let new = Secrets { administrator, ..old };
    new.save_for_tools(dir)?;
    new.save(dir)?;
    Ok((changed, "tools.yml has the new password. Copy security.conf to every host; no restart is needed".to_owned()))
}

/// The nodes get a user of another name, so that the old one stays valid while they restart in turn.
fn replace_inner(cluster: &Cluster, dir: &Directory, old: Secrets) -> Result<(Vec<Changed>, String)> {
    let inner = Credentials::new(&format!("{NODE_USER}-{}", RandomId::generate()), &generate_secret()?);
    let changed = put_in_all_groups(cluster, request::AUTH_CREATE_USER, &inner)?;
    // If this command was interrupted or its last step was left out, more than one former user exists.
    let mut former = BTreeSet::from([old.inner.name().to_owned()]);
    for master in cluster.masters_of(None)? {
        former.extend(cluster.users_of_nodes(&master.address)?);
    }
    former.remove(inner.name());
    let deletions = Vec::from_iter(former.iter().map(|name| format!("uringmq admin deleteUser -u {name}")));
    let next_step = format!(
        "copy security.conf to every host, and restart the nodes in turn. The old password stays valid until you then \
         run: {}",
        deletions.join("; ")
    );
    Secrets { inner, ..old }.save(dir)?;
    Ok((changed, next_step))
}

fn put_in_all_groups(cluster: &Cluster, code: i32, user: &Credentials) -> Result<Vec<Changed>> {
    let masters = cluster.masters_of(None)?;
    if masters.is_empty() || cluster.is_partial.get() {
        return Err(Error::Refused("each broker group needs a master; nothing has changed"));
    }
    let body =
        UserBody { username: user.name(), password: Some(user.secret()), user_type: Some("Super"), user_status: None };
    let change = Change::put_user(code, &body)?;
    let change = if code == request::AUTH_UPDATE_USER { change.for_initial_user() } else { change };
    Ok(cluster.change_users(masters, cluster.brokers()?, &change)?)
}
