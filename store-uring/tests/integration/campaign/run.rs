//! Runs one seed: a random sequence of shutdowns, kills, power failures and setting changes, in which every I/O
//! operation is a crash point.
use super::judge::judge;
use super::machine::Machine;
use super::model::{Model, TABLES};
use super::plan::{DELETABLE, Plan, Random, Step};
use super::rot::lose_queue_file;
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use uringmq_store::StoreError;
use uringmq_store::io::Io;
use uringmq_store::io::sim::{Faults, SimIo, block_on};

const STEPS: usize = 70;
/// At one in this many crash points, recovery itself is crashed at every operation. At one in `CONTINUE_EVERY`, the
/// recovered store continues with sends, a clean shutdown and a restart.
const CRASH_RECOVERY_EVERY: u64 = 96;
const CONTINUE_EVERY: u64 = 8;

/// Counters that summarize a campaign's coverage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub seeds: u64,
    pub steps: u64,
    pub records: u64,
    pub crash_points: u64,
    /// Number of crashes injected into the recovery from an earlier crash.
    pub recovery_crash_points: u64,
    pub recoveries: u64,
    pub errors_met: u64,
    /// Records that were copied to kept files, and the releases and merges of those files.
    pub kept: u64,
    pub releases: u64,
    pub merges: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, other: Totals) {
        self.seeds += other.seeds;
        self.steps += other.steps;
        self.records += other.records;
        self.crash_points += other.crash_points;
        self.recovery_crash_points += other.recovery_crash_points;
        self.recoveries += other.recoveries;
        self.errors_met += other.errors_met;
        self.kept += other.kept;
        self.releases += other.releases;
        self.merges += other.merges;
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} seeds, {} steps, {} records; {} crash points, {} of recoveries; {} recoveries judged; {} errors met",
            self.seeds,
            self.steps,
            self.records,
            self.crash_points,
            self.recovery_crash_points,
            self.recoveries,
            self.errors_met
        )?;
        if self.kept > 0 {
            write!(f, "; {} records kept, {} releases, {} merges", self.kept, self.releases, self.merges)?;
        }
        Ok(())
    }
}

/// State shared between a scenario and the disk callback that checks each crash point.
struct CrashChecker {
    plan: RefCell<Plan>,
    model: Rc<RefCell<Model>>,
    totals: RefCell<Totals>,
    /// A description of the current step, for failure messages.
    doing: RefCell<String>,
}

/// Runs the scenario for `seed`. Panics at the first mismatch with the model.
pub(crate) fn run(seed: u64) -> Totals {
    let mut random = Random::new(seed.wrapping_mul(0x9E37_79B9));
    let plan = Plan::new(&mut random, seed);
    let checker = Rc::new(CrashChecker {
        plan: RefCell::new(plan.clone()),
        model: Rc::default(),
        totals: RefCell::default(),
        doing: RefCell::new(format!("seed {seed}, start")),
    });
    let io = SimIo::new(seed, Faults::none());
    io.plant_dir(std::path::Path::new(super::plan::ROOT));
    if plan.spreads {
        // This directory may be configured as read-only at the first startup, and must then already exist.
        io.plant_dir(plan.config.log_dirs.first());
    }
    // The seeds that once failed keep their order of operations.
    if seed.is_multiple_of(3) && !super::ONCE_FAILED.contains(&seed) {
        io.interrupt_every(2 + seed % 7, 1 + (seed % 4) as u32);
    }
    let changes = (!super::ONCE_FAILED.contains(&seed)).then(|| Random::new(seed ^ 0xC0A6_6E5E));
    let mut scenario = Scenario { checker: checker.clone(), plan, random, changes, io, has_faults: false };
    block_on(scenario.run(seed));
    let mut totals = checker.totals.borrow_mut();
    totals.seeds = 1;
    totals.records = checker.model.borrow().log.len() as u64;
    *totals
}

impl CrashChecker {
    fn plan(&self) -> Plan {
        self.plan.borrow().clone()
    }

