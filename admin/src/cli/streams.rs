//! The subcommands that mqadmin lacks: `produce`, `consume`, `lag` and `top`.
use super::flags::{Given, LONG, TOPIC, many, may, rest, switch};
use super::{Subcommand, groups, messages, output};
use crate::cluster::reader::{Reader, Start};
use crate::cluster::sending::Sender;
use crate::cluster::{Cluster, Outcome, unless, views};
use crate::time;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{BufRead, IsTerminal, Read, stdin, stdout};
use std::thread::sleep;
use std::time::{Duration, Instant};
use uringmq_monitor::report::Scope;
use uringmq_proto::codes::response;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::message::prop;

const POLL: Duration = Duration::from_millis(100);
/// How often a reader commits, and looks for new queues.
const UPKEEP: Duration = Duration::from_secs(1);

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "produce",
        about: "Send each argument, or each line of standard input, in order to one queue",
        flags: &[
            TOPIC,
            rest("BODY", "Without one, standard input is read; empty lines are skipped"),
            may('k', "keys", "Keys, separated by spaces"),
            may(LONG, "tag", "A tag"),
            many('p', "property", "A property, as NAME=VALUE"),
            may('q', "queue", "The queue [default: any]"),
            may(LONG, "delay", "Deliver after so many seconds"),
            switch(LONG, "whole", "All of standard input is one message"),
        ],
        run: produce,
    },
    Subcommand {
        name: "consume",
        about: "Print the bodies of a topic's messages, the oldest first",
        flags: &[
            TOPIC,
            switch('f', "follow", "Wait for more messages"),
            may('g', "group", "Resume at this group's offsets, and commit them; it must have no other members"),
            may(LONG, "from", "first, now, or a time such as '2026-01-31 08:00:00' [default: first]"),
            may(LONG, "tag", "Only these tags, as 'A || B'"),
            may('c', "count", "Stop after so many"),
        ],
        run: consume,
    },
    Subcommand {
        name: "lag",
        about: "Show the lag of all groups, or why one is behind",
        flags: &[
            may('g', "group", "Its queues, its members, and the causes of its lag"),
            may('t', "topic", "Only this topic"),
        ],
        run: lag,
    },
    Subcommand {
        name: "top",
        about: "Show the brokers, the busiest topics and the largest lags, live",
        flags: &[
            may('i', "interval", "Seconds between two screens [default: 2]"),
            may('c', "count", "Stop after so many"),
            may(LONG, "rows", "Of each table [default: 10]"),
        ],
        run: top,
    },
];

fn produce(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let delay = given.within("delay", 1..=i32::MAX.into())?.map(|seconds| seconds.to_string());
    let mut pairs = vec![
        (prop::KEYS, given.get("keys")),
        (prop::TAGS, given.get("tag")),
        (prop::TIMER_DELAY_SEC, delay.as_deref()),
    ];
    for pair in given.all("property") {
        let (name, value) =
            pair.split_once('=').ok_or_else(|| format!("--property is '{pair}'; expected NAME=VALUE"))?;
        pairs.push((name, Some(value)));
    }
    let (topic, properties) = (given.text("topic"), messages::properties(&pairs)?);
    let (mut sender, mut count) = (Sender::new(cluster, topic, None, given.int("queue")?)?, 0u64);
    let mut send = |body: &[u8]| {
        let sent = sender.send(&properties, body).map_err(|failure| match count {
            0 => failure.text,
            _ => format!("{} (messages sent before this one: {count})", failure.text),
        })?;
        count += 1;
        let line = ["status", "id", "broker", "queue", "offset"]
            .map(|key| sent[key].as_str().map_or_else(|| sent[key].to_string(), str::to_owned));
        let [status, id, broker, queue, offset] = line;
        let line = if given.on("json") {
            sent.to_string()
        } else {
            format!("{status} {id} ({broker}, queue {queue}, offset {offset})")
        };
        // Sending goes on when nobody reads the results.
        output::write((line + "\n").as_bytes())
            .or_else(|failure| if failure.text == output::CLOSED { Ok(()) } else { Err(failure) })
    };
    match given.all("BODY").as_slice() {
        [] => each_input(given.on("whole"), &mut send)?,
        _ if given.on("whole") => return Err("--whole reads standard input, and takes no arguments".into()),
        bodies => bodies.iter().try_for_each(|body| send(body.as_bytes()))?,
    }
    if count == 0 && given.on("whole") {
        return Err("standard input is empty, and a message needs a body".into());
    }
    // The next command should find a new topic.
    for _ in (0..30).take_while(|_| sender.creates && count > 0 && cluster.route(topic).is_err()) {
        sleep(POLL);
    }
    Ok(Value::Null)
}

