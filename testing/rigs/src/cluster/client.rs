//! The producers and consumers of the cluster rig. They behave like real clients: they find the master in the
//! NameServers' routes, and switch brokers when the master changes or rejects a request. Also contains the task that
//! monitors the controllers. All run on one executor, outside the nodes' namespaces.
use super::history::{Event, History, NO_EPOCH, Outcome};
use super::nodes::GROUP_NAME;
use super::payload;
use futures_lite::future::or;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use uringmq_bench::support::body::{id_of, write_body};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::{Caller, Outgoing, PullRequest, now_ms, number};
use uringmq_proto::body::controller::{BrokerReplicasInfo, EpochCache};
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::route::GetRouteInfo;
use uringmq_proto::message::{parse_offset_id, prop, push_property};
use uringmq_runtime::{Timer, spawn_local};

pub(super) const TOPIC: &str = "ClusterChaos";
/// With light queues, the messages of queue 0 are also in this one, and so at the same offsets.
pub(super) const LIGHT_QUEUE: &str = "%LMQ%ClusterChaos";
/// Request timeout, equal to the Java client's default `sendMsgTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const WATCH_EVERY: Duration = Duration::from_millis(100);
const ROUTES_EVERY: Duration = Duration::from_millis(200);
/// Retry delay after a failed request, or while no master is known.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);
/// A consumer's shortest pause at the end of its queue. It is longer with slow producers.
const END_PAUSE: Duration = Duration::from_millis(20);
const COMMIT_EVERY_MS: i64 = 200;

/// The nodes' addresses and the load to generate.
pub(super) struct Plan {
    pub(super) brokers: Vec<SocketAddr>,
    /// How routes and controllers write each broker's address. The clients use no resolver.
    pub(super) advertised: Vec<String>,
    pub(super) controllers: Vec<SocketAddr>,
    pub(super) namesrvs: Vec<SocketAddr>,
    pub(super) queues: u32,
    pub(super) producers: u32,
    pub(super) has_light_queues: bool,
    /// Pause between two sends of a producer.
    pub(super) pause: Duration,
}

impl Plan {
    fn resolve(&self, address: &str) -> Option<SocketAddr> {
        let known = self.advertised.iter().position(|advertised| advertised == address);
        known.map(|index| self.brokers[index]).or_else(|| address.parse().ok())
    }

    fn index(&self, broker: SocketAddr) -> Option<usize> {
        self.brokers.iter().position(|known| *known == broker)
    }
}

/// Flags with which the main thread starts and stops the clients.
#[derive(Default)]
pub(super) struct Controls {
    pub(super) produce: AtomicBool,
    pub(super) consume: AtomicBool,
    /// Makes all client tasks exit.
    pub(super) end: AtomicBool,
}

impl Controls {
    fn ended(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }
}

struct Clients {
    plan: Plan,
    history: Arc<History>,
    controls: Arc<Controls>,
    next: Cell<u64>,
    /// The master's address according to each NameServer.
    routes: RefCell<Vec<Option<SocketAddr>>>,
}

/// Runs all clients until `controls.end` is set.
pub(super) async fn run(plan: Plan, history: Arc<History>, controls: Arc<Controls>) -> Result<(), BenchError> {
    let routes = RefCell::new(vec![None; plan.namesrvs.len()]);
    let clients = Rc::new(Clients { plan, history, controls, next: Cell::new(1), routes });
    let mut tasks = Vec::new();
    for index in 0..clients.plan.controllers.len() {
        let clients = clients.clone();
        tasks.push(spawn_local(async move { clients.watch(index).await }));
    }
    for index in 0..clients.plan.namesrvs.len() {
        let clients = clients.clone();
        tasks.push(spawn_local(async move { clients.ask_routes(index).await }));
    }
    for queue in 0..clients.plan.queues {
        let clients = clients.clone();
        tasks.push(spawn_local(async move { clients.consume(queue).await }));
    }
    for number in 0..clients.plan.producers {
        let clients = clients.clone();
        tasks.push(spawn_local(async move { clients.produce(number).await }));
    }
    for task in tasks {
        task.await;
    }
    Ok(())
}

/// A connection to the broker that the routes named as master, with that broker's epoch at connection time.
struct Link {
    caller: Caller,
    broker: usize,
    epoch: i32,
}

/// The code of a response, or the status for which the error of an unconfirmed send stands.
pub(super) fn status(answer: &OwnedCommand) -> i32 {
    answer.remark.as_deref().and_then(response::unconfirmed_status).unwrap_or(answer.code)
}

