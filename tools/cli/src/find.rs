//! `find` and `messageState`, and the flags that select messages.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, charset, tags, time_ms, within};
use crate::output::{self, Output};
use crate::render::visible;
use clap::{Args, Subcommand, ValueEnum};
use encoding_rs::{Encoding, UTF_8};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::filter::{self, Filter};
use uringmq_admin::cluster::messages::Message;
use uringmq_admin::cluster::scan::{Budget, Order, Scan};
use uringmq_admin::time;
use uringmq_proto::message::prop;

/// How long `--follow` waits for messages, before it checks its connections.
const WAIT: Duration = Duration::from_secs(1);
const INDENTS_MAX: usize = 40;
const PREVIEW_CHARS: usize = 48;
/// Enough for one character in any character set, with an escape sequence before it.
const CHAR_BYTES_MAX: usize = 8;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Search a topic by body, tag, key or SQL92, page by page or live
    Find(Box<FindArgs>),
    /// Show a message's state in each group, such as waiting, committed, retrying or dead
    MessageState(MessageArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::Find(args) => find(cluster, args, out),
            Self::MessageState(args) => {
                let message = find_message(cluster, &args.topic, &args.msg_id)?;
                if message.real_topic().is_some() {
                    return Err(Error::Refused(
                        "the message is not in its topic, so no group has it; see waiting list",
                    ));
                }
                out.finish(cluster.states_of(&message)?)
            }
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct MessageArgs {
    /// The topic that the message was sent to
    #[arg(short = 't', long)]
    pub topic: String,
    /// The producer's id of the message, or its offset id
    #[arg(id = "msgId", short = 'i', long)]
    pub msg_id: String,
}

fn find_message(cluster: &Cluster, topic: &str, id: &str) -> Result<Message> {
    let found = cluster.find_by_id(topic, None, id.trim())?.into_iter().next();
    found.ok_or_else(|| Error::NoMessageWithId { topic: topic.to_owned(), id: id.to_owned() })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct FilterArgs {
    #[arg(long, value_parser = time_ms(), help = format!("Stored at or after this time: {}", time::FORMS))]
    from: Option<Parsed<i64>>,
    /// Stored at or before this time
    #[arg(long, value_parser = time_ms())]
    to: Option<Parsed<i64>>,
    /// The body contains this text; the white space between its words may differ
    #[arg(long)]
    body: Option<String>,
    /// The properties match this SQL92 expression, such as "region = 'eu' AND cents > 100"
    #[arg(long)]
    sql: Option<String>,
    /// One of these tags, as A,B or 'A || B'
    #[arg(long, value_parser = tags())]
    tag: Option<Parsed<String>>,
    /// One of these keys or message ids, as A,B
    #[arg(short = 'k', long)]
    key: Option<String>,
    /// The character set of the bodies, such as GBK [default: UTF-8]
    #[arg(long, value_parser = charset())]
    charset: Option<Parsed<&'static Encoding>>,
}

impl FilterArgs {
    pub(crate) fn get(&self) -> Result<Filter> {
        let (from_ms, to_ms) = (self.from.get()?, self.to.get()?);
        filter::check_range(from_ms, to_ms).map_err(Error::InvalidFilter)?;
        if from_ms.is_some() && from_ms == to_ms {
            eprintln!("warning: --from and --to are the same instant; a date without a time means 00:00");
        }
        Ok(Filter {
            from_ms,
            to_ms,
            body: self.body.clone(),
            charset: self.charset.get()?,
            sql: self.sql.as_deref().map(filter::sql).transpose().map_err(Error::InvalidFilter)?,
            tags: self.tag.get()?,
            keys: self.key.as_deref().map(filter::owned_keys),
            first_topic: None,
        })
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PageArgs {
    /// The maximum number of messages to show [default: 20]
    #[arg(short = 'l', long, value_parser = within(1..=100_000usize))]
    limit: Option<Parsed<usize>>,
    /// The maximum number of messages to read for one page [default: 100000]
    #[arg(long, value_parser = within(1..=u64::MAX))]
    scan: Option<Parsed<u64>>,
    /// Continue where the last page ended; give the same other flags
    #[arg(long)]
    pub cursor: Option<String>,
    /// How to show each message
    #[arg(long, value_enum, default_value_t = View::Table)]
    view: View,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq)]
enum View {
    /// One row, with the start of the body
    Table,
    /// All fields and properties
    Full,
    /// The body, indented if it is JSON
    Json,
    /// The body as a hex dump
    Hex,
    /// The body's bytes alone, for a file
    Raw,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    id: String,
    store_time: i64,
    first_topic: Option<&'a str>,
    redriven: Option<bool>,
    tags: Option<&'a str>,
    keys: Option<&'a str>,
    body: String,
}

fn text_of(message: &Message, filter: &Filter) -> String {
    filter.charset.unwrap_or(UTF_8).decode_without_bom_handling(&message.body()).0.into_owned()
}

/// The first characters of a body. The rest is not decoded.
fn preview(body: &[u8], charset: &'static Encoding) -> String {
    let start = &body[..body.len().min(PREVIEW_CHARS * CHAR_BYTES_MAX)];
    charset.decode_without_bom_handling(start).0.chars().take(PREVIEW_CHARS).collect()
}

/// Indents `text` if it is JSON. It works on the characters, because parsing and printing the value again would round
/// long numbers and drop repeated member names.
fn indented(text: String) -> String {
    if serde_json::from_str::<serde::de::IgnoredAny>(&text).is_err() {
        return text;
    }
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENTS_MAX)));
    let (mut out, mut depth, mut is_quoted, mut is_escaped) = (String::new(), 0, false, false);
    for character in text.chars() {
        match character {
            _ if is_quoted || character == '"' => {
                is_quoted ^= character == '"' && !is_escaped;
                is_escaped = character == '\\' && !is_escaped;
                out.push(character);
            }
            '{' | '[' | ',' => {
                depth += usize::from(character != ',');
                out += &format!("{character}{}", line(depth));
            }
            '}' | ']' => {
                depth -= 1;
                out.truncate(out.trim_end().len());
                out += &format!("{}{character}", if out.ends_with(['{', '[']) { String::new() } else { line(depth) });
            }
            ':' => out += ": ",
            _ => out.extend((!character.is_whitespace()).then_some(character)),
        }
    }
    out
}