    /// Checks recovery from one crash point, after a process kill and after two different power failures.
    async fn crash(&self, crashed: SimIo) {
        let point = {
            let mut totals = self.totals.borrow_mut();
            totals.crash_points += 1;
            totals.recoveries += 3;
            totals.crash_points
        };
        let what = format!("{}, crash point {point}", self.doing.borrow());
        let model = self.model.borrow().clone();
        let killed = format!("{what}, killed");
        let (machine, _) = judge(crashed.after_kill(), &self.plan(), &model, model.written, &killed).await;
        if point % CONTINUE_EVERY == 1 {
            self.check_continues(machine, &model, &killed).await;
        }
        for choice in 0..2 {
            let cut = format!("{what}, power cut {choice}");
            let (machine, _) = judge(crashed.after_crash_of(choice), &self.plan(), &model, model.durable, &cut).await;
            if point % CONTINUE_EVERY == 1 + choice {
                self.check_continues(machine, &model, &cut).await;
            }
        }
        if point.is_multiple_of(CRASH_RECOVERY_EVERY) {
            let power_cut = (point / CRASH_RECOVERY_EVERY).is_multiple_of(2);
            let (left, required) =
                if power_cut { (crashed.after_crash(), model.durable) } else { (crashed.after_kill(), model.written) };
            self.crash_recovery(left, &model, required, power_cut, &what).await;
        }
    }

    /// Crashes recovery at each of its operations, and checks that a second recovery succeeds. `power_cut` selects
    /// power failures rather than kills.
    async fn crash_recovery(&self, left: SimIo, model: &Model, required: usize, power_cut: bool, what: &str) {
        let copies: Rc<RefCell<Vec<SimIo>>> = Rc::default();
        let seen = copies.clone();
        left.watch(Rc::new(move |copy| seen.borrow_mut().push(copy)));
        let opened = Machine::open(left.clone(), &self.plan().config).await;
        drop(opened.unwrap_or_else(|e| panic!("{what}: {e}")));
        left.unwatch();
        for (n, copy) in copies.take().into_iter().enumerate() {
            let what = format!("{what}, and at {n} of its recovery");
            let again = if power_cut { copy.after_crash_of(n as u64) } else { copy.after_kill() };
            judge(again, &self.plan(), model, required, &what).await;
            let mut totals = self.totals.borrow_mut();
            totals.recovery_crash_points += 1;
            totals.recoveries += 1;
        }
    }

    /// Checks that a recovered store accepts sends, shuts down cleanly, and still has every record after a restart.
    async fn check_continues(&self, mut machine: Machine, before: &Model, what: &str) {
        if before.deleting.is_some() {
            return; // The queue offsets of a partly deleted topic are undefined.
        }
        let what = format!("{what}, went on");
        let mut model = before.clone();
        let count = model.log.partition_point(|sent| sent.phy < machine.opened.end.0);
        model.found(count);
        let model = Rc::new(RefCell::new(model));
        let mut random = Random::new(count as u64);
        let io = machine.io.clone();
        let done = async {
            for _ in 0..3 {
                machine.send(&self.plan(), &mut random, &model).await?;
            }
            machine.stop(&model).await
        };
        done.await.unwrap_or_else(|e: StoreError| panic!("{what}: {e}"));
        let model = model.borrow().clone();
        let (machine, _) = judge(io.after_crash(), &self.plan(), &model, model.log.len(), &what).await;
        assert!(machine.opened.clean, "{what}: not clean");
        let report = &machine.opened.report;
        assert!(report.queue_entries_rebuilt == 0 && report.cut_at.is_none(), "{what}: {report:?}");
        self.totals.borrow_mut().recoveries += 1;
    }
}

struct Scenario {
    checker: Rc<CrashChecker>,
    plan: Plan,
    random: Random,
    /// Random source for setting changes between restarts. `None` for the `ONCE_FAILED` seeds, so that they reproduce
    /// their exact scenarios.
    changes: Option<Random>,
    io: SimIo,
    /// Whether faults have been injected since the last startup, so errors are expected. A component whose sync failed
    /// keeps failing until a restart.
    has_faults: bool,
}

