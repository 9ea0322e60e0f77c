//! The loads of `bench costs`. They run in this order on one server, so later ones read what earlier ones have stored.
//!
//! In a text, `{n}` stands for the number of the message or request, `{broker}` for the broker's address, `{store}` for
//! its store, and `{dir}` for a directory of the run. A command's standard input has a line for each message.
use Action::*;
use Unit::*;
use uringmq_proto::codes::request;

pub(super) type Fields = &'static [(&'static str, &'static str)];

/// What a load's job is counted in. Its cost for each should not grow with the size.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Unit {
    Message,
    /// A topic or a group.
    Entry,
    Member,
    /// A request or a command whose job is the same at any size.
    Call,
}

impl Unit {
    pub(super) fn name(self) -> &'static str {
        match self {
            Unit::Message => "message",
            Unit::Entry => "entry",
            Unit::Member => "member",
            Unit::Call => "call",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Action {
    /// Sends messages with these properties to a topic.
    Send(&'static str, Fields),
    /// Pulls all of `Plain` by this type of expression. The expression is this term, so many times with `OR` between.
    Pull(&'static str, &'static str, u32),
    /// Pops and acknowledges all of `Plain`.
    Pop,
    /// Pops a topic that has no messages.
    EmptyPop(&'static str),
    /// A request with these fields and this body.
    Request(i32, Fields, &'static str),
    /// Consumers join one group, each on a connection of its own.
    Join,
    GrpcSend,
    GrpcReceive,
    GrpcJoin,
    Admin(&'static str),
    /// A path of the HTTP port.
    Get(&'static str),
    /// Stops the server first.
    Store(&'static str),
}

pub(super) struct Load {
    pub name: &'static str,
    pub unit: Unit,
    /// The name of the load that this one is compared with.
    pub plain: &'static str,
    pub action: Action,
}

const fn write(name: &'static str, unit: Unit, action: Action) -> Load {
    Load { name, unit, plain: "send", action }
}

const fn read(name: &'static str, unit: Unit, action: Action) -> Load {
    Load { name, unit, plain: "pull", action }
}

/// The commands that create what the loads use. Topics have 8 queues unless stated.
pub(super) const SET_UP: &[&str] = &[
    "updateTopic -t Plain",
    "updateTopic -t Grpc",
    "updateTopic -t Copy",
    "updateTopic -t Timers",
    "updateTopic -t Unique -a +dedup.window=600",
    "updateTopic -t Limited -a +max.bytes=1048576",
    "updateTopic -t Wide -r 100 -w 100",
    "updateTopic -t Priority -r 100 -w 100 -a +message.type=PRIORITY",
    "updateTopic -t %DLQ%Failing",
    "updateSubGroup -g Failing",
];

const PLAIN: Fields = &[("UNIQ_KEY", "ID{n}"), ("KEYS", "key{n}"), ("TAGS", "tag{n}"), ("n", "{n}")];
const TOPIC: Fields = &[
    ("topic", "Topic{n}"),
    ("defaultTopic", "TBW102"),
    ("readQueueNums", "4"),
    ("writeQueueNums", "4"),
    ("perm", "6"),
    ("topicFilterType", "SINGLE_TAG"),
];
const COMMIT: Fields = &[("consumerGroup", "Group{n}"), ("topic", "Plain"), ("queueId", "0"), ("commitOffset", "1")];

pub(super) const LOADS: &[Load] = &[
    write("send", Message, Send("Plain", PLAIN)),
    read("pull", Message, Pull("TAG", "*", 1)),
    write("send a timer", Message, Send("Timers", &[("UNIQ_KEY", "ID{n}"), ("TIMER_DELAY_SEC", "7200")])),
    write("send with dedup.window", Message, Send("Unique", PLAIN)),
    write("send with max.bytes", Message, Send("Limited", PLAIN)),
    write("store a dead letter", Message, Send("%DLQ%Failing", PLAIN)),
    read("pull one tag", Message, Pull("TAG", "tag7", 1)),
    read("pull by SQL92", Message, Pull("SQL92", "n = '{n}'", 1)),
    read("pull by 400 OR terms", Message, Pull("SQL92", "n = '{n}'", 400)),
    read("pull by 400 OR numbers", Message, Pull("SQL92", "n = {n}", 400)),
    read("pop and acknowledge", Message, Pop),
    read("empty pop, 100 queues", Call, EmptyPop("Wide")),
    read("empty pop, 100 priorities", Call, EmptyPop("Priority")),
    write("gRPC send", Message, GrpcSend),
    read("gRPC receive and acknowledge", Message, GrpcReceive),
    write("create a topic", Entry, Request(request::UPDATE_AND_CREATE_TOPIC, TOPIC, "")),
    write(
        "create a group",
        Entry,
        Request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"Group{n}"}"#),
    ),
    write("commit an offset", Entry, Request(request::UPDATE_CONSUMER_OFFSET, COMMIT, "")),
    read("GET_CONSUME_STATS", Call, Request(request::GET_CONSUME_STATS, &[("consumerGroup", "Group0")], "")),
    write("join a group", Member, Join),
    write("gRPC join", Member, GrpcJoin),
    read("admin clusterList", Call, Admin("clusterList")),
    read("admin topicList", Entry, Admin("topicList")),
    read("admin topicStatus", Call, Admin("topicStatus -t Plain")),
    read("admin statsAll", Entry, Admin("statsAll")),
    read("admin lag", Entry, Admin("lag")),
    read("admin lag -g", Call, Admin("lag -g Group0")),
    read("admin lag -t", Call, Admin("lag -t Grpc")),
    read("admin brokerConsumeStats", Entry, Admin("brokerConsumeStats -b {broker}")),
    read("admin doctor", Entry, Admin("doctor")),
    write("admin updateTopic", Call, Admin("updateTopic -t Topic{n} -r 2 -w 2")),
    write("admin updateSubGroup", Call, Admin("updateSubGroup -g Group{n} -r 3")),
    write("admin resetOffsetByTime", Call, Admin("resetOffsetByTime -g Group{n} -t Plain -s now")),
    write("admin deleteTopic", Call, Admin("deleteTopic -t Topic{n}")),
    write("admin deleteSubGroup", Call, Admin("deleteSubGroup -g Group{n}")),
    write("admin produce", Message, Admin("produce -t Copy")),
    read("admin consume", Message, Admin("consume -t Plain")),
    read("admin find --tag", Message, Admin("find -t Plain --tag tag7")),
    read("admin queryMsgByKey", Call, Admin("queryMsgByKey -t Plain -k key{n}")),
    read("admin export", Message, Admin("export -t Plain -o {dir}/export")),
    write("admin import", Message, Admin("import -t Copy {dir}/export")),
    read("admin waiting list", Message, Admin("waiting list -t Timers")),
    read("admin dlq list", Call, Admin("dlq list -g Failing")),
    write("admin dlq redrive", Message, Admin("dlq redrive -g Failing")),
    write("admin purgeTopic", Call, Admin("purgeTopic -t Copy --yes")),
    read("console overview", Entry, Get("/api/overview")),
    read("console topics", Entry, Get("/api/topics")),
    read("console groups", Entry, Get("/api/groups")),
    read("console topic", Call, Get("/api/topic?name=Grpc")),
    read("console group", Call, Get("/api/group?name=Failing")),
    read("console messages", Call, Get("/api/messages?topic=Plain")),
    read("/metrics", Entry, Get("/metrics")),
    read("store stat", Message, Store("stat {store}")),
    read("store check", Message, Store("check {store}")),
    read("store export", Message, Store("export {store} --topic Plain --output {dir}/stored")),
];
