//! Generates an operation sequence of the model rig from a seed. Each seed enables a random subset of the topics,
//! consumer modes, filters, send kinds and disruptions. The enabled features then interact often, and a bug in one
//! feature does not hide bugs in the others.
//!
//! A seed must keep its sequence, because failures are reported and replayed by seed. So do not add, remove or reorder
//! draws from the random generators, or change the lists that they pick from. Put a new feature behind a new range of
//! seeds, as [`WIDE_SEEDS_FROM`] does. The numbers in the draws are only weights: `rng.u32(..4) == 0` is one in four.
use super::ops::*;
use fastrand::Rng;

/// Steps per sequence. Each step is one operation, or a few that belong together.
const STEPS: usize = 30;
/// Errors of the broker's clock in seconds: more than a short invisible time, and as much as a long one.
const CLOCK_ERRORS_S: &[i64] = &[-3600, -5, 0, 5, 3600];
/// A little more than the longest delay of a timer.
const TIMER_DELIVERED_MS: u32 = 3300;
/// A little more than the delay of a popped message's retry.
const RETRY_DELIVERED_MS: u32 = 1100;

type Step = fn(&mut Generator);

const TRAFFIC: &[Step] = &[Generator::send, Generator::consume];
const DISTURBANCES: &[Step] = &[
    |g| g.push(|g| Op::Topic(g.topic(), g.queues())),
    |g| g.push(|g| Op::Drain(g.group())),
    |g| g.push(|g| Op::Lag(g.group())),
    |g| g.push(|g| Op::Restart(pick(&mut g.rng, &g.shards))),
    |g| g.push(|g| Op::Kill(pick(&mut g.rng, &g.shards))),
    |g| g.push(|g| Op::Wait(pick(&mut g.rng, &[300, 1000, 3000]))),
    |g| g.push(|g| Op::Clock(pick(&mut g.rng, CLOCK_ERRORS_S))),
    Generator::lose_response,
    Generator::work_on_backlog,
    Generator::keep_failing,
    Generator::change_mode,
    Generator::recreate_topic,
    Generator::recreate_group,
    Generator::reset,
    Generator::expire,
];

struct Generator {
    rng: Rng,
    shards: Vec<u32>,
    /// The groups, each with a topic that it reads.
    pairs: Vec<(Group, Topic)>,
    modes: Vec<Mode>,
    filters: Vec<Filter>,
    kinds: Vec<SendKind>,
    verdicts: Vec<Verdict>,
    ops: Vec<Op>,
    /// Operations that complete an earlier step, such as the commit of a half message.
    postponed: Vec<Op>,
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.usize(..all.len())]
}

/// Returns between 1 and `most` randomly chosen items.
fn subset<T>(rng: &mut Rng, all: impl Iterator<Item = T>, most: usize) -> Vec<T> {
    let mut all = Vec::from_iter(all);
    rng.shuffle(&mut all);
    all.truncate(rng.usize(1..=most));
    all
}

