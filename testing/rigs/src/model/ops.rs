//! The operations of a sequence of the model rig, and their text form, which a failure prints and `--replay` reads. An
//! operation on something that does not exist is skipped, so every subsequence is valid too.
use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;
use std::str::FromStr;

pub(super) const QUEUES_MAX: u32 = 4;
/// Maximum number of messages in one send or receive.
pub(super) const BATCH_MAX: u32 = 32;
pub(super) const MEMBERS_MAX: u32 = 3;
/// The default numbers of shards. The broker's layout changes at 8 and at 16.
pub(crate) const SHARDS: &[u32] = &[1, 2, 4, 8, 16];
/// Seeds from this one on also draw an aged store, light queues, `replicateState`, and sends that close or are sent
/// again. Releases have printed only lower seeds, which keep their meaning.
pub(crate) const WIDE_SEEDS_FROM: u64 = 2_000_000_000;
/// Seeds from this one on also draw `fileReservedTime`, retentions and limits of topics, purges and an idle group.
pub(crate) const RETENTION_SEEDS_FROM: u64 = 4_000_000_000;
/// A larger error could expire segments, or keep those that a run has aged.
const CLOCK_ERROR_S_MAX: i64 = 86_400;

macro_rules! words {
    ($($(#[$about:meta])* $name:ident { $($(#[$note:meta])* $variant:ident = $word:literal,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $name { $($(#[$note])* $variant,)* }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];

            pub(super) fn name(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }

        impl Display for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().copied().find(|known| known.name() == word);
                found.ok_or_else(|| format!("'{word}' is not one of {}", [$($word),*].join(", ")))
            }
        }
    )*};
}

words! {
    /// Topic names, chosen to make retry topic names collide. A POP retry topic joins group and topic with `_`, so
    /// `shop` on `eu_orders` collides with `shop_eu` on `orders`. Also, `shop` on `eu` collides with the pull retry
    /// topic of the group `shop_eu`.
    Topic {
        Orders = "orders",
        EuOrders = "eu_orders",
        Eu = "eu",
        /// The parent of [`QUEUES_MAX`] lite topics, which the model treats as its queues.
        Chat = "chat",
    }
    Group {
        Shop = "shop",
        ShopEu = "shop_eu",
        /// The lite consumer group, bound to [`Topic::Chat`].
        Readers = "readers",
        /// Receives once, and is then away until the end of the sequence.
        Idle = "idle",
    }
    Mode {
        Pull = "pull",
        Pop = "pop",
        OrderedPop = "ordered-pop",
        Grpc = "grpc",
        /// A gRPC push consumer, for which the gateway renews the invisible time.
        GrpcPush = "grpc-push",
        GrpcFifo = "grpc-fifo",
        GrpcFifoPush = "grpc-fifo-push",
        Lite = "lite",
    }
    /// The tag expression with which a member subscribes to all of its topics.
    Filter {
        All = "*",
        A = "a",
        B = "b",
        AOrB = "a||b",
    }
    Exit {
        Leave = "leave",
        /// The member's connection closes without a last request.
        Crash = "crash",
    }
    SendKind {
        Plain = "plain",
        Batch = "batch",
        OneWay = "one-way",
        Timer = "timer",
        DelayLevel = "delay-level",
        Half = "half",
        Grpc = "grpc",
        GrpcFifo = "grpc-fifo",
        GrpcTimer = "grpc-timer",
        GrpcHalf = "grpc-half",
    }
    Decision {
        Commit = "commit",
        Rollback = "rollback",
        /// The producer commits only when the broker checks the transaction.
        CommitOnCheck = "commit-on-check",
    }
    /// The invisible time of a receive.
    Hold {
        Short = "short",
        Long = "long",
    }
    Verdict {
        Ack = "ack",
        Fail = "fail",
        DeadLetter = "dead-letter",
        /// Changes the invisible time, and keeps the message.
        Extend = "extend",
        /// Lets the invisible time run out.
        Ignore = "ignore",
    }
    ResetTo {
        Start = "start",
        /// Resets each queue to its midpoint, by explicit offset.
        Middle = "middle",
        End = "end",
    }
    Offsets {
        Keep = "keep-offsets",
        Clean = "clean-offsets",
    }
    /// A change of a topic's attributes, as `updateTopic -a` takes it.
    Attribute {
        ReserveYear = "+reserve.time=365d",
        /// As long as a step of the clock, which must not use it up.
        ReserveHour = "+reserve.time=1",
        NoReserve = "-reserve.time",
        MaxAgeSeconds = "+max.age=3s",
        /// Less than a step of the clock, which must not drop anything.
        MaxAgeMinutes = "+max.age=30m",
        NoMaxAge = "-max.age",
        /// About eight messages.
        MaxBytes = "+max.bytes=2048",
        NoMaxBytes = "-max.bytes",
    }
    Purge {
        All = "all",
        /// Drops what was stored before the topic's middle message, by its time.
        OlderHalf = "older-half",
    }
    /// What the acknowledgement of a send waits for.
    AckMode {
        Write = "write-ack",
        Memory = "memory-ack",
        Sync = "sync-flush",
    }
}

