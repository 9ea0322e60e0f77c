//! The subcommands that mqadmin lacks: `produce`, `consume`, `lag` and `top`.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, parse_bound, seconds, tags, within};
use crate::output::{self, Output};
use crate::render::visible;
use crate::top::{self, TopArgs};
use crate::{input, messages};
use clap::{Args, Subcommand};
use std::thread::sleep;
use std::time::{Duration, Instant};
use uringmq_admin::cluster::producing::{FailedRequest, Producer};
use uringmq_admin::cluster::reader::{Reader, Start};
use uringmq_admin::cluster::sending::{SendResult, Sender, encode_properties};
use uringmq_admin::cluster::{Cluster, none_if_code, rows};
use uringmq_proto::codes::response;
use uringmq_proto::message::prop;

const POLL: Duration = Duration::from_millis(100);
/// How often `consume` commits offsets and looks for new queues.
const REFRESH: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Send each argument, or each line of standard input, in order to one queue
    Produce(ProduceArgs),
    /// Print the bodies of a topic's messages, the oldest first
    Consume(ConsumeArgs),
    /// Show the lag of all groups, or why one is behind
    Lag(LagArgs),
    /// Show the brokers, the busiest topics and the largest lags, live; q ends it
    Top(TopArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::Produce(args) => produce(cluster, args, out),
            Self::Consume(args) => consume(cluster, args, out),
            Self::Lag(args) => lag(cluster, args, out),
            Self::Top(args) => top::run(cluster, args, out),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ProduceArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Message bodies; without any, standard input is read, and empty lines are skipped
    #[arg(id = "BODY", num_args = 1)]
    body: Vec<String>,
    /// Keys, separated by spaces
    #[arg(short = 'k', long)]
    keys: Option<String>,
    /// A tag
    #[arg(long)]
    tag: Option<String>,
    /// A property, as NAME=VALUE
    #[arg(short = 'p', long, value_parser = name_and_value())]
    property: Vec<Parsed<(String, String)>>,
    /// The queue [default: any]
    #[arg(short = 'q', long, value_parser = within(0..=i32::MAX))]
    queue: Option<Parsed<i32>>,
    /// Deliver after this many seconds, or a duration such as 5m
    #[arg(long, value_parser = seconds(1..=i32::MAX))]
    delay: Option<Parsed<i32>>,
    /// All of standard input is one message
    #[arg(long)]
    whole: bool,
}

fn name_and_value() -> Parser<(String, String)> {
    Parser::new("NAME=VALUE", |text| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
}

impl ProduceArgs {
    fn encoded_properties(&self) -> Result<String> {
        let delay = self.delay.get()?.map(|seconds| seconds.to_string());
        let custom = self.property.iter().map(Parsed::get).collect::<Result<Vec<_>>>()?;
        let mut pairs = vec![
            (prop::KEYS, self.keys.as_deref()),
            (prop::TAGS, self.tag.as_deref()),
            (prop::TIMER_DELAY_SEC, delay.as_deref()),
        ];
        pairs.extend(custom.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))));
        Ok(encode_properties(&pairs)?)
    }
}

fn produce(cluster: &Cluster, args: &ProduceArgs, out: &Output<'_>) -> Result<()> {
    let properties = args.encoded_properties()?;
    let mut producer = Producer::new(Sender::new(cluster, &args.topic, None, args.queue.get()?)?, properties);
    match args.body.as_slice() {
        [] if args.whole => send_all(&mut producer, &[input::whole()?], out)?,
        [] => input::each_burst(|lines| send_all(&mut producer, lines, out))?,
        _ if args.whole => return Err(Error::Usage("--whole reads standard input, and takes no arguments")),
        bodies => send_all(&mut producer, bodies, out)?,
    }
    // If the send auto-created the topic, wait for its route, so that the user's next command finds the topic.
    let has_created = producer.sender.creates && producer.sent > 0;
    for _ in (0..30).take_while(|_| has_created && cluster.route(&args.topic).is_err()) {
        sleep(POLL);
    }
    Ok(())
}

fn send_all(producer: &mut Producer<'_>, mut bodies: &[impl AsRef<[u8]>], out: &Output<'_>) -> Result<()> {
    while !bodies.is_empty() {
        let sent = producer.sent;
        let results =
            producer.send_first(bodies).map_err(|FailedRequest { cause, messages }| match (sent, messages) {
                (0, 1) => Error::Request(cause),
                (_, 1) => Error::PartlySent { cause, sent },
                _ => Error::BatchNotSent { cause, sent, others: messages - 1 },
            })?;
        if sent == 0 {
            messages::warn_if_created(&producer.sender, out.cluster);
            out.print_warnings();
        }
        bodies = &bodies[results.len()..];
        results.iter().try_for_each(|result| output::ignore_closed(print_send_result(result, out)))?;
    }
    Ok(())
}

