//! Cases of `bench limits` that measure large metadata tables: the CPU time to create their entries one by one, and the
//! time until many topics have routes after a restart.
use super::LimitsArgs;
use super::subject::Subject;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, Outgoing};
use std::time::{Duration, Instant};
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::body::topic::{CreateTopicList, TopicConfig};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::message::{prop, push_property};
use uringmq_proto::{body, fastjson};
use uringmq_runtime::sleep;

const ROUTES_MAX: Duration = Duration::from_secs(60);
const LIST_TOPICS: usize = 500;
const HEALTHY_BYTES: usize = 1024;

#[derive(Clone, Copy)]
pub(super) enum Table {
    Topics,
    Groups,
    LightQueues,
}

fn succeeded(what: &'static str, answer: OwnedCommand) -> Result<OwnedCommand, BenchError> {
    if answer.code == response::SUCCESS { Ok(answer) } else { Err(BenchError::refused(what, &answer)) }
}

impl Table {
    fn name(self) -> &'static str {
        match self {
            Table::Topics => "topics",
            Table::Groups => "groups",
            Table::LightQueues => "light-queues",
        }
    }

    async fn create(self, caller: &Caller, nth: u32) -> Result<(), BenchError> {
        let answer = match self {
            Table::Topics => return caller.create_topic(&format!("Topic{nth}"), 4).await,
            Table::Groups => {
                let consumer = serde_json::json!({
                    "groupName": format!("Group{nth}"),
                    "consumeType": "CONSUME_PASSIVELY",
                    "messageModel": "CLUSTERING",
                    "subscriptionDataSet": [{"topic": "Parent", "subString": "*"}],
                });
                let beat = serde_json::json!({"clientID": "bench", "consumerDataSet": [consumer]});
                caller.ask(request::HEART_BEAT, &[], &fastjson::to_vec(&beat)).await?
            }
            Table::LightQueues => {
                let mut properties = String::new();
                push_property(&mut properties, prop::INNER_MULTI_DISPATCH, &format!("%LMQ%Light{nth}"));
                let message = Outgoing {
                    topic: "Parent",
                    half: false,
                    queue: 0,
                    properties: &properties,
                    body: b"x",
                    batch: false,
                };
                caller.send(&message).await?
            }
        };
        succeeded("creating an entry", answer).map(drop)
    }
}

/// Measures the CPU time to fill `table` to each size, on a fresh server each. The time includes a graceful shutdown,
/// so that deferred work counts too.
pub(super) async fn growth(args: &LimitsArgs, table: Table) -> Result<(), BenchError> {
    let mut before: Option<(u32, f64)> = None;
    for &entries in &args.entries {
        let subject = Subject::start(args, "enableLmq=true\nenableMultiDispatch=true\nwarmAheadBytes=0")?;
        let caller = Caller::dial(subject.lone.broker).await?;
        caller.create_topic("Parent", 1).await?;
        let begun = subject.cpu_secs();
        let create = async {
            for nth in 0..entries {
                table.create(&caller, nth).await?;
            }
            Ok(())
        };
        let ((), health) = subject.beside(HEALTHY_BYTES, create).await?;
        let summary = subject.summary(&health)?;
        subject.lone.stop()?;
        let secs = subject.cpu_secs() - begun;
        let growth =
            before.replace((entries, secs)).map(|(fewer, less)| format!(", {:.1} times that of {fewer}", secs / less));
        println!(
            "{}: {entries} take {secs:.2} s of processor time{}; {summary}",
            table.name(),
            growth.unwrap_or_default()
        );
    }
    Ok(())
}

pub(super) async fn routes(args: &LimitsArgs) -> Result<(), BenchError> {
    let mut subject = Subject::start(args, "")?;
    let entries = args.entries.last().copied().unwrap_or_default();
    let names: Vec<String> = (0..entries).map(|nth| format!("Long{nth:0116}")).collect();
    let caller = Caller::dial(subject.lone.broker).await?;
    for names in names.chunks(LIST_TOPICS) {
        let list = CreateTopicList { topic_config_list: names.iter().map(|name| TopicConfig::new(name, 4)).collect() };
        succeeded(
            "creating topics",
            caller.ask(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], &fastjson::to_vec(&list)).await?,
        )?;
    }
    let begun = Instant::now();
    subject.lone.kill_and_restart()?;
    let namesrv = Caller::dial(subject.lone.namesrv).await?;
    let broker = Caller::dial(subject.lone.broker).await?;
    let check = async {
        let what = "listing the routed topics";
        while begun.elapsed() < ROUTES_MAX {
            let answer = succeeded(what, namesrv.ask(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[], b"").await?)?;
            let list: TopicList =
                body::parse(&answer.body).map_err(|e| BenchError::Answer { what, why: e.to_string() })?;
            if list.topic_list.iter().filter(|name| name.starts_with("Long")).count() == names.len() {
                let routed = begun.elapsed();
                let table =
                    succeeded("listing the topics", broker.ask(request::GET_ALL_TOPIC_CONFIG, &[], b"").await?)?;
                return Ok((routed, table.body.len()));
            }
            sleep(Duration::from_millis(200)).await;
        }
        Err(BenchError::Wrong(format!(
            "not all of {entries} topics have a route {} s after a restart",
            ROUTES_MAX.as_secs()
        )))
    };
    let ((routed, bytes), health) = subject.beside(HEALTHY_BYTES, check).await?;
    let secs = routed.as_secs_f64();
    let summary = subject.summary(&health)?;
    println!(
        "routes: {entries} topics have theirs {secs:.1} s after kill -9, and are listed in {bytes} bytes; {summary}"
    );
    Ok(())
}