impl Group {
    pub(super) fn can_read(self, topic: Topic) -> bool {
        (self == Group::Readers) == (topic == Topic::Chat)
    }

    pub(super) fn can_have(self, mode: Mode) -> bool {
        (self == Group::Readers) == (mode == Mode::Lite)
    }

    /// Lite consumers have no filters.
    pub(super) fn can_use(self, filter: Filter) -> bool {
        self != Group::Readers || filter == Filter::All
    }
}

impl SendKind {
    pub(super) fn is_grpc(self) -> bool {
        matches!(self, SendKind::Grpc | SendKind::GrpcFifo | SendKind::GrpcTimer | SendKind::GrpcHalf)
    }

    pub(super) fn is_half(self) -> bool {
        matches!(self, SendKind::Half | SendKind::GrpcHalf)
    }

    pub(super) fn is_timer(self) -> bool {
        matches!(self, SendKind::Timer | SendKind::GrpcTimer)
    }
}

impl Mode {
    pub(super) fn is_ordered(self) -> bool {
        matches!(self, Mode::OrderedPop | Mode::GrpcFifo | Mode::GrpcFifoPush | Mode::Lite)
    }

    pub(super) fn is_push(self) -> bool {
        matches!(self, Mode::GrpcPush | Mode::GrpcFifoPush)
    }

    /// Whether the client sends the same attempt id again after a lost response.
    pub(super) fn repeats_attempt_id(self) -> bool {
        self.is_push() || self == Mode::OrderedPop
    }
}

impl Filter {
    pub(super) fn accepts(self, tag: &str) -> bool {
        self == Filter::All || self.name().split("||").any(|wanted| wanted == tag)
    }
}

impl AckMode {
    /// The line of a broker's configuration that selects this mode. The default needs none.
    pub(crate) fn setting(self) -> Option<&'static str> {
        match self {
            AckMode::Write => Some("flushDiskType=ASYNC_FLUSH"),
            AckMode::Memory => Some("asyncFlushAck=MEMORY"),
            AckMode::Sync => None,
        }
    }
}

/// Names a member of a group: `shop` is the first, and `shop/1` the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberId {
    pub(super) group: Group,
    pub(super) index: u32,
}

impl MemberId {
    pub(super) fn first(group: Group) -> Self {
        MemberId { group, index: 0 }
    }
}

impl Display for MemberId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.index {
            0 => write!(f, "{}", self.group),
            index => write!(f, "{}/{index}", self.group),
        }
    }
}

