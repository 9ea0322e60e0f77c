//! The closed loops of `uringmq bench grpc`. The runner uses the receives too.
use super::session::{Role, Session};
use crate::support::error::BenchError;
use futures_lite::future::or;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(super) const BATCH: usize = 32;
/// The long-polling timeout, as in the official clients.
pub(super) const POLL: Duration = Duration::from_secs(20);
pub(super) const HEARTBEAT_PERIOD: Duration = Duration::from_secs(10);

type Work<'a> = LocalBoxFuture<'a, Result<(), BenchError>>;

fn boxed<'a>(work: impl Future<Output = Result<(), BenchError>> + 'a) -> Work<'a> {
    Box::pin(work)
}

/// Runs the futures concurrently, until all have completed or one fails.
async fn all<'a>(works: impl Iterator<Item = Work<'a>>) -> Result<(), BenchError> {
    let mut running = FuturesUnordered::from_iter(works);
    while running.next().await.transpose()?.is_some() {}
    Ok(())
}

pub(crate) async fn connect(
    address: SocketAddr,
    topic: &str,
    count: u32,
    role: Role,
) -> Result<Vec<Session>, BenchError> {
    let mut sessions = Vec::new();
    for _ in 0..count {
        sessions.push(Session::open(address, topic, role).await?);
    }
    Ok(sessions)
}

pub(crate) async fn end(sessions: Vec<Session>) -> Result<(), BenchError> {
    all(sessions.iter().map(|session| boxed(session.end()))).await
}

/// Receives and acknowledges up to `most` messages, and returns their number.
async fn take(session: &Session, most: usize, poll: Duration) -> Result<usize, BenchError> {
    let messages = session.receive(most, poll).await?;
    let count = messages.len();
    all(messages.into_iter().map(|message| boxed(session.acknowledge(message)))).await.map(|()| count)
}

/// Consumes messages left by an earlier run. This also initializes a new group's offsets, so that it does not skip the
/// first round's messages.
pub(crate) async fn drain(address: SocketAddr, topic: &str) -> Result<(), BenchError> {
    let sessions = connect(address, topic, 1, Role::Consumer).await?;
    while take(&sessions[0], BATCH, Duration::ZERO).await? > 0 {}
    end(sessions).await
}

/// Sends in a closed loop up to the time `until`, and returns how many messages were acknowledged.
pub(super) async fn send(
    sessions: &[Session],
    size: usize,
    inflight: u32,
    until: Instant,
) -> Result<usize, BenchError> {
    let body = bytes::Bytes::from_iter((0..size).map(|_| fastrand::u8(..)));
    let sent = Cell::new(0);
    let lane = async |session: &Session| {
        while Instant::now() < until {
            session.send(&body).await?;
            sent.set(sent.get() + 1);
        }
        Ok(())
    };
    let lanes = sessions.iter().flat_map(|session| std::iter::repeat_n(session, inflight as usize));
    all(lanes.map(|session| boxed(lane(session)))).await.map(|()| sent.get())
}

/// Receives and acknowledges messages, and returns their number. Never requests more than `backlog`, so no time is
/// spent in long polls.
pub(crate) async fn receive(
    sessions: &[Session],
    inflight: u32,
    until: Instant,
    backlog: &mut usize,
) -> Result<usize, BenchError> {
    let unclaimed = Cell::new(*backlog);
    let batch = BATCH.min(inflight as usize);
    let lane = async |session: &Session| {
        while Instant::now() < until && unclaimed.get() > 0 {
            let claimed = unclaimed.get().min(batch);
            unclaimed.set(unclaimed.get() - claimed);
            match take(session, claimed, POLL).await? {
                0 => return Err(BenchError::Wrong(format!("acknowledged messages have not arrived in {POLL:?}"))),
                got => unclaimed.set((unclaimed.get() + claimed).saturating_sub(got)),
            }
        }
        Ok(())
    };
    let lanes = sessions.iter().flat_map(|session| std::iter::repeat_n(session, inflight as usize / batch));
    all(lanes.map(|session| boxed(lane(session)))).await?;
    Ok(std::mem::replace(backlog, unclaimed.get()) - unclaimed.get())
}

/// Long-polls and sends heartbeats for `time`, then calls `look` while the polls are still pending.
pub(super) async fn wait<T>(
    sessions: &[Session],
    time: Duration,
    look: impl FnOnce() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let poll = async |session: &Session| loop {
        take(session, BATCH, POLL).await?;
    };
    let beat = async |session: &Session| loop {
        sleep(HEARTBEAT_PERIOD.mul_f64(0.5 + fastrand::f64())).await;
        session.heartbeat().await?;
    };
    let idling = async {
        all(sessions.iter().flat_map(|session| [boxed(poll(session)), boxed(beat(session))])).await?;
        std::future::pending().await
    };
    or(idling, async {
        sleep(time).await;
        look()
    })
    .await
}
