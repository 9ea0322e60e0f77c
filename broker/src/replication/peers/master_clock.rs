//! Passes a master's steady time to its slaves, in two fields of a response. Records and tables hold that time, so a
//! slave needs it to take over. Runs on shard 0.
use uringmq_broker_rules::clock::LogSteps;
use uringmq_broker_shard::{Shard, clock_file};
use uringmq_proto::command::{OwnedCommand, Response};

const STEADY_MS: &str = "steadyMs";
const CLOCK_STEPS: &str = "clockSteps";

pub(crate) fn add_to(shard: &Shard, response: Response) -> Response {
    let steps = serde_json::to_string(&shard.clock.steps()).expect("numbers");
    response.with(STEADY_MS, shard.steady_ms()).with(CLOCK_STEPS, steps)
}

/// Adopts the master's time from its response to a request that was sent at the steady time `sent_ms`.
pub(crate) async fn follow(shard: &Shard, response: &OwnedCommand, sent_ms: i64) {
    let steps = response.get(CLOCK_STEPS).and_then(|text| serde_json::from_str(text).ok());
    let master_ms = response.get(STEADY_MS).and_then(|text| text.parse().ok());
    // A master without steady time, such as Apache's, sends neither field. It runs on wall time.
    let (steps, master_ms) = steps.zip(master_ms).unwrap_or_else(|| (LogSteps::default(), shard.now_ms()));
    shard.clock.follow(&steps, master_ms, sent_ms..=shard.steady_ms());
    clock_file::save(shard).await;
}
