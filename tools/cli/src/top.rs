//! `top`: a screen of brokers, topics and lags that is refreshed at an interval.
use crate::error::Result;
use crate::flags::{OptionalFlag, Parsed, seconds, within};
use crate::keyboard::Keyboard;
use crate::output::{self, Output};
use crate::render;
use clap::Args;
use console::{Term, measure_text_width, truncate_str};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{IsTerminal, stdout};
use std::time::{Duration, Instant};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::rows::{self, BrokerRow, LagRow, TopicLoad};
use uringmq_admin::time;
use uringmq_monitor::report::{Node, Report, Scope};

const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";
/// The columns that a narrow terminal goes without, in this order.
const OPTIONAL_COLUMNS: [&str; 11] = [
    "inTotal",
    "outTotal",
    "diskOldestTime",
    "queues",
    "failedTotal",
    "slaves",
    "tierMessages",
    "inFlight",
    "slaveLagBytes",
    "role",
    "members",
];
const TABLES: [&str; 3] = ["brokers", "topics", "lags"];

#[derive(Args)]
#[group(skip)]
pub(crate) struct TopArgs {
    /// Seconds between two screens [default: 2]
    #[arg(short = 'i', long, value_parser = seconds(1..=3600u64))]
    interval: Option<Parsed<u64>>,
    /// Stop after this many refreshes
    #[arg(short = 'c', long, value_parser = within(1..=i64::MAX))]
    count: Option<Parsed<i64>>,
    /// The number of rows in each table [default: 10]
    #[arg(long, value_parser = within(0..=i32::MAX))]
    rows: Option<Parsed<i32>>,
}

pub(crate) fn run(cluster: &Cluster, args: &TopArgs, out: &Output<'_>) -> Result<()> {
    let pause = Duration::from_secs(args.interval.get_or(2)?);
    let rows_max = args.rows.get_or(10)? as usize;
    let mut rates = Rates::default();
    let count = args.count.get_or(i64::MAX)?;
    let is_screen = stdout().is_terminal() && !out.is_json;
    let keyboard = if is_screen { Keyboard::open() } else { None };
    for index in 0..count {
        match &keyboard {
            _ if index == 0 => {}
            Some(keyboard) if keyboard.quits_within(pause) => break,
            Some(_) => {}
            None => std::thread::sleep(pause),
        }
        let reports = match cluster.reports(&Scope::All) {
            Err(failure) if index > 0 => {
                cluster.warn(failure.text);
                Vec::new()
            }
            reports => reports?,
        };
        let screen = screen(&reports, &mut rates, Instant::now(), rows_max);
        if is_screen {
            let (height, width) = Term::stdout().size();
            let text = fitted(json!(screen), width.into(), height.into());
            output::write(&[CLEAR_SCREEN, text.as_bytes()].concat())?;
        } else {
            out.print(&screen)?;
        }
        out.print_warnings();
    }
    Ok(())
}

/// Renders a screen for a terminal of this size. Tables lose columns, and then their last rows, until they fit.
fn fitted(mut screen: Value, width: usize, height: usize) -> String {
    for name in TABLES {
        for column in OPTIONAL_COLUMNS {
            let text = render::text(&json!({name: screen[name]}));
            if text.lines().all(|line| measure_text_width(line) <= width) {
                break;
            }
            for row in screen[name].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
                row.shift_remove(column);
            }
        }
    }
    // The cursor needs the last line.
    let excess = (render::text(&screen).lines().count() + 1).saturating_sub(height);
    for _ in 0..excess {
        let tables = screen.as_object_mut().into_iter().flatten().filter_map(|(_, rows)| rows.as_array_mut());
        if let Some(longest) = tables.filter(|rows| rows.len() > 1).max_by_key(|rows| rows.len()) {
            longest.pop();
        }
    }
    render::text(&screen).lines().map(|line| format!("{}\n", truncate_str(line, width, "…"))).collect()
}

/// Identifies a message counter across screen refreshes.
#[derive(PartialEq, Eq, Hash)]
enum Counter {
    BrokerIn(String),
    BrokerOut(String),
    TopicIn(String),
    TopicOut(String),
    GroupOut { group: String, topic: String },
}