fn print_send_result(result: &SendResult, out: &Output<'_>) -> Result<()> {
    if out.is_json {
        return out.print(result);
    }
    let SendResult { status, broker, queue, .. } = result;
    let id = result.id.as_deref().unwrap_or("null");
    let offset = result.offset.map_or("null".to_owned(), |offset| offset.to_string());
    output::write(format!("{status} {id} ({broker}, queue {queue}, offset {offset})\n").as_bytes())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ConsumeArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Wait for more messages
    #[arg(short = 'f', long)]
    follow: bool,
    /// Resume at this group's offsets, and commit them; the group must have no connected consumers
    #[arg(short = 'g', long)]
    group: Option<String>,
    /// first, now, or a time such as 1h or '2026-01-31 08:00:00'; refused for a group that has offsets [default: first]
    #[arg(long, value_parser = start_position())]
    from: Option<Parsed<Start>>,
    /// As --from, but only for the queues in which the group has no offset yet
    #[arg(long, value_parser = start_position(), requires = "group", conflicts_with = "from")]
    from_if_new: Option<Parsed<Start>>,
    /// Only these tags, as A,B or 'A || B'; with -g, the group passes the other messages too
    #[arg(long, value_parser = tags())]
    tag: Option<Parsed<String>>,
    /// Stop after this many messages
    #[arg(short = 'c', long, value_parser = within(1..=i64::MAX))]
    count: Option<Parsed<i64>>,
}

fn start_position() -> Parser<Start> {
    Parser::explaining(|text| match text.trim().to_ascii_lowercase().as_str() {
        "first" => Ok(Start::First),
        "now" => Ok(Start::End),
        _ => parse_bound(text).map(Start::Time).map_err(|why| format!("{why}; first also works")),
    })
}

fn consume(cluster: &Cluster, args: &ConsumeArgs, out: &Output<'_>) -> Result<()> {
    let start = args.from.get()?.or(args.from_if_new.get()?).unwrap_or(Start::First);
    let tags = args.tag.get_or("*".to_owned())?;
    let mut left = args.count.get_or(i64::MAX)?;
    let mut reader = Reader::new(cluster, &args.topic);
    reader.tags = &tags;
    if let Some(group) = args.group.as_deref() {
        if cluster.has_members(group)? {
            return Err(Error::GroupOnline(group.to_owned()));
        }
        (reader.group, reader.resumes) = (group, true);
    }
    match reader.open_all(None, start) {
        Err(failure) if args.follow && failure.code == Some(response::TOPIC_NOT_EXIST) => {
            eprintln!("{}; waiting for it", visible(&failure.text))
        }
        opened => opened?,
    }
    if args.from.is_some() && reader.has_resumed {
        return Err(Error::GroupHasOffsets { group: reader.group.to_owned(), topic: args.topic.clone() });
    }
    if matches!(start, Start::Time(ms) if ms > uringmq_admin::time::now_ms() + 60_000) {
        cluster.warn("the start lies in the future, so it means now".to_owned());
    }
    for (broker, readable) in cluster.holders(&args.topic, None).unwrap_or_default() {
        if cluster.queues_to_scan(&broker, &args.topic, readable).is_ok_and(|all| all > readable) {
            cluster.warn(format!(
                "broker {} has queues beyond readQueueNums, which only find and export read",
                broker.name
            ));
        }
    }
    out.print_warnings();
    let mut refreshed = Instant::now();
    while left > 0 {
        let mut step = || {
            if refreshed.elapsed() >= REFRESH {
                refreshed = Instant::now();
                // Read newly added queues from their start, since all their messages are new.
                none_if_code(response::TOPIC_NOT_EXIST, reader.open_all(None, Start::First))?;
                out.print_warnings();
                if reader.resumes {
                    reader.commit()?;
                }
            }
            reader.read()
        };
        match step() {
            Ok(Some(message)) if out.is_json => out.print(&message.view(usize::MAX)).map(|()| left -= 1)?,
            Ok(Some(message)) => output::write_body(&message.body(), b"\n").map(|()| left -= 1)?,
            Ok(None) if args.follow => reader.wait(REFRESH.saturating_sub(refreshed.elapsed())),
            Ok(None) => break,
            // Retry, because the cause may be a restart or a failover.
            Err(failure) if args.follow && failure.code.is_none_or(|code| code == response::SYSTEM_BUSY) => {
                eprintln!("warning: {}; trying again", visible(&failure.text));
                sleep(REFRESH);
            }
            Err(failure) => return Err(failure.into()),
        }
    }
    if reader.resumes {
        reader.commit()?;
        if tags != "*" && reader.passed_over() > 0 {
            let (count, group) = (reader.passed_over(), reader.group);
            out.note(&format!(
                "group {group} has also passed {count} messages with other tags; resetOffsetByTime brings them back"
            ));
        }
    }
    Ok(())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct LagArgs {
    /// Show this group's queues and members, and the causes of its lag
    #[arg(short = 'g', long)]
    group: Option<String>,
    /// Only this topic
    #[arg(short = 't', long)]
    topic: Option<String>,
}

fn lag(cluster: &Cluster, args: &LagArgs, out: &Output<'_>) -> Result<()> {
    if let Some(group) = &args.group {
        return out.finish(cluster.diagnose(group, args.topic.as_deref())?);
    }
    let (scope, reports) = cluster.reports_of(args.topic.as_deref())?;
    out.finish(rows::lags(&reports, &scope))
}
