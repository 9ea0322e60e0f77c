//! `--loads pairs`: measures a master and its slave on this machine, using Apache's HA protocol over loopback and a
//! UringMQ NameServer. Acknowledged messages are read back from the master, and the slave's log must end at the same
//! offset as the master's. Finally the master is killed under load, and the slave is checked for the messages that the
//! master acknowledged.
use super::bench::Bench;
use super::fio::Log;
use super::rows::{self, CATCH_UP_SHARE, CATCHING_UP, IN_SYNC, Pairing, Row};
use super::server::{first_answer, stop};
use super::sides::{self, Flush};
use crate::on_executor;
use crate::runner::calm;
use crate::runner::job::{Job, Target};
use crate::runner::load::Load;
use crate::runner::measure::generate;
use crate::runner::metric::Metric;
use crate::runner::rounds::Noise;
use crate::runner::table::QUEUES;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, Outgoing, query};
use crate::support::process::{Server, shown};
use nix::sys::signal::Signal;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_runtime::{Timer, spawn_local};

/// Timeout for a slave to get in sync or to catch up.
const SYNC_TIMEOUT: Duration = Duration::from_secs(120);

/// The time that fio gets to start its copy before the producer is measured.
const FIO_STARTS: Duration = Duration::from_millis(500);

/// Sends in flight when the master is killed, which happens after `BEFORE_KILL` of load.
const IN_FLIGHT: u32 = 64;
const BEFORE_KILL: Duration = Duration::from_secs(3);
/// A slave has finished dispatching once its queues' max offsets have not changed for this long.
const SETTLED: Duration = Duration::from_secs(2);
/// The topic of the message loss test. Its first message is a probe that shows when the slave is in sync and has the
/// topic.
const LOST_TOPIC: &str = "until-killed";
const FIRST: Outgoing<'static> =
    Outgoing { topic: LOST_TOPIC, half: false, queue: 0, properties: "", body: b"in step?", batch: false };

/// The offsets that were acknowledged, by queue.
type Acknowledged = Vec<Vec<i64>>;

impl Bench<'_, '_> {
    /// Returns the addresses of the master and the slave.
    fn addresses(&self) -> [SocketAddr; 2] {
        [self.side.broker(), self.side.second_broker()]
    }

    fn slave(&self, flush: Flush) -> Result<Server, BenchError> {
        let mut lines = vec!["brokerRole=SLAVE".to_owned(), "brokerId=1".to_owned()];
        if self.side.is_uringmq() {
            lines.extend_from_slice(&self.args.our_slave_conf);
        }
        self.member(&self.slave_dir(), flush, self.addresses()[1], lines)
    }

    /// Starts a NameServer, a master and a slave on empty stores, and returns them once the slave is in sync.
    fn start_pair(&self, flush: Flush, role: &[&str]) -> Result<[Server; 3], BenchError> {
        let (dir, [master_at, _]) = (self.pair_dir(), self.addresses());
        self.clear(&[&self.slave_dir(), &dir])?;
        let names = self.name_server(&dir)?;
        let master =
            self.member(&dir.join("master"), flush, master_at, role.iter().map(ToString::to_string).collect())?;
        let slave = self.slave(flush)?;
        until("the slave is in sync", master_at, async |caller| Ok(caller.slaves_in_sync().await? > 0))?;
        // Probe until a send succeeds, because an Apache slave first reports its offset only after 5 s.
        query(master_at, async |caller| caller.create_topic(LOST_TOPIC, QUEUES).await)?;
        until("a send is acknowledged", master_at, async |caller| Ok(caller.send_for_offset(&FIRST).await?.is_some()))?;
        Ok([names, master, slave])
    }

