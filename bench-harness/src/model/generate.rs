//! Generates an operation sequence from a seed. Each seed enables a random subset of the topics, consumer modes, send
//! kinds and disruptions. The enabled features then interact often, and a bug in one feature does not hide bugs in the
//! others.
use super::ops::*;
use fastrand::Rng;

/// Steps per sequence. Each step is one operation, or a few that belong together.
const STEPS: usize = 30;
/// The default numbers of shards. The broker's layout changes at 8 and at 16.
pub(super) const SHARDS: &[u32] = &[1, 2, 4, 8, 16];

type Step = fn(&mut Generator);

const TRAFFIC: &[Step] = &[Generator::send, Generator::consume];
const DISTURBANCES: &[Step] = &[
    |g| g.push(|g| Op::Topic(g.topic(), g.queues())),
    |g| g.push(|g| Op::Drain(g.group())),
    |g| g.push(|g| Op::Lag(g.group())),
    |g| g.push(|g| Op::Restart(pick(&mut g.rng, &g.shards))),
    |g| g.push(|g| Op::Kill(pick(&mut g.rng, &g.shards))),
    |g| g.push(|g| Op::Wait(pick(&mut g.rng, &[300, 1000, 3000]))),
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
    let pairs = Group::ALL.iter().flat_map(|group| Topic::ALL.iter().map(move |topic| (*group, *topic)));
    let mut g = Generator {
        pairs: match rng.u32(..8) {
            0 => vec![(Group::Readers, Topic::Chat)],
            1 | 2 => vec![(Group::Shop, Topic::EuOrders), (Group::ShopEu, Topic::Orders)],
            _ => subset(&mut rng, pairs.filter(|(group, topic)| group.can_read(*topic)), 3),
        },
        modes: subset(&mut rng, Mode::ALL.iter().copied().filter(|mode| *mode != Mode::Lite), 3),
        kinds: [subset(&mut rng, SendKind::ALL.iter().copied(), 3), vec![SendKind::Plain]].concat(),
        verdicts: [subset(&mut rng, Verdict::ALL.iter().copied(), 4), vec![Verdict::Ack]].concat(),
        rng: rng.fork(),
        shards: shards.to_vec(),
        ops: Vec::new(),
        postponed: Vec::new(),
    };
    let disturbances = subset(&mut rng, DISTURBANCES.iter().copied(), 7);
    for (group, topic) in g.pairs.clone() {
        g.push(|g| Op::Topic(topic, g.queues()));
        g.push(|g| Op::Group(group, g.mode(group)));
    }
    // In some sequences the topics have a history before a group first reads them.
    let without_consumers = pick(&mut rng, &[0, 0, STEPS / 3]);
    for step in 0..STEPS {
        match rng.u32(..3) {
            0 => pick(&mut rng, &disturbances)(&mut g),
            _ if step < without_consumers => g.send(),
            _ => pick(&mut rng, TRAFFIC)(&mut g),
        }
        g.ops.extend(g.postponed.extract_if(.., |_| rng.bool()));
    }
    g.ops.append(&mut g.postponed);
    let shards = pick(&mut rng, shards);
    let storage = Storage { has_tier: rng.bool(), ack_mode: pick(&mut rng, AckMode::ALL) };
    Sequence { shards, storage, ops: g.ops }
}

impl Generator {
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

    fn mode(&mut self, group: Group) -> Mode {
        if group.can_have(Mode::Lite) { Mode::Lite } else { pick(&mut self.rng, &self.modes) }
    }

    fn send(&mut self) {
        let (kind, count) = (pick(&mut self.rng, &self.kinds), pick(&mut self.rng, &[1, 2, 4, 8]));
        self.push(|g| Op::Send { topic: g.topic(), kind, count, queue: g.rng.u32(..QUEUES_MAX) });
        match kind {
            SendKind::Half | SendKind::GrpcHalf => {
                (0..count.min(2)).for_each(|_| self.postpone(|g| Op::Decide(pick(&mut g.rng, Decision::ALL))))
            }
            SendKind::Timer | SendKind::GrpcTimer if self.rng.bool() => self.postponed.push(Op::Recall),
            _ => {}
        }
    }

    fn consume(&mut self) {
        let (group, topic) = self.pair();
        self.push(|g| Op::Receive(group, topic, pick(&mut g.rng, &[1, 3, BATCH_MAX]), pick(&mut g.rng, Hold::ALL)));
        self.postpone(|g| Op::Settle(group, subset(&mut g.rng, g.verdicts.iter().copied(), 3)));
    }

    fn change_mode(&mut self) {
        let group = self.group();
        self.push(|g| Op::Group(group, g.mode(group)));
    }

    fn recreate_topic(&mut self) {
        let topic = self.topic();
        self.ops.push(Op::DeleteTopic(topic));
        self.postpone(|g| Op::Topic(topic, g.queues()));
    }

    fn recreate_group(&mut self) {
        let group = self.group();
        self.push(|g| Op::DeleteGroup(group, pick(&mut g.rng, Offsets::ALL)));
        self.postpone(|g| Op::Group(group, g.mode(group)));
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

    #[test]
    fn a_seed_always_gives_the_same_sequence_which_can_be_read_from_its_text() {
        for seed in 0..200 {
            assert_eq!(sequence(seed, SHARDS).to_string().parse(), Ok(sequence(seed, SHARDS)));
        }
    }

    #[test]
    fn the_seeds_of_the_short_run_use_every_feature() {
        let text = String::from_iter((1..=24).map(|seed| format!("{};", sequence(seed, SHARDS))));
        let ops = "delete-topic,delete-group,decide,recall,drain,reset,lag,expire,restart,kill";
        let wanted = (ops.split(',').map(str::to_owned))
            .chain(Mode::ALL.iter().map(|mode| format!(" {mode};")))
            .chain(SendKind::ALL.iter().map(|kind| format!(" {kind} queue")))
            .chain(Verdict::ALL.iter().map(Verdict::to_string));
        assert_eq!(Vec::from_iter(wanted.filter(|words| !text.contains(words))), [""; 0]);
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