impl FromStr for MemberId {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let (group, index) = word.split_once('/').unwrap_or((word, "0"));
        Ok(MemberId { group: group.parse()?, index: number("the member", index, 0..=MEMBERS_MAX - 1)? })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Creates the topic with this number of queues, or resizes it.
    Topic(Topic, u32),
    DeleteTopic(Topic),
    Set(Topic, Attribute),
    Purge(Topic, Purge),
    /// Creates the group, or replaces its members by one of this mode.
    Group(Group, Mode, Filter),
    DeleteGroup(Group, Offsets),
    Join(MemberId, Filter),
    /// Ends a member, which abandons its messages. The last member of a group stays.
    Exit(MemberId, Exit),
    /// Sends to the queues round-robin, beginning with `queue`. A batch goes to that queue alone.
    Send {
        topic: Topic,
        kind: SendKind,
        count: u32,
        queue: u32,
    },
    /// Repeats the last send to the next queues, as after a lost response.
    Resend,
    /// Sends new messages with the ids of the last send, as a producer does that reuses its message objects.
    Reuse,
    /// Sends one message one-way on a new connection, and closes that at once. The send creates a missing topic.
    SendAndClose(Topic),
    /// Sends the topic's newest message to it again as a timer, with all the properties that a consumer received.
    SendAgain(Topic),
    /// Decides the oldest open transaction.
    Decide(Decision),
    /// Sends the last decision again, as after a lost response.
    DecideAgain,
    /// Recalls the newest timer message.
    Recall,
    /// Receives up to this many messages, and holds them without acknowledging.
    Receive(MemberId, Topic, u32, Hold),
    /// A receive whose response is lost, followed by the client's next receive.
    Lose(MemberId, Topic, u32),
    /// Receives and acknowledges one message from each of the group's topics in turn, this many times.
    Work(MemberId, u32),
    /// Acknowledges or otherwise settles every message that the member holds, cycling through the verdicts.
    Settle(MemberId, Vec<Verdict>),
    /// Receives and acknowledges every outstanding message that the group can read.
    Drain(Group),
    Reset(Group, Topic, ResetTo),
    /// Compares the group's lag and conflicts with the model's.
    Lag(Group),
    /// Fills the current commit log segment.
    Roll,
    /// Expires the segments that were full at the last `Roll`.
    Expire,
    /// Stops the broker gracefully, and restarts it with this number of shards.
    Restart(u32),
    Kill(u32),
    /// Steps the broker's wall clock, so that it is wrong by this many seconds.
    Clock(i64),
    /// Sleeps for this many milliseconds.
    Wait(u32),
}

impl Display for Op {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Op::Topic(topic, queues) => write!(f, "topic {topic} {queues}"),
            Op::DeleteTopic(topic) => write!(f, "delete-topic {topic}"),
            Op::Set(topic, attribute) => write!(f, "set {topic} {attribute}"),
            Op::Purge(topic, purge) => write!(f, "purge {topic} {purge}"),
            Op::Group(group, mode, Filter::All) => write!(f, "group {group} {mode}"),
            Op::Group(group, mode, filter) => write!(f, "group {group} {mode} {filter}"),
            Op::Join(member, filter) => write!(f, "join {member} {filter}"),
            Op::Exit(member, exit) => write!(f, "{exit} {member}"),
            Op::DeleteGroup(group, offsets) => write!(f, "delete-group {group} {offsets}"),
            Op::Send { topic, kind, count, queue } => write!(f, "send {topic} {count} {kind} queue {queue}"),
            Op::Resend => write!(f, "resend"),
            Op::Reuse => write!(f, "reuse"),
            Op::SendAndClose(topic) => write!(f, "send-and-close {topic}"),
            Op::SendAgain(topic) => write!(f, "send-again {topic}"),
            Op::Decide(decision) => write!(f, "decide {decision}"),
            Op::DecideAgain => write!(f, "decide-again"),
            Op::Recall => write!(f, "recall"),
            Op::Receive(member, topic, most, hold) => write!(f, "receive {member} {topic} {most} {hold}"),
            Op::Lose(member, topic, most) => write!(f, "lose {member} {topic} {most}"),
            Op::Work(member, rounds) => write!(f, "work {member} {rounds}"),
            Op::Settle(member, verdicts) => {
                write!(f, "settle {member} {}", Vec::from_iter(verdicts.iter().map(|one| one.name())).join(","))
            }
            Op::Drain(group) => write!(f, "drain {group}"),
            Op::Reset(group, topic, to) => write!(f, "reset {group} {topic} {to}"),
            Op::Lag(group) => write!(f, "lag {group}"),
            Op::Roll => write!(f, "roll"),
            Op::Expire => write!(f, "expire"),
            Op::Restart(shards) => write!(f, "restart {shards}"),
            Op::Kill(shards) => write!(f, "kill {shards}"),
            Op::Clock(error_s) => write!(f, "clock {error_s}"),
            Op::Wait(ms) => write!(f, "wait {ms}"),
        }
    }
}

