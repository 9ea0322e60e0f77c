//! Subcommands for the users and policies of ACL 2.0.
use crate::confirmation::Confirmation;
use crate::error::{Error, Result};
use crate::output::{Output, warn_unless};
use crate::passwords;
use crate::targets::{Changed, Targets};
use clap::{Args, Subcommand};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::users::{Change, Entries, EntryRow, User, UserBody, entry_rows};
use uringmq_proto::codes::request;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Create a user
    CreateUser(PutUserArgs),
    /// Change a user
    UpdateUser(UpdateUserArgs),
    /// Delete a user
    DeleteUser(DeleteUserArgs),
    /// Show a user, with its password
    GetUser(UserArgs),
    /// List the users
    ListUser(ListUserArgs),
    /// Allow or deny actions on resources to a user
    CreateAcl(PutAclArgs),
    /// The same as createAcl
    UpdateAcl(PutAclArgs),
    /// Delete a user's policy, or its entry for a resource
    DeleteAcl(DeleteAclArgs),
    /// Show a user's policy
    GetAcl(PolicyArgs),
    /// List the policies
    ListAcl(ListAclArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::CreateUser(args) => out.finish(args.put(cluster, request::AUTH_CREATE_USER, true, None)?),
            Self::UpdateUser(args) => out.finish(update_user(cluster, args)?),
            Self::DeleteUser(args) => delete_user(cluster, args, out),
            Self::GetUser(args) => out.finish([get_user(cluster, args)?]),
            Self::ListUser(args) => out.finish(list_users(cluster, args)?),
            Self::CreateAcl(args) => out.finish(put_acl(cluster, args, request::AUTH_CREATE_ACL)?),
            Self::UpdateAcl(args) => out.finish(put_acl(cluster, args, request::AUTH_UPDATE_ACL)?),
            Self::DeleteAcl(args) => delete_acl(cluster, args, out),
            Self::GetAcl(args) => out.finish(get_acl(cluster, args)?),
            Self::ListAcl(args) => out.finish(list_acls(cluster, args)?),
        }
    }
}

fn change(cluster: &Cluster, targets: &Targets, change: &Change<'_>) -> Result<Vec<Changed>> {
    Ok(cluster.change_users(targets.masters(cluster)?, targets.replicas(cluster)?, change)?)
}