/// Computes rates from the totals of two successive screens.
#[derive(Default)]
struct Rates {
    previous: HashMap<Counter, (Instant, u64)>,
    current: HashMap<Counter, (Instant, u64)>,
    /// When the current totals were read, or `None` if they are not exact.
    read_at: Option<Instant>,
}

impl Rates {
    fn start_screen(&mut self, read_at: Option<Instant>) {
        self.previous = std::mem::take(&mut self.current);
        self.read_at = read_at;
    }

    /// Records a total, and returns its rate unless the counter is new or was reset.
    fn record(&mut self, counter: Counter, total: u64) -> Option<f64> {
        let now = self.read_at?;
        let previous = self.previous.get(&counter).copied();
        self.current.insert(counter, (now, total));
        let (then, old_total) = previous?;
        Some(total.checked_sub(old_total)? as f64 / (now - then).as_secs_f64())
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Screen {
    now_time: i64,
    brokers: Vec<BrokerLoad>,
    topics: Vec<TopicLoad>,
    lags: Vec<LagRow>,
}

fn screen(reports: &[Report], rates: &mut Rates, now: Instant, rows_max: usize) -> Screen {
    // Only UringMQ updates its totals with each message. Otherwise, and on the first screen, rates are those of the
    // last minute.
    rates.start_screen(reports.iter().all(|report| report.node.now_time.is_some()).then_some(now));

    let mut topics = Vec::from_iter(rows::topics(reports).into_iter().filter(|row| !row.system).map(|row| row.load));
    for row in &mut topics {
        row.in_rate = rates.record(Counter::TopicIn(row.topic.clone()), row.in_total).unwrap_or(row.in_rate);
        row.out_rate = rates.record(Counter::TopicOut(row.topic.clone()), row.out_total).unwrap_or(row.out_rate);
    }
    topics.sort_by(|a, b| (b.in_rate + b.out_rate).total_cmp(&(a.in_rate + a.out_rate)));
    topics.truncate(rows_max);

    let mut lags = rows::lags(reports, &Scope::All);
    for row in &mut lags {
        let counter = Counter::GroupOut { group: row.group.clone(), topic: row.topic.clone() };
        row.out_rate = rates.record(counter, row.out_total).unwrap_or(row.out_rate);
    }
    lags.truncate(rows_max);

    let brokers = reports.iter().map(|report| broker_load(&report.node, rates)).collect();
    Screen { now_time: time::now_ms(), brokers, topics, lags }
}

/// The columns of a [`BrokerRow`] that `top` shows.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerLoad {
    broker: String,
    address: String,
    role: Option<String>,
    in_rate: Option<f64>,
    out_rate: Option<f64>,
    disk_percent: Option<f64>,
    slaves: Option<usize>,
    slave_lag_bytes: Option<i64>,
    state: String,
}

fn broker_load(node: &Node, rates: &mut Rates) -> BrokerLoad {
    let BrokerRow { broker, address, role, in_rate, out_rate, disk_percent, slaves, slave_lag_bytes, state, .. } =
        rows::broker(node);
    let in_rate = rates.record(Counter::BrokerIn(address.clone()), node.sent.messages).or(in_rate);
    let out_rate = rates.record(Counter::BrokerOut(address.clone()), node.delivered.messages).or(out_rate);
    BrokerLoad { broker, address, role, in_rate, out_rate, disk_percent, slaves, slave_lag_bytes, state }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_monitor::report::{Topic, Traffic};

    #[test]
    fn rates_come_from_exact_totals_and_otherwise_from_the_broker() {
        let (start, mut rates) = (Instant::now(), Rates::default());
        let mut in_rate = |second, messages, now_time| {
            let topic = Topic { put: Traffic { messages, rate: 0.5, ..Traffic::default() }, ..Topic::default() };
            let report =
                Report { node: Node { now_time, ..Node::default() }, topics: vec![topic], ..Report::default() };
            screen(&[report], &mut rates, start + Duration::from_secs(second), 10).topics[0].in_rate
        };
        assert_eq!(in_rate(0, 100, Some(1)), 0.5, "the first screen");
        assert_eq!(in_rate(2, 120, Some(1)), 10.0);
        assert_eq!(in_rate(4, 6, Some(1)), 0.5, "the broker has restarted");
        assert_eq!(in_rate(6, 12, Some(1)), 3.0);
        assert_eq!(in_rate(8, 50, None), 0.5, "an Apache broker");
    }
}