fn each_input(is_whole: bool, each: &mut dyn FnMut(&[u8]) -> Outcome<()>) -> Outcome<()> {
    let (mut input, mut bytes) = (stdin().lock(), Vec::new());
    loop {
        bytes.clear();
        let mut limited = (&mut input).take(LARGE_FRAME_BYTES_MAX as u64);
        let read = if is_whole { limited.read_to_end(&mut bytes) } else { limited.read_until(b'\n', &mut bytes) };
        match read.map_err(|error| format!("cannot read standard input: {error}"))? {
            0 => return Ok(()),
            LARGE_FRAME_BYTES_MAX => {
                return Err(format!("a message must have less than {LARGE_FRAME_BYTES_MAX} bytes").into());
            }
            _ => {}
        }
        let line = bytes.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        Some(line.filter(|_| !is_whole).unwrap_or(&bytes))
            .filter(|body| !body.is_empty())
            .map_or(Ok(()), &mut *each)?;
    }
}

fn consume(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let start = match given.get("from") {
        None | Some("first") => Start::First,
        Some("now") => Start::End,
        Some(_) => Start::Time(given.time("from").map_err(|failure| failure.text + ", or first")?.unwrap_or_default()),
    };
    let (mut reader, follows) = (Reader::new(cluster, given.text("topic")), given.on("follow"));
    reader.tags = given.get("tag").unwrap_or("*");
    if let Some(group) = given.get("group") {
        // A user who may only consume is not told the members.
        if unless(response::NO_PERMISSION, groups::online(cluster, group, None))?.flatten().is_some() {
            return Err(format!(
                "group {group} has members, whose offsets this would move; leave out -g, or stop them"
            )
            .into());
        }
        (reader.group, reader.resumes) = (group, true);
    }
    match reader.open_all(None, start) {
        Err(failure) if follows && failure.code == Some(response::TOPIC_NOT_EXIST) => {
            eprintln!("{}; waiting for it", output::visible(&failure.text))
        }
        opened => opened?,
    }
    let (mut left, mut kept_up) = (given.within("count", 1..=i64::MAX)?.unwrap_or(i64::MAX), Instant::now());
    while left > 0 {
        let mut step = || {
            if kept_up.elapsed() >= UPKEEP {
                kept_up = Instant::now();
                // A queue that is new has only new messages.
                unless(response::TOPIC_NOT_EXIST, reader.open_all(None, Start::First))?;
                if reader.resumes {
                    reader.commit()?;
                }
            }
            reader.read()
        };
        match step() {
            Ok(Some(message)) if given.on("json") => {
                output::print(&message.to_json(usize::MAX), true).map(|()| left -= 1)?
            }
            Ok(Some(message)) => print_body(&message.body()).map(|()| left -= 1)?,
            Ok(None) if follows => sleep(POLL),
            Ok(None) => break,
            // A server restarts, or another takes over.
            Err(failure) if follows && failure.code.is_none_or(|code| code == response::SYSTEM_BUSY) => {
                eprintln!("warning: {}; trying again", output::visible(&failure.text));
                sleep(UPKEEP);
            }
            Err(failure) => return Err(failure),
        }
    }
    if reader.resumes {
        reader.commit()?;
    }
    Ok(Value::Null)
}