fn number<T: FromStr + PartialOrd + Display>(what: &str, word: &str, range: RangeInclusive<T>) -> Result<T, String> {
    let found = word.parse().ok().filter(|number| range.contains(number));
    found.ok_or_else(|| format!("{what} is '{word}', not {} to {}", range.start(), range.end()))
}

pub(super) fn shard_count(word: &str) -> Result<u32, String> {
    number("the number of shards", word, 1..=16)
}

impl FromStr for Op {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let messages = |word| number("the number of messages", word, 1..=BATCH_MAX);
        Ok(match Vec::from_iter(text.split_whitespace())[..] {
            ["topic", topic, queues] => {
                Op::Topic(topic.parse()?, number("the number of queues", queues, 1..=QUEUES_MAX)?)
            }
            ["delete-topic", topic] => Op::DeleteTopic(topic.parse()?),
            ["set", topic, attribute] => Op::Set(topic.parse()?, attribute.parse()?),
            ["purge", topic, purge] => Op::Purge(topic.parse()?, purge.parse()?),
            ["group", group, mode] => Op::Group(group.parse()?, mode.parse()?, Filter::All),
            ["group", group, mode, filter] => Op::Group(group.parse()?, mode.parse()?, filter.parse()?),
            ["join", member, filter] => Op::Join(member.parse()?, filter.parse()?),
            [exit @ ("leave" | "crash"), member] => Op::Exit(member.parse()?, exit.parse()?),
            ["delete-group", group, offsets] => Op::DeleteGroup(group.parse()?, offsets.parse()?),
            ["send", topic, count, kind, "queue", queue] => Op::Send {
                topic: topic.parse()?,
                kind: kind.parse()?,
                count: messages(count)?,
                queue: number("the queue", queue, 0..=QUEUES_MAX - 1)?,
            },
            ["resend"] => Op::Resend,
            ["reuse"] => Op::Reuse,
            ["send-and-close", topic] => Op::SendAndClose(topic.parse()?),
            ["send-again", topic] => Op::SendAgain(topic.parse()?),
            ["decide", decision] => Op::Decide(decision.parse()?),
            ["decide-again"] => Op::DecideAgain,
            ["recall"] => Op::Recall,
            ["receive", member, topic, most, hold] => {
                Op::Receive(member.parse()?, topic.parse()?, messages(most)?, hold.parse()?)
            }
            ["lose", member, topic, most] => Op::Lose(member.parse()?, topic.parse()?, messages(most)?),
            ["work", member, rounds] => Op::Work(member.parse()?, messages(rounds)?),
            ["settle", member, verdicts] => {
                Op::Settle(member.parse()?, verdicts.split(',').map(str::parse).collect::<Result<_, _>>()?)
            }
            ["drain", group] => Op::Drain(group.parse()?),
            ["reset", group, topic, to] => Op::Reset(group.parse()?, topic.parse()?, to.parse()?),
            ["lag", group] => Op::Lag(group.parse()?),
            ["roll"] => Op::Roll,
            ["expire"] => Op::Expire,
            ["restart", shards] => Op::Restart(shard_count(shards)?),
            ["kill", shards] => Op::Kill(shard_count(shards)?),
            ["clock", error_s] => Op::Clock(number("the error in s", error_s, -CLOCK_ERROR_S_MAX..=CLOCK_ERROR_S_MAX)?),
            ["wait", ms] => Op::Wait(number("the time in ms", ms, 0..=60_000)?),
            _ => return Err("unknown operation, or wrong number of words".to_owned()),
        })
    }
}

/// The settings that a broker keeps for a whole sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Storage {
    pub(super) has_tier: bool,
    pub(super) ack_mode: AckMode,
    /// Whether the topics have `dedup.window`.
    pub(super) deduplicates: bool,
    /// Whether the store has small queue files, and gets a past before the first operation.
    pub(super) is_aged: bool,
    pub(super) has_light_queues: bool,
    /// The value of `replicateState`.
    pub(super) has_state_log: bool,
    /// Whether `fileReservedTime` is unset, so that backlogs and dead letters outlive their segments.
    pub(super) keeps_owed: bool,
}