/// Each start draws its number of shards from `shards`.
pub(super) fn sequence(seed: u64, shards: &[u32]) -> Sequence {
    let mut rng = Rng::with_seed(seed);
    let groups = Group::ALL.iter().filter(|group| **group != Group::Idle);
    let pairs = groups.flat_map(|group| Topic::ALL.iter().map(move |topic| (*group, *topic)));
    // All other modes pop, so pulling gets a second chance.
    let modes = Mode::ALL.iter().copied().filter(|mode| *mode != Mode::Lite).chain([Mode::Pull]);
    let mut g = Generator {
        pairs: match rng.u32(..8) {
            0 => vec![(Group::Readers, Topic::Chat)],
            // The names of these two pairs' retry topics collide.
            1 | 2 => vec![(Group::Shop, Topic::EuOrders), (Group::ShopEu, Topic::Orders)],
            3 | 4 => vec![(Group::Shop, Topic::EuOrders), (Group::Shop, Topic::Orders)],
            _ => subset(&mut rng, pairs.filter(|(group, topic)| group.can_read(*topic)), 3),
        },
        modes: subset(&mut rng, modes, 3),
        filters: match rng.u32(..6) {
            0 | 1 => Filter::ALL.to_vec(),
            2 => vec![pick(&mut rng, Filter::ALL)],
            _ => vec![Filter::All],
        },
        kinds: [subset(&mut rng, SendKind::ALL.iter().copied(), 3), vec![SendKind::Plain]].concat(),
        verdicts: [subset(&mut rng, Verdict::ALL.iter().copied(), 4), vec![Verdict::Ack]].concat(),
        rng: rng.fork(),
        shards: shards.to_vec(),
        ops: Vec::new(),
        postponed: Vec::new(),
    };
    let drawn = if seed >= WIDE_SEEDS_FROM { g.draw_storage() } else { Storage::PLAIN };
    let disturbances = subset(&mut rng, DISTURBANCES.iter().copied(), 10);
    let has_several_members = rng.bool() || g.filters.len() > 1;
    for (group, topic) in g.pairs.clone() {
        g.push(|g| Op::Topic(topic, g.queues()));
        g.push(|g| g.put_group(group));
    }
    // In some sequences the topics have a history before a group first reads them.
    let without_consumers = pick(&mut rng, &[0, 0, STEPS / 3]);
    for step in 0..STEPS {
        match rng.u32(..3) {
            0 => pick(&mut rng, &disturbances)(&mut g),
            _ if step < without_consumers => g.send(),
            _ => pick(&mut rng, TRAFFIC)(&mut g),
        }
        if has_several_members && rng.u32(..4) == 0 {
            g.change_members();
        }
        g.ops.extend(g.postponed.extract_if(.., |_| rng.bool()));
    }
    g.ops.append(&mut g.postponed);
    if drawn.is_aged || !drawn.has_state_log {
        // These differ from other stores only at a start, which not every seed has among its disturbances.
        let at = rng.usize(g.ops.len() / 2..=g.ops.len());
        g.ops.insert(at, Op::Kill(pick(&mut rng, shards)));
    }
    let shards = pick(&mut rng, shards);
    let storage = Storage { has_tier: rng.bool(), ack_mode: pick(&mut rng, AckMode::ALL), ..drawn };
    let ops = if seed >= WIDE_SEEDS_FROM { with_arrivals(g.ops, &mut rng) } else { g.ops };
    let mut sequence = Sequence { shards, storage, ops };
    if seed >= RETENTION_SEEDS_FROM {
        add_retention(&mut sequence, &mut rng);
    }
    sequence
}

/// Draws `fileReservedTime`, and adds an expiry, and some of these: an idle group, attributes that keep or drop
/// messages, and purges. Each addition goes to a place of its own, so they meet in any order.
fn add_retention(sequence: &mut Sequence, rng: &mut Rng) {
    use Attribute::*;
    sequence.storage.keeps_owed = rng.u32(..4) > 0;
    // A tier keeps everything, so it hides what the broker's own disk keeps.
    sequence.storage.has_tier &= rng.bool();
    let ops = &mut sequence.ops;
    let set_up = ops.iter().take_while(|op| matches!(op, Op::Topic(..) | Op::Group(..) | Op::SendAndClose(_))).count();
    let topics =
        Vec::from_iter(ops.iter().filter_map(|op| if let Op::Topic(topic, _) = op { Some(*topic) } else { None }));
    // Inserts operations at `from` or later, and returns the index after them.
    let mut insert = |rng: &mut Rng, from: usize, added: Vec<Op>| {
        let at = rng.usize(from.min(ops.len())..=ops.len());
        let after = at + added.len();
        ops.splice(at..at, added);
        after
    };
    let mut expiry = vec![Op::Roll, Op::Expire];
    expiry.extend((rng.u32(..3) == 0).then_some(Op::Kill(sequence.shards)));
    insert(rng, set_up + STEPS / 3, expiry);
    let mut at_first = Vec::new();
    for (choices, removal) in [
        (&[ReserveYear, ReserveHour][..], NoReserve),
        (&[MaxAgeSeconds, MaxAgeMinutes], NoMaxAge),
        (&[MaxBytes], NoMaxBytes),
    ] {
        if rng.u32(..3) > 0 {
            continue;
        }
        let topic = pick(rng, &topics);
        let set = Op::Set(topic, pick(rng, choices));
        let mut after = set_up;
        if rng.bool() {
            at_first.push(set);
        } else {
            after = insert(rng, set_up, vec![set]);
        }
        if removal != NoMaxBytes && rng.u32(..3) == 0 {
            let step = Op::Clock(pick(rng, CLOCK_ERRORS_S));
            after = insert(rng, after, vec![step]);
        }
        if rng.bool() {
            insert(rng, after, vec![Op::Set(topic, removal)]);
        }
    }
    for _ in 0..rng.u32(..3) {
        let purge = Op::Purge(pick(rng, &topics), pick(rng, Purge::ALL));
        insert(rng, set_up + STEPS / 3, vec![purge]);
    }
    let topic = pick(rng, &topics);
    if Group::Idle.can_read(topic) && rng.u32(..3) > 0 {
        let member = MemberId::first(Group::Idle);
        at_first.extend([
            Op::Group(Group::Idle, pick(rng, &[Mode::Pull, Mode::Pop, Mode::OrderedPop, Mode::GrpcFifo]), Filter::All),
            Op::Send { topic, kind: SendKind::Plain, count: 2, queue: 0 },
            Op::Receive(member, topic, 1, Hold::Short),
            Op::Settle(member, vec![pick(rng, &[Verdict::Ack, Verdict::DeadLetter, Verdict::DeadLetter])]),
        ]);
    }
    ops.splice(set_up..set_up, at_first);
}