fn hex_dump(bytes: &[u8]) -> String {
    let line = |(index, row): (usize, &[u8])| {
        let hex = String::from_iter(row.iter().map(|byte| format!("{byte:02x} ")));
        let text =
            String::from_iter(row.iter().map(|byte| if matches!(byte, b' '..=b'~') { *byte as char } else { '.' }));
        format!("{:08x}  {hex:48} {text}\n", index * 16)
    };
    bytes.chunks(16).enumerate().map(line).collect()
}

/// Says whether a dead letter was redriven; `None` for other messages.
pub(crate) type IsRedriven<'a> = &'a dyn Fn(&Message) -> Option<bool>;

fn to_json(message: &Message, filter: &Filter, is_redriven: IsRedriven<'_>) -> Value {
    let mut view = json!(message.view_in(filter.charset, usize::MAX));
    if let Some(redriven) = is_redriven(message) {
        view["redriven"] = redriven.into();
    }
    view
}

impl PageArgs {
    /// Prints the next page of `scan`, and how to get the one after it.
    pub(crate) fn print(
        &self,
        out: &Output<'_>,
        scan: &mut Scan<'_>,
        filter: &Filter,
        is_wanted: &dyn Fn(&Message) -> bool,
        is_redriven: IsRedriven<'_>,
    ) -> Result<()> {
        self.warn_of_unused_view(out);
        let budget = Budget { matches: self.limit.get_or(20)?, scanned: self.scan.get_or(100_000)?, deadline: None };
        let found = scan.page(&budget, is_wanted)?;
        let cursor = scan.cursor();
        if out.is_json {
            let messages = Vec::from_iter(found.iter().map(|message| to_json(message, filter, is_redriven)));
            let mut page = json!({"messages": messages, "scanned": scan.scanned, "cursor": cursor});
            page["skippedByIndex"] = scan.skipped.into();
            return out.finish(page);
        }
        self.show(out, &found, filter, is_redriven)?;
        if scan.skipped > 0 {
            eprintln!("the key index ruled out {} messages; --no-index reads them", scan.skipped);
        }
        if let Some(cursor) = cursor {
            eprintln!(
                "read {} messages, and {} are left; continue with --cursor {}",
                scan.scanned,
                scan.left(),
                visible(&cursor)
            );
        }
        Ok(())
    }