impl Storage {
    /// What a start without further words means.
    pub(super) const PLAIN: Storage = Storage {
        has_tier: false,
        ack_mode: AckMode::Sync,
        deduplicates: false,
        is_aged: false,
        has_light_queues: true,
        has_state_log: true,
        keeps_owed: true,
    };
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    /// The number of shards at the broker's first start.
    pub(super) shards: u32,
    pub(super) storage: Storage,
    pub(super) ops: Vec<Op>,
}

impl Display for Sequence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "start {}", self.shards)?;
        if self.storage.has_tier {
            write!(f, " tier")?;
        }
        if self.storage.deduplicates {
            write!(f, " dedup")?;
        }
        if self.storage.is_aged {
            write!(f, " aged")?;
        }
        if !self.storage.has_light_queues {
            write!(f, " no-light-queues")?;
        }
        if !self.storage.has_state_log {
            write!(f, " no-state-log")?;
        }
        if !self.storage.keeps_owed {
            write!(f, " reserved-time")?;
        }
        if self.storage.ack_mode != AckMode::Sync {
            write!(f, " {}", self.storage.ack_mode)?;
        }
        self.ops.iter().try_for_each(|op| write!(f, "; {op}"))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut steps = text.split([';', '\n']).map(str::trim).filter(|step| !step.is_empty());
        let start = Vec::from_iter(steps.next().unwrap_or_default().split_whitespace());
        let ["start", shards, settings @ ..] = &start[..] else {
            return Err("a sequence begins with 'start SHARDS'".to_owned());
        };
        let shards = shard_count(shards)?;
        let mut storage = Storage::PLAIN;
        for word in settings {
            match *word {
                "tier" => storage.has_tier = true,
                "dedup" => storage.deduplicates = true,
                "aged" => storage.is_aged = true,
                "no-light-queues" => storage.has_light_queues = false,
                "no-state-log" => storage.has_state_log = false,
                "reserved-time" => storage.keeps_owed = false,
                _ => {
                    let with_others =
                        |why| format!("{why}, tier, dedup, aged, no-light-queues, no-state-log, reserved-time");
                    storage.ack_mode = word.parse().map_err(with_others)?;
                }
            }
        }
        let ops = steps.map(|step| step.parse().map_err(|why| format!("in '{step}': {why}")));
        Ok(Sequence { shards, storage, ops: ops.collect::<Result<_, _>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_without_settings_has_the_defaults_of_the_broker() {
        let sequence: Sequence = "start 4; roll".parse().unwrap();
        assert_eq!(
            sequence.storage,
            Storage {
                has_tier: false,
                ack_mode: AckMode::Sync,
                deduplicates: false,
                is_aged: false,
                has_light_queues: true,
                has_state_log: true,
                keeps_owed: true,
            }
        );
    }

    #[test]
    fn the_name_of_a_group_alone_means_its_first_member_without_a_filter() {
        let short = "start 1; group shop pop; receive shop orders 1 short; settle shop ack";
        let long = "start 1; group shop pop *; receive shop/0 orders 1 short; settle shop/0 ack";
        assert_eq!(short.parse::<Sequence>(), long.parse());
        assert_eq!(long.parse::<Sequence>().unwrap().to_string(), short);
    }

    #[test]
    fn a_bad_sequence_is_refused_with_its_step_and_the_limit() {
        for (text, error) in [
            ("roll", "a sequence begins with 'start SHARDS'"),
            ("start 1; topic orders 5", "in 'topic orders 5': the number of queues is '5', not 1 to 4"),
            (
                "start 1 s3",
                "'s3' is not one of write-ack, memory-ack, sync-flush, tier, dedup, aged, no-light-queues, \
                 no-state-log, reserved-time",
            ),
            ("start 1; crash shop/3", "in 'crash shop/3': the member is '3', not 0 to 2"),
            ("start 1; clock -90000", "in 'clock -90000': the error in s is '-90000', not -86400 to 86400"),
            ("start 1; lag x", "in 'lag x': 'x' is not one of shop, shop_eu, readers, idle"),
            ("start 1; settle shop", "in 'settle shop': unknown operation, or wrong number of words"),
        ] {
            assert_eq!(text.parse::<Sequence>().unwrap_err(), error);
        }
    }
}