/// A pipe gets the bytes as they are.
fn print_body(body: &[u8]) -> Outcome<()> {
    if stdout().is_terminal() {
        return output::write(
            String::from_iter(String::from_utf8_lossy(body).lines().map(|line| output::visible(line) + "\n"))
                .as_bytes(),
        );
    }
    output::write(&[body, b"\n"].concat())
}

fn lag(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    if let Some(group) = given.get("group") {
        return cluster.group_view(group, given.get("topic"));
    }
    let (scope, reports) = cluster.reports_of(given.get("topic"))?;
    Ok(views::lags(&reports, &scope).into())
}

fn top(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (pause, rows) = (given.within("interval", 1..=3600)?.unwrap_or(2), given.int("rows")?.unwrap_or(10) as usize);
    let mut last: HashMap<String, (Instant, f64)> = HashMap::new();
    for screen in 0..given.within("count", 1..=i64::MAX)?.unwrap_or(i64::MAX) {
        sleep(Duration::from_secs(if screen == 0 { 0 } else { pause as u64 }));
        let reports = match cluster.reports(&Scope::All) {
            Err(failure) if screen > 0 => {
                cluster.note(failure.text);
                Vec::new()
            }
            reports => reports?,
        };
        let (before, now) = (std::mem::take(&mut last), Instant::now());
        // Only UringMQ has totals that follow each message. Otherwise, and on the first screen, rates are those of the last minute.
        let is_live = reports.iter().all(|report| report.node.now_time.is_some());
        let mut since_last = |mut row: Value, name: String, totals: [Option<f64>; 2]| {
            for (rate, total) in ["inRate", "outRate"]
                .into_iter()
                .zip(totals)
                .filter_map(|(rate, total)| Some((rate, total.filter(|_| is_live)?)))
            {
                let key = format!("{name} {rate}");
                if let Some((then, old)) = before.get(&key).filter(|before| before.1 <= total) {
                    row[rate] = ((total - old) / (now - *then).as_secs_f64()).into();
                }
                last.insert(key, (now, total));
            }
            row
        };
        let mut live = |row: Value| {
            let (name, totals) =
                (format!("{} {}", row["group"], row["topic"]), [row["inTotal"].as_f64(), row["outTotal"].as_f64()]);
            since_last(row, name, totals)
        };
        let mut topics =
            Vec::from_iter(views::topics(&reports).into_iter().filter(|row| row["system"] == false).map(&mut live));
        let mut lags = Vec::from_iter(views::lags(&reports, &Scope::All).into_iter().map(&mut live));
        let load = |row: &Value| row["inRate"].as_f64().unwrap_or(0.0) + row["outRate"].as_f64().unwrap_or(0.0);
        topics.sort_by(|a, b| load(b).total_cmp(&load(a)));
        topics.truncate(rows);
        lags.truncate(rows);
        let nodes = reports.iter().map(|report| &report.node);
        let mut brokers = Vec::from_iter(nodes.map(|node| {
            since_last(
                views::node(node),
                node.address.clone(),
                [node.sent, node.delivered].map(|count| Some(count.messages as f64)),
            )
        }));
        for row in brokers.iter_mut().chain(&mut topics).filter_map(Value::as_object_mut) {
            row.retain(|name, _| !["cluster", "id", "version", "startTime", "system"].contains(&name.as_str()));
        }
        output::write(if stdout().is_terminal() && !given.on("json") { b"\x1b[H\x1b[2J" } else { b"" })?;
        output::print(
            &json!({"nowTime": time::now_ms(), "brokers": brokers, "topics": topics, "lags": lags}),
            given.on("json"),
        )?;
        output::problems(cluster);
    }
    Ok(Value::Null)
}