    fn warn_of_unused_view(&self, out: &Output<'_>) {
        if out.is_json && !matches!(self.view, View::Table | View::Full) {
            out.cluster.warn("--view has no effect with --json".to_owned());
        }
    }

    fn show(&self, out: &Output<'_>, messages: &[Message], filter: &Filter, is_redriven: IsRedriven<'_>) -> Result<()> {
        self.warn_of_unused_view(out);
        if self.view == View::Table && !out.is_json {
            return out.print(&Vec::from_iter(messages.iter().map(|message| Row {
                id: message.id(),
                store_time: message.stored_ms,
                first_topic: message.first_topic(),
                redriven: is_redriven(message),
                tags: message.property(prop::TAGS),
                keys: message.property(prop::KEYS),
                body: preview(&message.body(), filter.charset.unwrap_or(UTF_8)),
            })));
        }
        messages.iter().try_for_each(|message| {
            let heading = format!("{}  {}\n", visible(&message.id()), time::show(message.stored_ms));
            match self.view {
                _ if out.is_json => out.print(&to_json(message, filter, is_redriven)),
                View::Table | View::Full => {
                    out.print(&to_json(message, filter, is_redriven)).and_then(|()| output::write(b"\n"))
                }
                View::Json => {
                    let text = indented(text_of(message, filter));
                    output::write(
                        (heading + &String::from_iter(text.lines().map(|line| visible(line) + "\n"))).as_bytes(),
                    )
                }
                View::Hex => output::write((heading + &hex_dump(&message.body())).as_bytes()),
                View::Raw => output::write_body(&message.body(), b""),
            }
        })
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct FindArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Look this id up in the index, instead of reading the topic
    #[arg(id = "msgId", short = 'i', long, conflicts_with_all = ["follow", "cursor", "from", "to", "body", "sql", "tag", "key"])]
    msg_id: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    page: PageArgs,
    /// Start with the oldest message, which --from implies
    #[arg(long)]
    oldest_first: bool,
    /// With --key, read every message instead of asking the key index
    #[arg(long)]
    no_index: bool,
    /// Show matching messages as they arrive; with --limit, stop after that many
    #[arg(short = 'f', long, conflicts_with_all = ["cursor", "to", "scan"])]
    follow: bool,
}

fn find(cluster: &Cluster, args: &FindArgs, out: &Output<'_>) -> Result<()> {
    let filter = args.filter.get()?;
    if args.follow && args.oldest_first && filter.from_ms.is_none() {
        cluster
            .warn("--follow starts with new messages, whatever --oldest-first says; add --from 0 for all".to_owned());
    }
    if let Some(id) = &args.msg_id {
        return args.page.show(out, &[find_message(cluster, &args.topic, id)?], &filter, &|_| None);
    }
    let order = match args.follow {
        true => Order::Live,
        false if args.oldest_first || filter.from_ms.is_some() => Order::OldestFirst,
        false => Order::NewestFirst,
    };
    let filter = filter.resumed_at(args.page.cursor.as_deref());
    let mut scan = Scan::open(cluster, &args.topic, &filter, order, args.page.cursor.as_deref())?;
    scan.use_tags(&filter);
    if !args.no_index {
        scan.use_index(&filter)?;
    }
    if order != Order::Live {
        return args.page.print(out, &mut scan, &filter, &|message| filter.matches(message), &|_| None);
    }
    out.print_warnings();
    let mut left = args.page.limit.get_or(usize::MAX)?;
    while left > 0 {
        scan.wait(WAIT);
        let budget = Budget { matches: left.min(100), scanned: 1000, deadline: None };
        let found = scan.page(&budget, &|message| filter.matches(message))?;
        if !found.is_empty() {
            args.page.show(out, &found, &filter, &|_| None)?;
        }
        left -= found.len();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_has_whole_characters_of_any_width() {
        for (character, charset) in [("a", UTF_8), ("\u{1f600}", UTF_8), ("\u{1f600}", encoding_rs::GB18030)] {
            let text = character.repeat(1000);
            assert_eq!(preview(&charset.encode(&text).0, charset), character.repeat(PREVIEW_CHARS));
        }
    }
}