    /// Measures a slave catching up with a backlog that built up while it was down: first with a producer running, then
    /// without.
    pub(super) fn catch_up(&mut self) -> Result<(), BenchError> {
        let [alone, beside] = rows::CATCH_UP;
        let [master_at, slave_at] = self.addresses();
        let reaches = |at: u64| {
            until("the slave catches up", slave_at, async move |caller| Ok(caller.log_end().await? >= at))?;
            Ok::<_, BenchError>((query(slave_at, Caller::log_end)?, Instant::now()))
        };
        let mb_per_s =
            |from: (u64, Instant), to: (u64, Instant)| (to.0 - from.0) as f64 / 1e6 / (to.1 - from.1).as_secs_f64();
        let [names, master, slave] = self.start_pair(Flush::Async, rows::ONE_COPY)?;
        let target = self.target(&master, Flush::Async);
        let (quiet, disturbed) = (self.paced(IN_SYNC), self.paced(CATCHING_UP));
        reaches(1)?;
        self.await_idle();
        self.turn.record().add(&quiet, generate(&target, &quiet)?);
        let left_at = query(master_at, Caller::log_end)?;
        stop(slave, Signal::SIGTERM)?;
        self.fill(&target, LOST_TOPIC, self.args.cold_gb)?;
        let backlog_end = query(master_at, Caller::log_end)?;
        self.await_idle();
        let slave = self.slave(Flush::Async)?;
        let begun = reaches(left_at + 1)?;
        let paced = generate(&target, &disturbed)?;
        let halfway = reaches(0)?;
        if halfway.0 >= backlog_end {
            return Err(BenchError::Wrong("the slave caught up within --secs: raise --cold-gb".to_owned()));
        }
        let (ended, noise) = Noise::during(|| reaches(query(master_at, Caller::log_end)?))?;
        self.record(IN_SYNC.name, beside, mb_per_s(begun, halfway), paced.noise);
        self.record(IN_SYNC.name, alone, mb_per_s(halfway, ended), Some(noise));
        self.turn.record().add(&disturbed, paced);
        stop(slave, Signal::SIGTERM)?;
        self.catch_up_by_fio(&target)?;
        [master, names].into_iter().try_for_each(|server| stop(server, Signal::SIGTERM))
    }

    /// The job of a producer that runs while a slave is in sync or catches up.
    fn paced(&self, load: Load) -> Job {
        Job { topic: LOST_TOPIC.to_owned(), warmup: Duration::ZERO, ..self.job(load) }
    }

    /// Records fio's baselines for a catch-up: the rate of copying the master's log, and a producer's latency while fio
    /// copies at the target fraction of that rate.
    fn catch_up_by_fio(&mut self, target: &Target) -> Result<(), BenchError> {
        let [alone, beside] = rows::CATCH_UP;
        let (producer, secs) = (self.paced(CATCHING_UP), self.args.secs);
        let log = Log { dir: self.pair_dir().join("master"), gb: self.args.cold_gb };
        let to = self.slave_dir();
        let mut bytes_per_s = 0.0;
        calm::wait(&to);
        self.record_fio(alone, |_| {
            log.copied_bytes_per_s(&to).inspect(|rate| bytes_per_s = *rate).map(|rate| rate / 1e6)
        })?;
        self.record_fio(beside, |_| Ok(bytes_per_s / 1e6))?;
        calm::wait(&to);
        self.record_fio(Row::of(&CATCHING_UP, Metric::P999), |_| {
            std::thread::scope(|scope| {
                let copying = scope.spawn(|| log.copy_gently(&to, bytes_per_s * CATCH_UP_SHARE, secs + 1.0));
                std::thread::sleep(FIO_STARTS);
                let paced = generate(target, &producer)?;
                copying.join().expect("the copy does not panic")?;
                paced.get(Metric::P999).ok_or_else(|| BenchError::Process("no send was acknowledged".to_owned()))
            })
        })
    }

    pub(super) fn pair(&mut self, pairing: &'static Pairing) -> Result<(), BenchError> {
        let [master_at, slave_at] = self.addresses();
        let [names, master, slave] = self.start_pair(pairing.flush, pairing.master)?;
        let target = self.target(&master, pairing.flush);
        self.warm_up(&target)?;
        for load in pairing.loads {
            self.round(&target, &Job { key: pairing.key.to_owned(), ..self.job(load) })?;
        }
        let end = query(master_at, Caller::log_end)?;
        until("the slave has the master's log", slave_at, async move |caller| Ok(caller.log_end().await? >= end))?;
        // Topic metadata is copied periodically, and a slave reports no offsets for a topic that it does not know.
        until("the slave has the topic", slave_at, async |caller| Ok(caller.max_offset(LOST_TOPIC, 0).await? > 0))?;
        let acknowledged = until_killed(master, master_at)?;
        self.record(pairing.key, pairing.lost, lost(&acknowledged, &queues_of(slave_at)?) as f64, None);
        [slave, names].into_iter().try_for_each(|server| stop(server, Signal::SIGTERM))
    }

