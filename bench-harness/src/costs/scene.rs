//! The server of `bench costs`, and how each kind of load is applied to it.
use super::CostsArgs;
use super::loads::{Action, Fields, Load, SET_UP, Unit};
use crate::grpc::session::{Role, Session, await_route};
use crate::grpc::{self, loads};
use crate::load::pop::{self, Pops};
use crate::on_executor;
use crate::runner::lone::{Lone, Parts};
use crate::support::error::BenchError;
use crate::support::peer::{Caller, Outgoing, PullRequest, number, query};
use crate::support::ports::free_port;
use crate::support::process::{output, shown, this_binary};
use crate::support::scratch::Scratch;
use crate::support::usage::cpu_time;
use futures_util::{StreamExt, TryStreamExt, stream};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use uringmq_bench_report::numbers::median_of;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Value;
use uringmq_proto::headers::pull::PullMessage;
use uringmq_proto::message::push_property;

const BODY: [u8; 1024] = [b'x'; 1024];
const QUEUES: u32 = 8;
const IN_FLIGHT: u32 = 64;
const PER_PULL: u32 = 32;
/// A load whose unit is a call is so short that one periodic task of the server can cost more. So it runs several
/// times, and its median counts. Each round is one command, one page, or `REQUESTS` requests.
const ROUNDS: u32 = 5;
const REQUESTS: u32 = 200;
/// The file that each command has as its standard input, with one line for each message.
const LINES: &str = "lines";
const LOAD_MAX: Duration = Duration::from_secs(600);

pub(super) struct Scene {
    lone: Lone,
    program: PathBuf,
    http_port: u16,
    files: Scratch,
    messages: u32,
}

fn numbered(text: &str, n: u32) -> String {
    text.replace("{n}", &n.to_string())
}

/// Runs `each` for the numbers below `count`, many at a time.
async fn for_all(count: u32, each: impl AsyncFn(u32) -> Result<(), BenchError>) -> Result<(), BenchError> {
    stream::iter(0..count).map(|n| each(n)).buffer_unordered(IN_FLIGHT as usize).try_collect().await
}

impl Scene {
    pub(super) fn start(args: &CostsArgs, messages: u32) -> Result<Self, BenchError> {
        let program = args.binary.clone().map_or_else(this_binary, Ok)?;
        let http_port = free_port().map_err(BenchError::io("looking for a free port"))?;
        let files = Scratch::within(&args.dir)?;
        let lines = files.path().join(LINES);
        std::fs::write(&lines, [&BODY[..], b"\n"].concat().repeat(messages as usize))
            .map_err(BenchError::io(format!("writing {}", lines.display())))?;
        let own = ["metricsExporterType=PROM", "enablePropertyFilter=true", "warmAheadBytes=0"].map(str::to_owned);
        let conf = [&own[..], &[format!("metricsPromExporterPort={http_port}")], &args.set].concat();
        let lone = Lone::start(&shown(&program), Parts::WithGateway, &args.dir, &conf)?;
        let scene = Scene { lone, program, http_port, files, messages };
        SET_UP.iter().try_for_each(|command| scene.admin(command, 0))?;
        // The group must have its offsets before the first send.
        let gateway = scene.lone.gateway;
        grpc::block_on(async { await_route(gateway, "Grpc").await.and(loads::drain(gateway, "Grpc").await) })?;
        Ok(scene)
    }

    /// The CPU time of the server and of the tools for one unit of `load`, in µs. The generator's does not count.
    pub(super) fn cost_us(&self, load: &Load) -> Result<f64, BenchError> {
        if matches!(load.action, Action::Store(_)) && !self.lone.server.has_ended() {
            self.lone.stop()?;
        }
        let units = match (load.unit, load.action) {
            (Unit::Message, _) => self.messages,
            (Unit::Entry, _) => self.messages / 20,
            (Unit::Member, _) => self.messages / 100,
            (Unit::Call, Action::Admin(_) | Action::Get(_)) => 1,
            (Unit::Call, _) => REQUESTS,
        };
        let rounds = if load.unit == Unit::Call { ROUNDS } else { 1 };
        let mut costs_us = Vec::new();
        for round in 0..rounds {
            let before_us = self.cpu_us()?;
            self.apply(load, units, round).map_err(|error| BenchError::Process(format!("{}: {error}", load.name)))?;
            costs_us.push((self.cpu_us()? - before_us) / f64::from(units));
        }
        Ok(median_of(&costs_us).expect("a load has a round"))
    }

    fn cpu_us(&self) -> Result<f64, BenchError> {
        let server = &self.lone.server;
        let running = if server.has_ended() { Duration::ZERO } else { cpu_time(server.pid())? };
        let ended = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the arguments are valid");
        Ok(running.as_secs_f64() * 1e6 + (ended.user_time() + ended.system_time()).num_microseconds() as f64)
    }