/// The address of the master that is queried.
fn first_master(cluster: &Cluster, targets: &Targets) -> Result<String> {
    Ok(targets.masters(cluster)?.swap_remove(0).address)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PutUserArgs {
    #[command(flatten)]
    user: UserArgs,
    /// The user's password; without it and --password-file, createUser asks for it
    #[arg(short = 'p', long)]
    password: Option<String>,
    /// A file whose first line is the user's password
    #[arg(long, conflicts_with = "password")]
    password_file: Option<String>,
    /// Normal or Super
    #[arg(id = "userType", short = 't', long)]
    user_type: Option<String>,
}

impl PutUserArgs {
    fn password(&self, asks: bool) -> Result<Option<String>> {
        match (&self.password, &self.password_file) {
            (None, Some(path)) => passwords::from_file("password-file", path).map(Some),
            (None, None) if asks => passwords::ask_new("password-file").map(Some),
            _ => Ok(self.password.clone()),
        }
    }

    fn put(&self, cluster: &Cluster, code: i32, asks: bool, user_status: Option<&str>) -> Result<Vec<Changed>> {
        let password = self.password(asks)?;
        let user_type = self.user_type.as_deref();
        if password.is_none() && user_type.is_none() && user_status.is_none() {
            return Err(Error::Usage("give at least one of -p, -t and -s"));
        }
        let user = UserBody { username: &self.user.username, password: password.as_deref(), user_type, user_status };
        change(cluster, &self.user.targets, &Change::put_user(code, &user)?)
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UpdateUserArgs {
    #[command(flatten)]
    common: PutUserArgs,
    /// Ask for a new password
    #[arg(long, conflicts_with_all = ["password", "password_file"])]
    ask_password: bool,
    /// enable or disable
    #[arg(id = "userStatus", short = 's', long)]
    user_status: Option<String>,
}

fn update_user(cluster: &Cluster, args: &UpdateUserArgs) -> Result<Vec<Changed>> {
    args.common.put(cluster, request::AUTH_UPDATE_USER, args.ask_password, args.user_status.as_deref())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UserArgs {
    #[command(flatten)]
    targets: Targets,
    /// The user
    #[arg(short = 'u', long)]
    username: String,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct DeleteUserArgs {
    #[command(flatten)]
    user: UserArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn delete_user(cluster: &Cluster, args: &DeleteUserArgs, out: &Output<'_>) -> Result<()> {
    let UserArgs { targets, username } = &args.user;
    warn_unless(cluster, get_user(cluster, &args.user));
    let what = format!("user {username}, with its policy");
    args.confirmation.run(&what, out, || change(cluster, targets, &Change::delete_user(username)))
}

fn get_user(cluster: &Cluster, args: &UserArgs) -> Result<User> {
    let master = first_master(cluster, &args.targets)?;
    let user = cluster.query_users(&master, request::AUTH_GET_USER, &[("username", Some(&args.username))])?;
    user.ok_or_else(|| Error::UnknownUser(args.username.clone()))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ListUserArgs {
    #[command(flatten)]
    targets: Targets,
    /// Only names that contain this
    #[arg(short = 'f', long)]
    filter: Option<String>,
}

fn list_users(cluster: &Cluster, args: &ListUserArgs) -> Result<Vec<User>> {
    Ok(cluster.list_users(&first_master(cluster, &args.targets)?, args.filter.as_deref())?)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PutAclArgs {
    #[command(flatten)]
    policy: PolicyArgs,
    /// The resources, as Topic:NAME,Group:PREFIX*
    #[arg(short = 'r', long)]
    resources: String,
    /// The actions, from Pub, Sub, Create, Update, Delete, Get, List and All
    #[arg(short = 'a', long)]
    actions: String,
    /// Allow or Deny
    #[arg(short = 'd', long)]
    decision: String,
    /// Only from these addresses or CIDR ranges
    #[arg(id = "sourceIp", short = 'i', long)]
    source_ip: Option<String>,
    /// Drop the other entries and actions of these resources, as mqadmin does
    #[arg(long)]
    replace: bool,
}

fn put_acl(cluster: &Cluster, args: &PutAclArgs, code: i32) -> Result<Vec<Changed>> {
    let entries = Entries {
        subject: &args.policy.subject,
        policy_type: None,
        resources: &args.resources,
        actions: &args.actions,
        source_ips: args.source_ip.as_deref(),
        decision: &args.decision,
    };
    let put = if args.replace { Change::put_entries } else { Change::amend_entries };
    change(cluster, &args.policy.targets, &put(code, &entries)?)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct DeleteAclArgs {
    #[command(flatten)]
    policy: PolicyArgs,
    /// Only these resources, separated by commas
    #[arg(short = 'r', long)]
    resources: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn delete_acl(cluster: &Cluster, args: &DeleteAclArgs, out: &Output<'_>) -> Result<()> {
    let PolicyArgs { targets, subject } = &args.policy;
    let deletion = Change::delete_entries(subject, None, args.resources.as_deref())?;
    let what = match &args.resources {
        Some(resources) => format!("the entries of {subject} for {resources}"),
        None => format!("the whole policy of {subject}"),
    };
    args.confirmation.run(&what, out, || change(cluster, targets, &deletion))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PolicyArgs {
    #[command(flatten)]
    targets: Targets,
    /// The subject, as User:NAME
    #[arg(short = 's', long)]
    subject: String,
}

fn get_acl(cluster: &Cluster, args: &PolicyArgs) -> Result<Vec<EntryRow>> {
    let master = first_master(cluster, &args.targets)?;
    let acl = cluster.query_users(&master, request::AUTH_GET_ACL, &[("subject", Some(&args.subject))])?;
    Ok(acl.map(entry_rows).unwrap_or_default())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ListAclArgs {
    #[command(flatten)]
    targets: Targets,
    /// Only subjects that contain this
    #[arg(short = 's', long)]
    subject: Option<String>,
    /// Only resources that contain this
    #[arg(short = 'r', long)]
    resource: Option<String>,
}

fn list_acls(cluster: &Cluster, args: &ListAclArgs) -> Result<Vec<EntryRow>> {
    let master = first_master(cluster, &args.targets)?;
    Ok(cluster.list_entries(&master, args.subject.as_deref(), args.resource.as_deref())?)
}