/// Adds sends that close their connection, mostly while their topic is missing, and received messages that are sent
/// again, mostly after a timer has been delivered.
fn with_arrivals(drawn: Vec<Op>, rng: &mut Rng) -> Vec<Op> {
    let mut ops = Vec::new();
    for op in drawn {
        if let Op::Topic(topic, _) = op
            && rng.u32(..3) == 0
        {
            ops.push(Op::SendAndClose(topic));
        }
        ops.push(op.clone());
        match op {
            Op::Send { topic, kind, .. } if kind.is_timer() && rng.bool() => {
                ops.extend([Op::Wait(TIMER_DELIVERED_MS), Op::SendAgain(topic)]);
            }
            Op::Receive(_, topic, ..) if rng.u32(..8) == 0 => ops.push(Op::SendAgain(topic)),
            _ => {}
        }
    }
    ops
}

/// The seed's [`sequence`] on topics with `dedup.window`, with resends and reused ids between its operations.
pub(super) fn sequence_with_resends(seed: u64, shards: &[u32]) -> Sequence {
    const ADDED: [&[Op]; 4] = [&[], &[Op::Resend], &[Op::Resend, Op::Reuse], &[Op::Reuse, Op::Resend]];
    let mut sequence = sequence(seed, shards);
    let mut rng = Rng::with_seed(!seed);
    sequence.storage.deduplicates = true;
    for op in std::mem::take(&mut sequence.ops) {
        let added = match op {
            Op::Restart(_) | Op::Kill(_) => &[Op::Resend][..],
            Op::Send { .. } | Op::Decide(_) | Op::Topic(..) | Op::Clock(_) | Op::Wait(_) => pick(&mut rng, &ADDED),
            _ => &[],
        };
        sequence.ops.push(op);
        sequence.ops.extend_from_slice(added);
    }
    sequence
}

impl Generator {
    /// Light queues are on in about half of the sequences: those that have lite topics.
    fn draw_storage(&mut self) -> Storage {
        let lite = (Group::Readers, Topic::Chat);
        if self.rng.u32(..3) == 0 && !self.pairs.contains(&lite) {
            self.pairs.push(lite);
        }
        Storage {
            is_aged: self.rng.bool(),
            has_light_queues: self.pairs.contains(&lite),
            has_state_log: self.rng.u32(..4) > 0,
            ..Storage::PLAIN
        }
    }

    fn push(&mut self, op: impl FnOnce(&mut Self) -> Op) {
        let op = op(self);
        self.ops.push(op);
    }

    fn postpone(&mut self, op: impl FnOnce(&mut Self) -> Op) {
        let op = op(self);
        self.postponed.push(op);
    }

    fn pair(&mut self) -> (Group, Topic) {
        pick(&mut self.rng, &self.pairs)
    }

    fn group(&mut self) -> Group {
        self.pair().0
    }

    fn topic(&mut self) -> Topic {
        self.pair().1
    }

    fn queues(&mut self) -> u32 {
        self.rng.u32(1..=QUEUES_MAX)
    }

    fn batch(&mut self) -> u32 {
        pick(&mut self.rng, &[1, 3, BATCH_MAX])
    }

    fn filter(&mut self, group: Group) -> Filter {
        let filter = pick(&mut self.rng, &self.filters);
        if group.can_use(filter) { filter } else { Filter::All }
    }

