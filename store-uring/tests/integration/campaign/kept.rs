//! A scenario for kept files: the log turns over, and the owed messages of two queues are kept before each segment is
//! removed. They are released, cut and merged as a consumer moves on. Each I/O operation of all that is a crash point,
//! and the scenario sometimes goes on from one. The sends are not crashed, because the other scenario does that.
use super::machine::Machine;
use super::model::{Model, QueueId, Sent};
use super::plan::{BATCH_TOPIC, LIGHTS, Plan, ROOT, Random, form_of};
use super::run::Totals;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_store::StoreError;
use uringmq_store::commit_log::log_reader::LogReader;
use uringmq_store::derived::compaction::{self, KeptFiles};
use uringmq_store::io::sim::{Faults, SimIo, block_on};

/// Enough for the slow queue to collect the runs that a merge needs.
const SEGMENTS: u64 = 40;
const SEGMENT_BYTES: u64 = 8192;
/// A queue's consumer moves on after one segment in this many: the first queue's, and the second's.
const CONSUME_EVERY: [u64; 2] = [32, 3];
/// The scenario goes on from one crash point in this many. At one in `CRASH_LOAD_EVERY`, the load is crashed too.
const RESUME_EVERY: u64 = 120;
const CRASH_LOAD_EVERY: u64 = 16;

/// What the files of one queue must and may have.
#[derive(Clone)]
struct Expected {
    id: QueueId,
    messages: Rc<Vec<(Entry, Rc<Sent>)>>,
    /// Every message from this offset on must be in the log or in the files.
    owed_from: u64,
    /// A release of the messages below this offset has succeeded.
    released_to: u64,
}

impl Expected {
    fn files(&self, io: &SimIo) -> KeptFiles<SimIo> {
        KeptFiles::new(io.clone(), Path::new(ROOT), &self.id.0, self.id.1, form_of(&self.id.0))
    }

    /// Loads the queue's files from a crashed disk, and says how they differ.
    async fn judge(&self, io: &SimIo) -> Result<(), String> {
        let failed = |error: StoreError| error.to_string();
        let files = self.files(io);
        files.load().await.map_err(failed)?;
        if let Some(offsets) = files.damaged().or_else(|| files.gap_below(files.end())) {
            return Err(format!("the offsets {offsets:?} are lost"));
        }
        let mut found = Vec::<Entry>::new();
        for _ in 0..self.messages.len() {
            let had = found.len();
            files.entries(found.last().map_or(0, Entry::end), 64, &mut found).await.map_err(failed)?;
            if found.len() == had {
                break;
            }
        }
        for entry in &found {
            if entry.base < self.released_to {
                return Err(format!("offset {} has returned after a release below {}", entry.base, self.released_to));
            }
            let mut bytes = Vec::new();
            files.record(entry.base, &mut bytes).await.map_err(failed)?;
            let index = self.messages.binary_search_by_key(&entry.base, |(sent, _)| sent.base).ok();
            let is_as_sent = |(sent, record): &(Entry, Rc<Sent>)| {
                (sent.phy, sent.count) == (entry.phy, entry.count) && record.bytes == bytes
            };
            if !index.is_some_and(|index| is_as_sent(&self.messages[index])) {
                return Err(format!("{entry:?} is not what was sent"));
            }
        }
        let log_start = log_start(io);
        let mut owed = self.messages.iter().map(|(entry, _)| entry).filter(|entry| entry.end() > self.owed_from);
        let is_kept = |entry: &Entry| found.binary_search_by_key(&entry.base, |kept| kept.base).is_ok();
        match owed.find(|entry| entry.phy.0 < log_start && !is_kept(entry)) {
            Some(entry) => Err(format!("offset {} is lost: the log begins at {log_start}", entry.base)),
            None => Ok(()),
        }
    }
}

fn log_start(io: &SimIo) -> u64 {
    let dir = Path::new(ROOT).join("commitlog");
    let paths = io.paths();
    let segments = paths.iter().filter(|path| path.parent() == Some(&dir));
    segments.filter_map(|path| path.file_name()?.to_str()?.parse().ok()).min().expect("a log has a segment")
}

