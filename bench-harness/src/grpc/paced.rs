//! Sends by gRPC in an open or a closed loop. Each body starts with its intended send time, from which latency is
//! measured.
use super::session::Session;
use crate::load::Pace;
use crate::support::error::BenchError;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_gateway::api::Message;

/// Further sends wait for a response. That wait counts as latency.
const INFLIGHT_MAX: usize = 4096;

#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) start: Instant,
    pub(crate) pace: Pace,
    pub(crate) length: Duration,
}

/// The intended send times of an open loop, since its start.
fn times(rate: f64, length: Duration) -> impl Iterator<Item = Duration> {
    let time_of = move |number: u64| Duration::from_secs_f64(number as f64 / rate);
    (0..u64::MAX).map(time_of).take_while(move |time| *time < length)
}

/// A send that has got its response.
pub(crate) struct Sent {
    /// Since the start of the schedule.
    pub(crate) intended: Duration,
    /// In an open loop, how long after that the call began.
    pub(crate) late: Option<Duration>,
    pub(crate) outcome: Result<(), BenchError>,
}

/// Sends bodies of `size` bytes, at least 8, until all have a response. Only an error of `on_response` ends it early.
pub(crate) async fn send(
    sessions: &[Session],
    size: usize,
    schedule: Schedule,
    on_response: impl Fn(Sent) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let send_one = async |session: &Session, intended: Duration, late: Option<Duration>| {
        let outcome = session.send(&stamped(intended, size).into()).await;
        on_response(Sent { intended, late, outcome })
    };
    let now = || schedule.start.elapsed();
    match schedule.pace {
        Pace::Closed(inflight) => {
            let lane = async |session: &Session| {
                while now() < schedule.length {
                    send_one(session, now(), None).await?;
                }
                Ok(())
            };
            let lanes = sessions.iter().flat_map(|session| std::iter::repeat_n(session, inflight as usize));
            FuturesUnordered::from_iter(lanes.map(|session| lane(session))).try_collect().await
        }
        Pace::Open(rate) => {
            let due = announce(schedule, rate);
            let turns = due.stream().zip(futures_util::stream::iter(sessions.iter().cycle()));
            let send_due = |(intended, session)| send_one(session, intended, Some(now().saturating_sub(intended)));
            turns.map(Ok).try_for_each_concurrent(INFLIGHT_MAX, send_due).await
        }
    }
}

/// Yields each intended send time when it has come. A thread keeps the time, because tokio's timer would make each send
/// up to 2 ms late.
fn announce(schedule: Schedule, rate: f64) -> flume::Receiver<Duration> {
    let (sender, due) = flume::bounded(INFLIGHT_MAX);
    thread::spawn(move || {
        for time in times(rate, schedule.length) {
            thread::sleep(time.saturating_sub(schedule.start.elapsed()));
            if sender.send(time).is_err() {
                return;
            }
        }
    });
    due
}

fn stamped(intended: Duration, size: usize) -> Vec<u8> {
    let mut body = vec![b'x'; size];
    body[..8].copy_from_slice(&(intended.as_nanos() as u64).to_be_bytes());
    body
}

/// Reads a message's intended send time, since the start of its schedule.
pub(crate) fn intended(message: &Message) -> Result<Duration, BenchError> {
    match message.body.first_chunk() {
        Some(stamp) => Ok(Duration::from_nanos(u64::from_be_bytes(*stamp))),
        None => Err(BenchError::Wrong(format!("a body arrived with only {} bytes", message.body.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_carries_its_time_in_the_schedule() {
        let message = |time| Message { body: stamped(time, 16).into(), ..Message::default() };
        let messages = times(4.0, Duration::from_secs(1)).map(message);
        let times_ms = Vec::from_iter(messages.map(|message| intended(&message).unwrap().as_millis()));
        assert_eq!(times_ms, [0, 250, 500, 750]);
    }
}