    fn put_group(&mut self, group: Group) -> Op {
        let mode = if group.can_have(Mode::Lite) { Mode::Lite } else { pick(&mut self.rng, &self.modes) };
        Op::Group(group, mode, self.filter(group))
    }

    /// The group's members after the operations so far.
    fn members(&self, group: Group) -> Vec<MemberId> {
        let mut members = Vec::new();
        for op in &self.ops {
            match *op {
                Op::Group(changed, ..) if changed == group => members = vec![MemberId::first(group)],
                Op::Join(member, _) if member.group == group => members.push(member),
                Op::Exit(member, _) => members.retain(|other| *other != member),
                _ => {}
            }
        }
        members
    }

    /// A member, and a topic that it reads.
    fn reader(&mut self) -> (MemberId, Topic) {
        let (group, topic) = self.pair();
        let members = self.members(group);
        (pick(&mut self.rng, &members), topic)
    }

    fn send(&mut self) {
        let (kind, count) = (pick(&mut self.rng, &self.kinds), pick(&mut self.rng, &[1, 2, 4, 8]));
        self.push(|g| Op::Send { topic: g.topic(), kind, count, queue: g.rng.u32(..QUEUES_MAX) });
        match kind {
            SendKind::Half | SendKind::GrpcHalf => {
                (0..count.min(2)).for_each(|_| self.postpone(|g| Op::Decide(pick(&mut g.rng, Decision::ALL))));
                self.postponed.extend(self.rng.bool().then_some(Op::DecideAgain));
            }
            SendKind::Timer | SendKind::GrpcTimer if self.rng.bool() => self.postponed.push(Op::Recall),
            _ => {}
        }
    }

    fn settle_later(&mut self, member: MemberId) {
        self.postpone(|g| Op::Settle(member, subset(&mut g.rng, g.verdicts.iter().copied(), 3)));
    }

    fn consume(&mut self) {
        let (member, topic) = self.reader();
        self.push(|g| Op::Receive(member, topic, g.batch(), pick(&mut g.rng, Hold::ALL)));
        self.settle_later(member);
    }

    fn lose_response(&mut self) {
        let (member, topic) = self.reader();
        self.push(|g| Op::Lose(member, topic, g.batch()));
        self.settle_later(member);
    }

    /// Gives all topics of a member more messages than it then takes, so that the broker must choose between queues.
    fn work_on_backlog(&mut self) {
        let (member, _) = self.reader();
        for &(_, topic) in self.pairs.iter().filter(|(group, _)| *group == member.group) {
            self.ops.push(Op::Send { topic, kind: SendKind::Plain, count: BATCH_MAX, queue: 0 });
            self.ops.push(Op::Receive(member, topic, 1, Hold::Short));
        }
        self.ops.push(Op::Work(member, BATCH_MAX / 2));
    }

    /// Fails messages and waits for their retries, so that some use up their attempts.
    fn keep_failing(&mut self) {
        let (member, topic) = self.reader();
        for _ in 0..self.rng.u32(1..=3) {
            self.ops.push(Op::Receive(member, topic, BATCH_MAX, Hold::Short));
            self.ops.push(Op::Settle(member, vec![Verdict::Fail]));
            self.ops.push(Op::Wait(RETRY_DELIVERED_MS));
        }
    }

    fn change_members(&mut self) {
        let member = MemberId { group: self.group(), index: self.rng.u32(..MEMBERS_MAX) };
        let members = self.members(member.group);
        if !members.contains(&member) {
            self.push(|g| Op::Join(member, g.filter(member.group)));
        } else if members.len() > 1 {
            self.push(|g| Op::Exit(member, pick(&mut g.rng, Exit::ALL)));
        }
    }

    fn change_mode(&mut self) {
        let group = self.group();
        self.push(|g| g.put_group(group));
    }

    fn recreate_topic(&mut self) {
        let topic = self.topic();
        self.ops.push(Op::DeleteTopic(topic));
        self.postpone(|g| Op::Topic(topic, g.queues()));
    }

    fn recreate_group(&mut self) {
        let group = self.group();
        self.push(|g| Op::DeleteGroup(group, pick(&mut g.rng, Offsets::ALL)));
        self.postpone(|g| g.put_group(group));
    }

    fn reset(&mut self) {
        let (group, topic) = self.pair();
        self.push(|g| Op::Reset(group, topic, pick(&mut g.rng, ResetTo::ALL)));
    }