/// What the scenario shares with the disk's callback, which checks each crash point.
struct Checker {
    queues: Vec<Expected>,
    totals: Totals,
    doing: String,
    random: Random,
    /// The crash from which the scenario goes on after the current step, and what was expected at that moment.
    resume: Option<(SimIo, Vec<Expected>)>,
}

impl Checker {
    async fn require(&mut self, io: &SimIo, how: &str) {
        self.totals.recoveries += 1;
        for queue in &self.queues {
            if let Err(why) = queue.judge(io).await {
                let files = Vec::from_iter(
                    io.paths().into_iter().filter(|path| path.starts_with(Path::new(ROOT).join(compaction::DIR))),
                );
                panic!(
                    "{}, crash point {}, {how}: {:?}: {why}; {files:?}",
                    self.doing, self.totals.crash_points, queue.id
                );
            }
        }
    }

    async fn crash(&mut self, crashed: SimIo) {
        self.totals.crash_points += 1;
        self.require(&crashed.after_kill(), "killed").await;
        for choice in 0..2 {
            self.require(&crashed.after_crash_of(choice), "power cut").await;
        }
        if self.random.one_in(CRASH_LOAD_EVERY) {
            self.crash_load(crashed.after_kill()).await;
        }
        if self.resume.is_none() && self.random.one_in(RESUME_EVERY) {
            let left = if self.random.one_in(2) { crashed.after_kill() } else { crashed.after_crash() };
            self.resume = Some((left, self.queues.clone()));
        }
    }

    /// Cuts the power at each operation of the load that follows a kill.
    async fn crash_load(&mut self, killed: SimIo) {
        let copies: Rc<RefCell<Vec<SimIo>>> = Rc::default();
        let seen = copies.clone();
        killed.watch(Rc::new(move |copy| seen.borrow_mut().push(copy)));
        for queue in &self.queues {
            queue.files(&killed).load().await.unwrap_or_else(|e| panic!("{}: {e}", self.doing));
        }
        killed.unwatch();
        for copy in copies.take() {
            self.totals.recovery_crash_points += 1;
            self.require(&copy.after_crash(), "killed, and a power cut in the load").await;
        }
    }
}

struct Scenario {
    plan: Plan,
    random: Random,
    machine: Machine,
    model: Rc<RefCell<Model>>,
    /// In the order of the checker's queues.
    files: Vec<KeptFiles<SimIo>>,
    checker: Rc<RefCell<Checker>>,
}

/// Runs the scenario for `seed`, which must be that of a store without a ring. Panics at the first mismatch.
pub(crate) fn run(seed: u64) -> Totals {
    block_on(async {
        let mut scenario = Scenario::new(seed).await;
        for segment in 0..SEGMENTS {
            scenario.checker.borrow_mut().doing = format!("kept files, seed {seed}, segment {segment}");
            scenario.turn_over().await;
        }
        let records = scenario.model.borrow().log.len() as u64;
        Totals { seeds: 1, steps: SEGMENTS, records, ..scenario.checker.borrow().totals }
    })
}

impl Scenario {
    async fn new(seed: u64) -> Scenario {
        let mut random = Random::new(!seed);
        let mut plan = Plan::new(&mut random, seed);
        plan.config.segment_bytes = SEGMENT_BYTES;
        plan.config.record_bytes_max = SEGMENT_BYTES as usize;
        plan.config.light_queues = true;
        plan.config.index_enabled = false;
        let mut topics = ["B", BATCH_TOPIC, LIGHTS[0][0]];
        topics.rotate_left((seed % 3) as usize);
        let queue = |topic: &&str| Expected {
            id: ((*topic).to_owned(), 0),
            messages: Rc::default(),
            owed_from: 0,
            released_to: 0,
        };
        let queues = Vec::from_iter(topics[..CONSUME_EVERY.len()].iter().map(queue));
        let io = SimIo::new(seed, Faults::none());
        io.plant_dir(Path::new(ROOT));
        let files = Vec::from_iter(queues.iter().map(|queue| queue.files(&io)));
        let machine = Machine::open(io, &plan.config).await.expect("an empty store opens");
        let checker = Checker {
            queues,
            totals: Totals::default(),
            doing: String::new(),
            random: Random::new(seed),
            resume: None,
        };
        Scenario { plan, random, machine, model: Rc::default(), files, checker: Rc::new(RefCell::new(checker)) }
    }