    /// Starts a UringMQ NameServer. It is used for every kind of broker, because it is not on the measured path.
    pub(super) fn name_server(&self, dir: &Path) -> Result<Server, BenchError> {
        std::fs::create_dir_all(dir).map_err(BenchError::io(format!("creating {}", dir.display())))?;
        let file = dir.join("namesrv.conf");
        let text = format!("listenPort={}\nbindAddress=127.0.0.1\n", self.side.name_server().port());
        std::fs::write(&file, text).map_err(BenchError::io(format!("writing {}", file.display())))?;
        let server = Server::start(&format!("{} namesrv -c {}", shown(&sides::binary(self.args)?), shown(&file)))?;
        server.await_line("uringmq ready", SYNC_TIMEOUT)
    }

    fn member(&self, dir: &Path, flush: Flush, at: SocketAddr, mut lines: Vec<String>) -> Result<Server, BenchError> {
        lines.extend([
            format!("listenPort={}", at.port()),
            format!("haListenPort={}", at.port() + 1),
            format!("namesrvAddr={}", self.side.name_server()),
            "brokerIP2=127.0.0.1".to_owned(),
        ]);
        let server = Server::start(&self.side.command_with(dir, flush, &lines)?)?;
        first_answer(at, &server)?;
        Ok(server)
    }
}

fn until(
    what: &'static str,
    at: SocketAddr,
    holds: impl AsyncFn(&Caller) -> Result<bool, BenchError> + Send + 'static,
) -> Result<(), BenchError> {
    query(at, async move |caller| {
        let deadline = Instant::now() + SYNC_TIMEOUT;
        while !holds(caller).await? {
            if Instant::now() > deadline {
                return Err(BenchError::Wrong(format!("{} s timeout waiting until {what}", SYNC_TIMEOUT.as_secs())));
            }
            Timer::new(Duration::from_millis(20)).await;
        }
        Ok(())
    })
}

/// Kills the master under load, and returns the offsets that it acknowledged.
fn until_killed(master: Server, at: SocketAddr) -> Result<Acknowledged, BenchError> {
    let sending = std::thread::spawn(move || on_executor(None, move || send_until_closed(at)));
    std::thread::sleep(BEFORE_KILL);
    stop(master, Signal::SIGKILL)?;
    sending.join().expect("the sender does not panic")
}

async fn send_until_closed(at: SocketAddr) -> Result<Acknowledged, BenchError> {
    let caller = Rc::new(Caller::dial(at).await?);
    let acknowledged = Rc::new(RefCell::new(vec![Vec::new(); QUEUES as usize]));
    let sender = |n: u32| {
        let (caller, acknowledged, queue) = (caller.clone(), acknowledged.clone(), n % QUEUES);
        spawn_local(async move {
            let body = [b'x'; 1024];
            let message = Outgoing { topic: LOST_TOPIC, half: false, queue, properties: "", body: &body, batch: false };
            while let Ok(offset) = caller.send_for_offset(&message).await {
                acknowledged.borrow_mut()[queue as usize].extend(offset);
            }
        })
    };
    let senders: Vec<_> = (0..IN_FLIGHT).map(sender).collect();
    for sender in senders {
        sender.await;
    }
    Ok(acknowledged.take())
}

/// Returns the max offsets of a slave's queues, once it has finished dispatching.
fn queues_of(slave: SocketAddr) -> Result<Vec<i64>, BenchError> {
    query(slave, async |caller| {
        let mut seen = Vec::new();
        let mut since = Instant::now();
        while since.elapsed() < SETTLED {
            let ends = caller.max_offsets(LOST_TOPIC, QUEUES).await?;
            if ends != seen {
                (seen, since) = (ends, Instant::now());
            }
            Timer::new(Duration::from_millis(50)).await;
        }
        Ok(seen)
    })
}

/// Counts the acknowledged offsets at or beyond the ends of the slave's queues.
fn lost(acknowledged: &[Vec<i64>], ends: &[i64]) -> usize {
    let of = |(offsets, end): (&Vec<i64>, &i64)| offsets.iter().filter(|offset| *offset >= end).count();
    acknowledged.iter().zip(ends).map(of).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_offsets_beyond_the_slaves_end_count_as_lost() {
        assert_eq!(lost(&[vec![0, 1, 2], vec![5, 3, 4]], &[3, 6]), 0);
        assert_eq!(lost(&[vec![0, 1, 2], vec![5, 3, 4], vec![0]], &[1, 4, 0]), 2 + 2 + 1);
    }
}