impl Clients {
    /// Polls controller `index` for the group's master and SyncStateSet. Only the leading controller returns them.
    async fn watch(&self, index: usize) {
        // Under a light load, these polls would be most of the controllers' work.
        let every = (4 * self.plan.pause).clamp(WATCH_EVERY, ROUTES_EVERY);
        let body = format!("[\"{GROUP_NAME}\"]");
        let mut caller = None;
        while !self.controls.ended() {
            Timer::new(every).await;
            let one = match caller.take() {
                Some(one) => one,
                None => match Caller::dial_within(self.plan.controllers[index], REQUEST_TIMEOUT).await {
                    Ok(one) => one,
                    Err(_) => continue,
                },
            };
            match one.ask(request::CONTROLLER_GET_SYNC_STATE_DATA, &[], body.as_bytes()).await {
                Ok(answer) if answer.code == response::SUCCESS => self.record_group(&answer.body),
                Ok(_) => {}
                Err(_) => {
                    one.close().await;
                    continue;
                }
            }
            caller = Some(one);
        }
    }

    fn record_group(&self, body: &[u8]) {
        let Ok(mut all) = uringmq_proto::body::parse::<BrokerReplicasInfo>(body) else { return };
        let Some(info) = all.replicas_info_table.remove(GROUP_NAME) else { return };
        let address = info.master_address.and_then(|address| self.plan.resolve(&address));
        let master = address.and_then(|address| self.plan.index(address));
        self.history.record_group_state(info.master_epoch, master, info.in_sync_replicas.len());
    }

    async fn ask_routes(&self, index: usize) {
        let header = GetRouteInfo { topic: TOPIC, accept_standard_json_only: true, zone_mode: None, zone_name: None };
        let mut caller = None;
        while !self.controls.ended() {
            Timer::new(ROUTES_EVERY).await;
            let one = match caller.take() {
                Some(one) => one,
                None => match Caller::dial_within(self.plan.namesrvs[index], REQUEST_TIMEOUT).await {
                    Ok(one) => one,
                    Err(_) => {
                        self.routes.borrow_mut()[index] = None;
                        continue;
                    }
                },
            };
            match one.ask(request::GET_ROUTEINFO_BY_TOPIC, &header.ext(), b"").await {
                Ok(answer) => self.routes.borrow_mut()[index] = master_of(&answer.body, &self.plan),
                Err(_) => {
                    self.routes.borrow_mut()[index] = None;
                    one.close().await;
                    continue;
                }
            }
            caller = Some(one);
        }
    }

    /// Connects to the master that a NameServer's route names. `turn` is a round-robin counter over the NameServers.
    async fn link(&self, turn: &Cell<usize>) -> Option<Link> {
        turn.set(turn.get() + 1);
        let address = {
            let routes = self.routes.borrow();
            let known: Vec<SocketAddr> = routes.iter().flatten().copied().collect();
            *known.get(turn.get() % known.len().max(1))?
        };
        let broker = self.plan.index(address)?;
        let connected = async { Caller::dial_within(address, REQUEST_TIMEOUT).await.ok() };
        let caller = or(connected, self.deposed(address)).await?;
        let answer =
            or(async { caller.ask(request::GET_BROKER_EPOCH_CACHE, &[], b"").await.ok() }, self.deposed(address));
        let epochs = answer.await.and_then(|answer| uringmq_proto::body::parse::<EpochCache>(&answer.body).ok());
        match epochs.and_then(|cache| {
            cache.epoch_list.last().map(|entry| if cache.broker_id == 0 { entry.epoch } else { NO_EPOCH })
        }) {
            Some(epoch) => Some(Link { caller, broker, epoch }),
            None => {
                caller.close().await;
                None
            }
        }
    }

    /// Resolves to `None` once no NameServer names `address` as master and at least one names another broker.
    async fn deposed<T>(&self, address: SocketAddr) -> Option<T> {
        loop {
            Timer::new(WATCH_EVERY).await;
            if self.is_deposed(address) {
                return None;
            }
        }
    }

    fn is_deposed(&self, address: SocketAddr) -> bool {
        let routes = self.routes.borrow();
        routes.iter().flatten().next().is_some() && !routes.contains(&Some(address))
    }

    async fn produce(&self, number: u32) {
        let turn = Cell::new(number as usize);
        let (mut link, mut body) = (None, Vec::new());
        while !self.controls.ended() {
            if !self.controls.produce.load(Ordering::Relaxed) {
                Timer::new(WATCH_EVERY).await;
                continue;
            }
            let Some(one) = (match link.take() {
                Some(one) => Some(one),
                None => self.link(&turn).await,
            }) else {
                Timer::new(REFUSED_PAUSE).await;
                continue;
            };
            let id = self.next.get();
            self.next.set(id + 1);
            let queue = (id % u64::from(self.plan.queues)) as u32;
            let begun_ms = now_ms();
            let (outcome, broker) = self.send(&one, id, queue, &mut body).await;
            let done_ms = now_ms();
            let good = matches!(outcome, Outcome::Acknowledged { .. });
            let epoch = if broker == one.broker { one.epoch } else { NO_EPOCH };
            self.history.add(Event::Send { id, begun_ms, done_ms, queue, broker, epoch, outcome });
            if good && !self.is_deposed(one.caller.peer()) {
                link = Some(one);
                Timer::new(self.plan.pause).await;
            } else {
                one.caller.close().await;
                Timer::new(REFUSED_PAUSE).await;
            }
        }
        if let Some(one) = link {
            one.caller.close().await;
        }
    }