impl Scenario {
    async fn run(&mut self, seed: u64) {
        let mut machine = self.start(format!("seed {seed}, first start")).await;
        for step_number in 0..STEPS {
            let step = Step::next(&mut self.random);
            let what = format!("seed {seed}, step {step_number} {step:?}");
            *self.checker.doing.borrow_mut() = what.clone();
            self.checker.totals.borrow_mut().steps += 1;
            let poisoned = machine.log.keeper().poisoned().is_some();
            machine = match step {
                Step::Kill => self.restart(machine, false, what).await,
                Step::CutPower => self.restart(machine, true, what).await,
                _ if poisoned => self.restart(machine, step_number % 2 == 0, what).await,
                Step::Stop => match machine.stop(&self.checker.model).await {
                    Ok(()) => {
                        let machine = self.start(format!("{what}, start")).await;
                        assert!(machine.opened.clean, "{what}");
                        machine
                    }
                    Err(e) => {
                        self.count_error(e, &what);
                        self.start(format!("{what}, start")).await
                    }
                },
                _ => match self.step(&mut machine, step).await {
                    Ok(()) => machine,
                    Err(e) => {
                        self.count_error(e, &what);
                        let half_deleted = self.checker.model.borrow().deleting.is_some();
                        if half_deleted { self.restart(machine, step_number % 2 == 0, what).await } else { machine }
                    }
                },
            };
        }
        let machine = self.restart(machine, false, format!("seed {seed}, last start")).await;
        let model = self.checker.model.borrow().clone();
        judge(machine.io.after_kill(), &self.plan, &model, model.log.len(), &format!("seed {seed}, end")).await;
    }

    async fn step(&mut self, machine: &mut Machine, step: Step) -> Result<(), StoreError> {
        let model = self.checker.model.clone();
        let shard = self.random.below(super::machine::SHARDS as u64) as usize;
        match step {
            Step::Send if self.plan.ring_bytes.is_some() && !self.plan.sync_flush => {
                machine.send_to_ring(&self.plan, &mut self.random, &model).await
            }
            // Skipped with a ring, because replay would mistake corruption near the log's end for another broker's
            // writes.
            Step::CorruptLog if self.plan.ring_bytes.is_some() => Ok(()),
            Step::Send => machine.send(&self.plan, &mut self.random, &model).await,
            Step::Dispatch => machine.dispatch(shard).await,
            Step::Flush => machine.flush(shard).await,
            Step::Checkpoint => machine.checkpoint(&model).await,
            Step::SaveTable => {
                let table = self.random.below(TABLES as u64) as usize;
                machine.save_table(table, &model).await
            }
            Step::Retain => machine.run_retention(&model).await,
            Step::Maintain => machine.log.keeper().step().await.map(drop),
            Step::Fault if self.plan.faults && machine.log.unwritten() > 0 => {
                let next = Some(self.io.counts().writes);
                let (write_error_at, write_no_space_at) = self.random.pick(&[(next, None), (None, next)]);
                self.has_faults = true;
                self.io.set_faults(Faults { write_error_at, write_no_space_at, ..self.base_faults() });
                machine.write_behind().await
            }
            Step::Fault if self.fault().await => {
                // Send twice, so that the second batch lands where the rejected one left its bytes.
                if let Err(e) = machine.send(&self.plan, &mut self.random, &model).await {
                    self.count_error(e, "a send to a disk that is full for a moment");
                }
                self.io.set_faults(self.base_faults());
                machine.send(&self.plan, &mut self.random, &model).await
            }
            Step::Fault => Ok(()),
            Step::CorruptTable => {
                machine.corrupt_table(&mut self.random, &model);
                Ok(())
            }
            Step::CorruptLog => {
                machine.corrupt_log(&mut self.random, &model);
                Ok(())
            }
            Step::Delete => {
                let topic = self.random.pick(&DELETABLE);
                machine.delete(topic, &model).await
            }
            Step::Stop | Step::Kill | Step::CutPower => unreachable!("handled by the caller, which owns the machine"),
        }
    }