    fn apply(&self, load: &Load, units: u32, round: u32) -> Result<(), BenchError> {
        let Lone { broker, gateway, .. } = self.lone;
        match load.action {
            Action::Send(topic, properties) => query(broker, async move |caller| {
                for_all(units, async |n| send(caller, topic, properties, n).await).await
            }),
            Action::Pull(kind, term, terms) => {
                let expression = Vec::from_iter((0..terms).map(|n| numbered(term, n))).join(" OR ");
                query(broker, async move |caller| {
                    for_all(QUEUES, async |queue| pull_all(caller, queue, kind, &expression).await).await
                })
            }
            Action::Pop => pop_all(broker),
            Action::EmptyPop(topic) => query(broker, async move |caller| pop::empty(caller, topic, units).await),
            Action::Request(code, fields, body) => query(broker, async move |caller| {
                for_all(units, async |n| ask(caller, code, fields, body, n).await).await
            }),
            Action::Join => on_executor(None, move || join(broker, units)),
            Action::GrpcSend => grpc::block_on(async {
                let session = Session::open(gateway, "Grpc", Role::Producer).await?;
                let body = bytes::Bytes::from_static(&BODY);
                for_all(units, async |_| session.send(&body).await).await
            }),
            Action::GrpcReceive => grpc::block_on(async {
                let sessions = loads::connect(gateway, "Grpc", 1, Role::Consumer).await?;
                loads::receive(&sessions, IN_FLIGHT, Instant::now() + LOAD_MAX, &mut (units as usize)).await?;
                loads::end(sessions).await
            }),
            Action::GrpcJoin => grpc::block_on(async {
                loads::end(loads::connect(gateway, "Grpc", units, Role::Consumer).await?).await
            }),
            Action::Admin(command) => self.admin(command, round),
            Action::Get(path) => self.get(path),
            Action::Store(command) => self.run(&format!("store {command}")),
        }
    }

    fn admin(&self, command: &str, n: u32) -> Result<(), BenchError> {
        self.run(&format!("admin -n {} --timeout 600 {}", self.lone.namesrv, numbered(command, n)))
    }

    /// The line is split into words before the paths are filled in, so a path may have any character.
    fn run(&self, line: &str) -> Result<(), BenchError> {
        let lines = self.files.path().join(LINES);
        let input = File::open(&lines).map_err(BenchError::io(format!("reading {}", lines.display())))?;
        let arguments = line.split_whitespace().map(|word| self.argument(word));
        output(Command::new(&self.program).args(arguments).stdin(input).stdout(Stdio::null())).map(drop)
    }

    fn argument(&self, word: &str) -> OsString {
        if let Some(file) = word.strip_prefix("{dir}/") {
            return self.files.path().join(file).into();
        }
        match word {
            "{broker}" => self.lone.broker.to_string().into(),
            "{store}" => self.lone.store.clone().into(),
            _ => word.into(),
        }
    }

    fn get(&self, path: &str) -> Result<(), BenchError> {
        let url = format!("http://127.0.0.1:{}{path}", self.http_port);
        let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
        let page = agent.get(&url).call().map_err(ureq::Error::into_io);
        let copied = page.and_then(|page| std::io::copy(&mut page.into_body().into_reader(), &mut std::io::sink()));
        copied.map(drop).map_err(BenchError::io(url))
    }
}

async fn send(caller: &Caller, topic: &str, given: Fields, n: u32) -> Result<(), BenchError> {
    let mut properties = String::new();
    for (name, value) in given {
        push_property(&mut properties, name, &numbered(value, n));
    }
    let message =
        Outgoing { topic, half: false, queue: n % QUEUES, properties: &properties, body: &BODY, batch: false };
    let answer = caller.send(&message).await?;
    if answer.code == response::SUCCESS { Ok(()) } else { Err(BenchError::refused("a send", &answer)) }
}

async fn ask(caller: &Caller, code: i32, fields: Fields, body: &str, n: u32) -> Result<(), BenchError> {
    let ext = Vec::from_iter(fields.iter().map(|(name, value)| (*name, Value::Str(numbered(value, n).into()))));
    let answer = caller.ask(code, &ext, numbered(body, n).as_bytes()).await?;
    if answer.code == response::SUCCESS { Ok(()) } else { Err(BenchError::refused("a request", &answer)) }
}

async fn pull_all(caller: &Caller, queue: u32, kind: &str, expression: &str) -> Result<(), BenchError> {
    const WHAT: &str = "a pull";
    let mut next = PullRequest { queue, offset: 0, max_msgs: PER_PULL, hold: false };
    loop {
        let header =
            PullMessage { expression_type: Some(kind), subscription: Some(expression), ..next.header("Plain") };
        let answer = caller.ask(request::PULL_MESSAGE, &header.ext(), b"").await?;
        match answer.code {
            response::SUCCESS | response::PULL_RETRY_IMMEDIATELY => {
                next.offset = number(WHAT, &answer, "nextBeginOffset")?
            }
            response::PULL_NOT_FOUND => return Ok(()),
            _ => return Err(BenchError::refused(WHAT, &answer)),
        }
    }
}

fn pop_all(broker: SocketAddr) -> Result<(), BenchError> {
    let pops = Pops { topic: "Plain".to_owned(), conns: 1, max_msgs: PER_PULL as i32, time_max: LOAD_MAX };
    on_executor(None, move || async move { pop::drain(broker, pops).await.map(drop) })
}

async fn join(broker: SocketAddr, count: u32) -> Result<(), BenchError> {
    const BEAT: &str = r#"{"clientID":"member{n}","consumerDataSet":[{"groupName":"Crowd","consumeType":"CONSUME_PASSIVELY",
        "messageModel":"CLUSTERING","subscriptionDataSet":[{"topic":"Plain","subString":"*"}]}]}"#;
    let mut members = Vec::new();
    for n in 0..count {
        ask(members.push_mut(Caller::dial(broker).await?), request::HEART_BEAT, &[], BEAT, n).await?;
    }
    for member in members {
        member.close().await;
    }
    Ok(())
}
