//! Reports on deduplication for each topic, as metrics and as a finding. The numbers come from the writer shard's
//! [table of recent messages](uringmq_broker_shard::writer::dedup).
//!
//! A topic's *window* is its `dedup.window`: the time after a send within which a resend is to be dropped. The table
//! *covers* less than that if it has lost entries of that time. The window is then *short*.
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::writer::dedup::{Dedup, Window};
use uringmq_monitor::metrics::{Metrics, names};

const SHORT_WINDOW_FINDING: &str = "dedupWindow";

struct TopicStats {
    topic: Arc<str>,
    /// The resends that were dropped.
    duplicates: u64,
    /// The messages that were stored although their `DEDUP_KEY` was in the window, because their content differed.
    conflicts: u64,
    window_ms: i64,
    /// How far back every resend is recognised; at most `window_ms`.
    covered_ms: i64,
}

/// False for the extra window in which the table keeps recalls (cancellations of timers), and for that of a topic whose
/// `dedup.window` was removed.
fn is_reported(window: &Window) -> bool {
    window.is_of_topic() && window.length_ms > 0
}

async fn topic_stats(writer: Rc<Shard>) -> Vec<TopicStats> {
    let now_ms = writer.steady_ms();
    let mut rows = Vec::new();
    for position in 0.. {
        yield_periodically(position, STATISTICS_ROWS).await;
        let table = Dedup::of(&writer).table.borrow();
        let Some((_, window)) = table.windows.get_index(position) else { break };
        rows.extend(is_reported(window).then(|| TopicStats {
            topic: window.topic.clone(),
            duplicates: window.duplicates,
            conflicts: window.conflicts,
            window_ms: window.length_ms,
            covered_ms: table.covered_ms(window, now_ms),
        }));
    }
    rows
}

/// The resends to `topic` that were not stored since the start.
pub(crate) async fn duplicates(shard: &Rc<Shard>, topic: &str) -> u64 {
    let Some(id) = shard.topic_id(topic) else { return 0 };
    let read = move |writer: Rc<Shard>| async move {
        let table = Dedup::of(&writer).table.borrow();
        table.windows.get(&id).filter(|window| is_reported(window)).map(|window| window.duplicates)
    };
    shard.run_on(shard.writer_shard, read).await.flatten().unwrap_or(0)
}

pub(crate) async fn add_metrics(shard: &Rc<Shard>, out: &mut Metrics) {
    for (position, row) in shard.run_on(shard.writer_shard, topic_stats).await.into_iter().flatten().enumerate() {
        out.add(names::DEDUP_DUPLICATES, &[&row.topic], row.duplicates as f64);
        out.add(names::DEDUP_CONFLICTS, &[&row.topic], row.conflicts as f64);
        out.add(names::DEDUP_WINDOW, &[&row.topic], (row.window_ms / 1000) as f64);
        out.add(names::DEDUP_COVERED, &[&row.topic], (row.covered_ms / 1000) as f64);
        yield_periodically(position, STATISTICS_ROWS).await;
    }
}

/// Sets the finding while any topic has a short window, and clears it otherwise. Call on the writer shard.
pub(super) async fn update_finding(writer: &Rc<Shard>) {
    let mut short = topic_stats(writer.clone()).await.into_iter().filter(|row| row.covered_ms < row.window_ms);
    let Some(TopicStats { topic, .. }) = short.next() else { return writer.findings.clear(SHORT_WINDOW_FINDING) };
    let others = match short.count() {
        0 => String::new(),
        count => format!(" and {count} more (see uringmq_dedup_covered_seconds)"),
    };
    let capacity = Dedup::of(writer).table.borrow().capacity;
    let text = format!(
        "resends to topic {topic}{others} are recognised for less than dedup.window, because the table of {capacity} \
         messages was full (raise memoryLimitBytes), it was partly loaded (see the log), or retention deleted messages \
         (keep them longer); a shorter window also helps"
    );
    writer.findings.set(SHORT_WINDOW_FINDING, Level::Warning, text);
}