    /// Fills a segment and removes the oldest. After an error the segment stays, as in the broker.
    async fn turn_over(&mut self) {
        let doing = self.checker.borrow().doing.clone();
        self.fill_segment().await.unwrap_or_else(|e| panic!("{doing}: {e}"));
        let io = self.machine.io.clone();
        let checker = self.checker.clone();
        io.watch(Rc::new(move |crashed| block_on(checker.borrow_mut().crash(crashed))));
        let has_fault = self.plan.faults && self.random.one_in(4);
        io.set_faults(if has_fault { self.draw_fault() } else { Faults::none() });
        let kept = self.keep_and_tidy(PhyOffset(log_start(&io) + SEGMENT_BYTES)).await;
        io.set_faults(Faults::none());
        match kept {
            Ok(()) => self.machine.run_retention(&self.model).await.unwrap_or_else(|e| panic!("{doing}: {e}")),
            Err(_) if has_fault => self.checker.borrow_mut().totals.errors_met += 1,
            Err(e) => panic!("{doing}: {e}"),
        }
        io.unwatch();
        let resume = self.checker.borrow_mut().resume.take();
        if let Some((left, queues)) = resume {
            self.resume(left, queues).await.unwrap_or_else(|e| panic!("{doing}, going on after a crash: {e}"));
        }
    }

    fn draw_fault(&mut self) -> Faults {
        let (counts, soon) = (self.machine.io.counts(), self.random.below(8));
        match self.random.below(3) {
            0 => Faults { write_error_at: Some(counts.writes + soon), ..Faults::none() },
            1 => Faults { write_no_space_at: Some(counts.writes + soon), ..Faults::none() },
            _ => Faults { sync_error_at: Some(counts.syncs + soon), ..Faults::none() },
        }
    }

    async fn resume(&mut self, left: SimIo, queues: Vec<Expected>) -> Result<(), StoreError> {
        self.files = Vec::from_iter(queues.iter().map(|queue| queue.files(&left)));
        self.checker.borrow_mut().queues = queues;
        self.machine = Machine::open(left, &self.plan.config).await?;
        for files in &self.files {
            files.load().await?;
        }
        Ok(())
    }

    /// Sends until two segments are closed, so that the checkpoint is beyond the oldest, and makes all of that durable.
    async fn fill_segment(&mut self) -> Result<(), StoreError> {
        let wanted = log_start(&self.machine.io) + 2 * SEGMENT_BYTES;
        while self.machine.readable <= wanted {
            self.machine.send(&self.plan, &mut self.random, &self.model).await?;
        }
        self.machine.dispatch_all().await?;
        self.machine.checkpoint(&self.model).await?;
        let model = self.model.borrow();
        let mut entries = model.queues(model.log.len());
        let with_record =
            |entry: Entry| (entry, model.log[model.log.partition_point(|sent| sent.phy < entry.phy.0)].clone());
        for queue in &mut self.checker.borrow_mut().queues {
            queue.messages = Rc::new(entries.remove(&queue.id).into_iter().flatten().map(with_record).collect());
        }
        Ok(())
    }

    async fn keep_and_tidy(&mut self, below: PhyOffset) -> Result<(), StoreError> {
        for (index, every) in CONSUME_EVERY.into_iter().enumerate() {
            if self.random.one_in(every) {
                let queue = &mut self.checker.borrow_mut().queues[index];
                let end = queue.messages.last().map_or(0, |(entry, _)| entry.end());
                queue.owed_from += self.random.below(end - queue.owed_from + 1);
            }
            let cuts = self.random.one_in(2);
            self.release(index, cuts).await?;
            self.keep(index, below).await?;
            let runs = self.run_count(index);
            self.files[index].merge_small().await?;
            self.checker.borrow_mut().totals.merges += u64::from(self.run_count(index) + 1 < runs);
        }
        Ok(())
    }