    fn expire(&mut self) {
        self.ops.push(Op::Roll);
        self.postponed.push(Op::Expire);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_seed_always_gives_the_same_sequence_which_can_be_read_from_its_text() {
        for seed in [0, WIDE_SEEDS_FROM, RETENTION_SEEDS_FROM].into_iter().flat_map(|first| first..first + 100) {
            assert_eq!(sequence(seed, SHARDS).to_string().parse(), Ok(sequence(seed, SHARDS)));
            let with_resends = sequence_with_resends(seed, SHARDS);
            assert_eq!(with_resends.to_string().parse(), Ok(with_resends));
        }
    }

    #[test]
    fn the_seeds_of_the_short_run_use_every_feature() {
        let text = String::from_iter((1..=24).map(|seed| format!("{};", sequence(seed, SHARDS))));
        let ops = "delete-topic,delete-group,decide,recall,drain,reset,lag,expire,restart,kill,\
                   join,leave,crash,lose,work,clock,decide-again,a||b";
        let wanted = (ops.split(',').map(str::to_owned))
            .chain(SendKind::ALL.iter().map(|kind| format!(" {kind} queue")))
            .chain(Verdict::ALL.iter().map(Verdict::to_string));
        assert_eq!(Vec::from_iter(wanted.filter(|words| !text.contains(words))), [""; 0]);
        for mode in Mode::ALL {
            let mut ops = (1..=24).flat_map(|seed| sequence(seed, SHARDS).ops);
            assert!(ops.any(|op| matches!(op, Op::Group(_, used, _) if used == *mode)), "no group with {mode}");
        }
    }

    #[test]
    fn only_wide_seeds_draw_the_modes_and_in_every_combination() {
        let modes = |first: u64| {
            let drawn = (first..first + 200).map(|seed| sequence(seed, SHARDS).storage);
            BTreeSet::from_iter(drawn.map(|one| [one.is_aged, one.has_light_queues, one.has_state_log]))
        };
        assert_eq!(modes(WIDE_SEEDS_FROM - 200), BTreeSet::from([[false, true, true]]));
        assert_eq!(modes(WIDE_SEEDS_FROM).len(), 8);
    }

    #[test]
    fn only_the_seeds_for_retention_draw_it_and_in_every_form() {
        let text = |first: u64| String::from_iter((first..first + 100).map(|seed| sequence(seed, SHARDS).to_string()));
        let (earlier, later) = (text(RETENTION_SEEDS_FROM - 100), text(RETENTION_SEEDS_FROM));
        let attributes = Attribute::ALL.iter().map(|attribute| attribute.name());
        for words in attributes.chain(["reserved-time", " all;", "older-half", "settle idle dead-letter"]) {
            assert!(later.contains(words) && !earlier.contains(words), "{words}");
        }
    }

    fn later_shards(sequence: &Sequence) -> impl Iterator<Item = u32> {
        sequence.ops.iter().filter_map(|op| match op {
            Op::Restart(shards) | Op::Kill(shards) => Some(*shards),
            _ => None,
        })
    }

    #[test]
    fn the_seeds_of_the_short_run_use_every_layout_and_storage() {
        let all = Vec::from_iter((1..=24).map(|seed| sequence(seed, SHARDS)));
        for shards in [1, 2, 4, 8, 16] {
            assert!(all.iter().any(|one| one.shards == shards), "no start with {shards}");
            assert!(all.iter().flat_map(later_shards).any(|later| later == shards), "no restart with {shards}");
        }
        for has_tier in [false, true] {
            let mut expiring = all.iter().filter(|one| one.ops.contains(&Op::Expire));
            assert!(expiring.any(|one| one.storage.has_tier == has_tier), "no expiry with has_tier = {has_tier}");
        }
        for mode in AckMode::ALL {
            let mut killed = all.iter().filter(|one| one.ops.iter().any(|op| matches!(op, Op::Kill(_))));
            assert!(killed.any(|one| one.storage.ack_mode == *mode), "no kill with {mode}");
        }
    }

    #[test]
    fn every_start_has_one_of_the_given_numbers_of_shards() {
        for seed in 0..50 {
            let drawn = sequence(seed, &[3, 8]);
            assert!(later_shards(&drawn).chain([drawn.shards]).all(|shards| matches!(shards, 3 | 8)), "{drawn}");
        }
    }
}
