//! `audit`: searches the record of who changed what.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, time_ms, within};
use crate::output::{self, Output};
use crate::render::visible;
use clap::{ArgMatches, Args, Subcommand};
use serde_json::{Value, json};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::audit::{self, Query};
use uringmq_admin::time;
use uringmq_proto::audit::{Outcome, Record};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show who changed, exported or tried what, the newest last
    Audit(AuditArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct AuditArgs {
    /// Only records about the topic, group, user or key with this name
    #[arg(id = "NAME")]
    name: Option<String>,
    #[arg(long, value_parser = time_ms(), help = format!("At or after this time: {}", time::FORMS))]
    from: Option<Parsed<i64>>,
    /// At or before this time
    #[arg(long, value_parser = time_ms())]
    to: Option<Parsed<i64>>,
    /// Only what this user did
    #[arg(long, value_name = "USER")]
    by: Option<String>,
    /// Only records with this text anywhere, in any case, such as an address or delete_topic
    #[arg(long)]
    text: Option<String>,
    /// Only this outcome: done, refused or failed
    #[arg(long, value_parser = Parser::new(audit::OUTCOMES, audit::outcome))]
    outcome: Option<Parsed<Outcome>>,
    /// The number of records, counted from the newest [default: 50]
    #[arg(short = 'l', long, value_parser = within(1..=1_000_000usize))]
    limit: Option<Parsed<usize>>,
}

/// What the tool says about itself in the records of its requests.
pub(crate) fn via(subcommand: &str) -> String {
    let account = ["SUDO_USER", "USER"].into_iter().find_map(|name| std::env::var(name).ok());
    format!("admin {subcommand}{}", account.map(|name| format!(", run by {name}")).unwrap_or_default())
}

/// The subcommands and actions that change something begin with one of these.
const CHANGING_VERBS: &str = "add allow apply clean clone copy create delete drain elect forget purge redrive remove \
    renew replace reset rewind secure skip takeover undelete update wipe";

/// The kind of record that a subcommand or an action leaves, if any.
fn kind_of(name: &str) -> Option<&'static str> {
    match name {
        "export" | "getUser" => Some("export"),
        _ => CHANGING_VERBS.split(' ').any(|verb| name.starts_with(verb)).then_some("change"),
    }
}

/// Records a subcommand that was refused before it could ask for its change.
pub(crate) fn record_failure(cluster: &Cluster, line: &ArgMatches, error: &Error) {
    let (name, flags) = line.subcommand().expect("a subcommand is required");
    let (name, flags) = flags.subcommand().unwrap_or((name, flags));
    let is_dry_run = matches!(flags.try_get_one("dry_run"), Ok(Some(&true)));
    if !is_dry_run && let Some(kind) = kind_of(name) {
        let topic = flags.try_get_raw("topic").ok().flatten().and_then(|mut given| given.next()?.to_str());
        cluster.announce_if_refused_early(kind, topic, &error.to_string());
    }
}

fn to_text(record: &Record) -> String {
    let Record { event_time, user, address, action, subject, outcome, .. } = record;
    let (time, user, outcome) = (time::show(*event_time), user.as_deref().unwrap_or("(no user)"), json!(outcome));
    let mut lines =
        vec![format!("{time}  {user} from {address}  {action}  {subject}  {}", outcome.as_str().unwrap_or_default())];
    let details = [
        ("before", record.before.clone()),
        ("after", record.after.clone()),
        ("request", record.request.clone()),
        ("remark", json!(record.remark)),
        ("via", json!(record.via)),
        ("server", json!(record.server)),
        ("omitted", json!(record.omitted)),
    ];
    for (name, value) in details {
        match value {
            Value::Null => {}
            Value::String(text) => lines.push(format!("    {name:8}{text}")),
            value => lines.push(format!("    {name:8}{value}")),
        }
    }
    lines.iter().map(|line| visible(line) + "\n").collect()
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let Self::Audit(args) = self;
        let query = Query {
            from_ms: args.from.get()?,
            to_ms: args.to.get()?,
            user: args.by.as_deref(),
            name: args.name.as_deref(),
            text: args.text.as_deref(),
            outcome: args.outcome.get()?,
            cursor: None,
        };
        let mut page = cluster.audit(&query, args.limit.get_or(50)?, None)?;
        page.records.reverse();
        if out.is_json {
            out.finish(&page.records)?;
        } else if page.records.is_empty() {
            out.note("no record matches");
        } else {
            output::write(String::from_iter(page.records.iter().map(to_text)).as_bytes())?;
        }
        if page.cursor.is_some() {
            out.note("older records were not searched; raise -l, or give --to");
        }
        Ok(())
    }
}
