//! Observes the timer messages that wait in a broker.
use uringmq_kit::{Client, eventually};
use uringmq_proto::codes::request;

/// The system topic in which timer messages wait.
pub(crate) const TIMER: &str = "rmq_sys_wheel_timer";

/// Waits until the topic has `want` pending timers. A delivered message can be pulled shortly before the count drops.
pub(crate) fn await_pending_timers(client: &mut Client, topic: &str, want: i64) {
    let came = eventually(|| waiting(client, topic) == want);
    assert!(came, "{topic}: {} wait, not {want}", waiting(client, topic));
}

/// The number of pending timer messages of a topic, according to `GET_TIMER_METRICS`.
pub(crate) fn waiting(client: &mut Client, topic: &str) -> i64 {
    let body = client.ok(request::GET_TIMER_METRICS, &[], b"").body;
    let table: uringmq_proto::body::timer::TimerMetrics = uringmq_proto::fastjson::from_slice(&body).expect("a table");
    table.timing_count.get(topic).map_or(0, |metric| metric.count)
}