    /// Counts an error, and asserts that a fault was injected to cause it.
    fn count_error(&self, e: StoreError, what: &str) {
        assert!(self.has_faults, "{what}: {e}");
        self.checker.totals.borrow_mut().errors_met += 1;
    }

    fn base_faults(&self) -> Faults {
        Faults { yielding: self.plan.yielding, short_write_every: self.plan.short_write_every, ..Faults::none() }
    }

    /// Schedules a random fault, or clears all faults. Returns true if the next batch is set up to hit a full disk.
    async fn fault(&mut self) -> bool {
        let mut faults = self.base_faults();
        if !self.plan.faults || (self.has_faults && self.random.one_in(2)) {
            self.io.set_faults(faults);
            return false;
        }
        let mut refused = false;
        let soon = self.random.below(12);
        let counts = self.io.counts();
        match self.random.below(8) {
            0 => faults.write_error_at = Some(counts.writes + soon),
            1 => faults.sync_error_at = Some(counts.syncs + soon),
            2 => faults.read_error_at = Some(counts.reads + soon),
            3 => faults.write_no_space_at = Some(counts.writes + soon),
            4 => {
                faults.write_no_space_at = Some(counts.writes + self.random.below(2));
                refused = true;
            }
            _ => {
                let space = self.io.space(std::path::Path::new("/")).await.expect("not crashed");
                let free_bytes = self.random.pick(&[0, 512, 4096, 12_288, 40_960]);
                faults.capacity_bytes = Some(space.total_bytes - space.free_bytes + free_bytes);
            }
        }
        self.has_faults = true;
        self.io.set_faults(faults);
        refused
    }

    async fn restart(&mut self, machine: Machine, power_cut: bool, what: String) -> Machine {
        drop(machine);
        self.io = if power_cut { self.io.after_crash() } else { self.io.after_kill() };
        let is_whole = self.checker.model.borrow().deleting.is_none();
        if self.plan.ring_bytes.is_some() && !power_cut && is_whole && self.random.one_in(3) {
            super::ring::run_other_broker(&self.io, &self.plan, &mut self.random, &self.checker.model).await;
        }
        if self.random.one_in(4) {
            lose_queue_file(&self.io, &mut self.random);
        }
        if power_cut {
            let mut model = self.checker.model.borrow_mut();
            model.written = model.durable;
        }
        self.start(what).await
    }

    /// Checks a copy of the disk against the model, then opens the store with crash point checking enabled.
    async fn start(&mut self, what: String) -> Machine {
        self.io.unwatch();
        self.has_faults = false;
        if let Some(changes) = &mut self.changes {
            self.plan.change(changes);
            *self.checker.plan.borrow_mut() = self.plan.clone();
        }
        let io = self.io.after_kill();
        let (_, count) = {
            let model = self.checker.model.borrow().clone();
            judge(io, &self.plan, &model, model.written, &what).await
        };
        *self.checker.doing.borrow_mut() = what.clone();
        self.io.set_faults(self.base_faults());
        let checker = self.checker.clone();
        self.io.watch(Rc::new(move |crashed| block_on(checker.crash(crashed))));
        let machine = Machine::open(self.io.clone(), &self.plan.config).await;
        self.checker.model.borrow_mut().found(count);
        let mut machine = machine.unwrap_or_else(|e| panic!("{what}: {e}"));
        machine.forget_checkpoints_above(machine.opened.covered, &self.checker.model);
        if !self.plan.sync_flush
            && let Some(bytes) = self.plan.ring_bytes
        {
            machine.attach_ring(bytes).await.unwrap_or_else(|e| panic!("{what}: {e}"));
        }
        let deleting = self.checker.model.borrow().deleting.clone();
        if let Some(topic) = deleting {
            let deleted = machine.delete(&topic, &self.checker.model).await;
            deleted.unwrap_or_else(|e| panic!("{what}, deleting {topic} again: {e}"));
        }
        machine
    }
}