    /// Sends message `id`. Returns the outcome and the broker that stored the message, which differs from `link.broker`
    /// if the request was forwarded.
    async fn send(&self, link: &Link, id: u64, queue: u32, body: &mut Vec<u8>) -> (Outcome, usize) {
        write_body(body, id, self.history.originals.size);
        let mut properties = payload::properties(id);
        if self.plan.has_light_queues && queue == 0 {
            push_property(&mut properties, prop::INNER_MULTI_DISPATCH, LIGHT_QUEUE);
        }
        let message = Outgoing { topic: TOPIC, half: false, queue, properties: &properties, body, batch: false };
        let answered = async { link.caller.send(&message).await.ok() };
        let Some(answer) = or(answered, self.deposed(link.caller.peer())).await else {
            return (Outcome::Unknown { code: None }, link.broker);
        };
        let place = answer.get("msgId").and_then(parse_offset_id);
        let outcome = match status(&answer) {
            response::SUCCESS => match (number("a send", &answer, "queueOffset"), place) {
                (Ok(offset), Some((_, phy))) => Outcome::Acknowledged { offset, phy },
                _ => Outcome::Unknown { code: Some(answer.code) },
            },
            response::FLUSH_DISK_TIMEOUT | response::FLUSH_SLAVE_TIMEOUT | response::SLAVE_NOT_AVAILABLE => {
                Outcome::Unknown { code: Some(answer.code) }
            }
            code => Outcome::Failed { code },
        };
        (outcome, place.and_then(|(host, _)| self.plan.index(host)).unwrap_or(link.broker))
    }

    /// Pulls from a queue and commits offsets. Each new connection resumes from the offset stored on the broker.
    async fn consume(&self, queue: u32) {
        let turn = Cell::new(queue as usize);
        while !self.controls.ended() {
            if !self.controls.consume.load(Ordering::Relaxed) {
                Timer::new(WATCH_EVERY).await;
                continue;
            }
            if let Some(link) = self.link(&turn).await {
                let _ = self.consume_from(&link, queue).await; // On any error, reconnect and retry.
                link.caller.close().await;
            }
            Timer::new(REFUSED_PAUSE).await;
        }
    }

    /// Consumes over one connection until the master changes or the run ends. Returns `None` if a request fails or is
    /// abandoned.
    async fn consume_from(&self, link: &Link, queue: u32) -> Option<()> {
        let (caller, broker, epoch) = (&link.caller, link.broker, link.epoch);
        let peer = caller.peer();
        let known = or(async { caller.consumer_offset(TOPIC, queue).await.ok() }, self.deposed(peer)).await?;
        self.history.add(Event::Resume { at_ms: now_ms(), queue, broker, offset: known.unwrap_or(-1) });
        let mut next = known.unwrap_or(0);
        let mut committed = next;
        let mut committed_ms = now_ms();
        while !self.controls.ended() && self.controls.consume.load(Ordering::Relaxed) && !self.is_deposed(peer) {
            let ask = PullRequest { queue, offset: next, max_msgs: 32, hold: false };
            let pulled = or(async { caller.pull(TOPIC, &ask).await.ok() }, self.deposed(peer)).await?;
            let found: Vec<(i64, u64)> = pulled
                .records(true)
                .map_while(Result::ok)
                .inspect(|record| self.history.check_delivery(broker, record))
                .map(|record| (record.queue_offset, id_of(record.body)))
                .collect();
            let at_end = found.is_empty();
            if !at_end {
                self.history.add(Event::Pull { at_ms: now_ms(), queue, broker, epoch, found });
            }
            next = pulled.next;
            if next != committed && now_ms() - committed_ms >= COMMIT_EVERY_MS {
                or(async { caller.commit_offset(TOPIC, queue, next).await.ok() }, self.deposed(peer)).await?;
                (committed, committed_ms) = (next, now_ms());
                self.history.add(Event::Commit { at_ms: committed_ms, queue, broker, offset: committed });
            }
            if at_end {
                Timer::new(self.plan.pause.clamp(END_PAUSE, ROUTES_EVERY)).await;
            }
        }
        Some(())
    }
}

fn master_of(body: &[u8], plan: &Plan) -> Option<SocketAddr> {
    let route: TopicRouteData = uringmq_proto::body::parse(body).ok()?;
    plan.resolve(route.broker_datas.first()?.broker_addrs.get(&0)?)
}
