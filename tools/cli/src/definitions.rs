//! `dump` and `apply`: a cluster's topics, groups, users, policies and group settings as one YAML file.
use crate::error::Result;
use crate::output::{Output, write};
use crate::targets::cluster_or_only;
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};
use uringmq_admin::cluster::holdings::definitions::{Definitions, Options, Plan, Sites, dump};
use uringmq_admin::cluster::users::is_made_for_nodes;
use uringmq_admin::cluster::{Cluster, Failure};

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Print the topics, groups, users, policies and group settings as YAML, without passwords
    Dump(ClusterArgs),
    /// Make the cluster what such a file defines
    Apply(ApplyArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ClusterArgs {
    /// The cluster [default: the only cluster]
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ApplyArgs {
    /// The YAML file, or - for standard input
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only check the file and print the plan. The right to carry it out is not checked
    #[arg(long)]
    dry_run: bool,
    /// Fail if the plan of --dry-run has a step
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Also delete what the file's sections lack; the file must end with a line '...'
    #[arg(long)]
    prune: bool,
    /// Also take the steps that can lose, hide or reorder messages, delete a user, or lift a restriction of one
    #[arg(long)]
    yes: bool,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::Dump(args) => {
                let (json, text) = dump(cluster, &args.sites(cluster)?);
                if out.is_json { out.finish(json) } else { write(text.as_bytes()) }
            }
            Self::Apply(args) => apply(cluster, args, out),
        }
    }
}

impl ClusterArgs {
    fn sites(&self, cluster: &Cluster) -> Result<Sites> {
        Ok(Sites::read(cluster, &cluster_or_only(cluster, &self.cluster_name)?, is_made_for_nodes)?)
    }
}

fn apply(cluster: &Cluster, args: &ApplyArgs, out: &Output<'_>) -> Result<()> {
    let ApplyArgs { dry_run, exit_code, prune, yes, .. } = *args;
    let file = if args.file == Path::new("-") { Definitions::read_input()? } else { Definitions::read(&args.file)? };
    let sites = args.cluster.sites(cluster)?;
    let plan = Plan::new(cluster, &sites, &file, Options { prune, dry_run })?;
    let (steps, risky) = (plan.steps.len(), plan.steps.iter().filter(|step| step.risk.is_some()).count());
    if steps > 0 || out.is_json {
        out.finish(&plan.steps)?;
    }
    if steps == 0 {
        out.note("nothing to change");
        return Ok(());
    }
    if dry_run {
        let verdict = format!("the cluster differs from the file; steps: {steps}, of which need --yes: {risky}");
        if exit_code {
            return Err(Failure::from(verdict).into());
        }
        out.note(&verdict);
        return Ok(());
    }
    if risky > 0 && !yes {
        let why = format!("nothing was changed, because the plan has steps with a risk: {risky}; --yes confirms them");
        return Err(Failure::from(why).into());
    }
    let stopped =
        |it: Failure| Failure { text: format!("stopped {}; a second run takes the remaining steps", it.text), ..it };
    plan.execute().map_err(stopped)?;
    out.note(&format!("steps taken: {steps}"));
    Ok(())
}