    fn expected(&self, index: usize) -> Expected {
        self.checker.borrow().queues[index].clone()
    }

    fn run_count(&self, index: usize) -> usize {
        let dir = Path::new(ROOT).join(compaction::DIR).join(self.expected(index).id.0);
        self.machine.io.paths().iter().filter(|path| path.starts_with(&dir)).count()
    }

    /// Releases the whole runs that are no longer owed. If it `cuts`, the rest of those messages must go too.
    async fn release(&self, index: usize, cuts: bool) -> Result<(), StoreError> {
        let (files, expected) = (&self.files[index], self.expected(index));
        let first = || files.offsets().map_or(files.end(), |offsets| offsets.start);
        let before = first();
        files.release_below(expected.owed_from).await?;
        let has_cut = cuts && files.cut_below(expected.owed_from).await?;
        if first() == before && !has_cut {
            return Ok(());
        }
        let mut released_to = first().max(expected.released_to);
        if cuts {
            let unowed = expected.messages.iter().map(|(entry, _)| entry.end()).rfind(|end| *end <= expected.owed_from);
            released_to = released_to.max(unowed.unwrap_or(0).min(files.end()));
        }
        let mut checker = self.checker.borrow_mut();
        checker.queues[index].released_to = released_to;
        checker.totals.releases += 1;
        Ok(())
    }

    /// Copies the queue's owed messages below the log offset `below` into a new run.
    async fn keep(&self, index: usize, below: PhyOffset) -> Result<(), StoreError> {
        let (files, expected) = (&self.files[index], self.expected(index));
        let Some(queue) = self.machine.queues.get(&expected.id) else { return Ok(()) };
        let mut entries = Vec::<Entry>::new();
        let mut at = files.end().max(expected.owed_from);
        while at < queue.max().0 && entries.last().is_none_or(|last| last.phy < below) {
            queue.read(QueueOffset(at), 16, &mut entries).await?;
            at = entries.last().filter(|last| last.end() > at).expect("what is owed is in the log").end();
        }
        entries.retain(|entry| entry.phy < below);
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        if files.offsets().is_none() {
            files.begin_at(first.base).await?;
        }
        let reader = LogReader::new(self.machine.io.clone(), &self.machine.config);
        let mut draft = files.draft(first.base).await?;
        for entry in &entries {
            let mut stored = Vec::new();
            reader.read_record(entry.phy, entry.bytes, self.machine.log.written(), &mut stored).await?;
            assert!(draft.push(entry.base, &stored).await?, "{entry:?} does not fit its run");
        }
        files.add(draft, last.end()).await?;
        self.checker.borrow_mut().totals.kept += entries.len() as u64;
        Ok(())
    }
}

/// A disk on which the first queue has kept messages, and what is expected of it.
async fn with_kept_messages() -> (SimIo, Expected) {
    let mut scenario = Scenario::new(0).await;
    for _ in 0..SEGMENTS {
        scenario.turn_over().await;
        let expected = scenario.expected(0);
        let is_owed = |(entry, _): &(Entry, Rc<Sent>)| entry.base >= expected.owed_from;
        let first = expected.messages.iter().find(|message| is_owed(message));
        if first.is_some_and(|(entry, _)| entry.phy.0 < log_start(&scenario.machine.io)) {
            return (scenario.machine.io.after_kill(), expected);
        }
    }
    panic!("nothing was kept");
}

#[test]
fn the_judge_finds_a_lost_message() {
    block_on(async {
        let (io, expected) = with_kept_messages().await;
        assert_eq!(expected.judge(&io).await, Ok(()));
        let files = expected.files(&io);
        files.load().await.unwrap();
        files.release_below(u64::MAX).await.unwrap();
        assert!(expected.judge(&io).await.unwrap_err().contains("is lost"));
    });
}

#[test]
fn the_judge_finds_a_message_that_has_returned() {
    block_on(async {
        let (io, expected) = with_kept_messages().await;
        let released = Expected { released_to: u64::MAX, ..expected };
        assert!(released.judge(&io).await.unwrap_err().contains("has returned"));
    });
}
