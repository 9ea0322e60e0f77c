//! Test support: an echo server on one or more executors.
use std::cell::RefCell;
use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use uringmq_kit::Client;
use uringmq_proto::command::{Command, Head, Response, write_request};
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::listener::{self, ConnectionBalancer};
use uringmq_remoting::stop::Gate;
use uringmq_remoting::{Limits, Service};
use uringmq_runtime::{Executor, ExecutorThread, spawn_local};

/// The request code for which [`Tester`] echoes the body.
pub(crate) const ECHO: i32 = 1;
/// The server never responds.
pub(crate) const SILENCE: i32 = 2;
/// The request body is a decimal number, and the server responds with that many bytes.
pub(crate) const BYTES: i32 = 3;
/// The server echoes the body and then closes the connection.
pub(crate) const ECHO_AND_CLOSE: i32 = 4;
/// The server responds with the index of the connection's shard.
pub(crate) const SHARD: i32 = 5;
/// The server sends a request with test code 77 to the client, and relays the client's response.
pub(crate) const CALL_BACK: i32 = 6;
/// The server keeps the request in flight, with its bytes counted, until the test calls `answer_held`.
pub(crate) const HOLD: i32 = 7;
/// The server delays its response until a request with another code arrives.
pub(crate) const LATE: i32 = 9;
/// The server echoes the body through `write_frame`, in slices of 100 bytes.
pub(crate) const ECHO_PIECES: i32 = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    Opened,
    Request(i32),
    Turn,
    Closed,
}

pub(crate) struct Tester {
    shard: u16,
    events: flume::Sender<Event>,
    held: RefCell<HashMap<u64, Vec<(i32, usize)>>>,
    late: RefCell<Vec<i32>>,
}

impl Service for Tester {
    fn on_open(&self, _: &Rc<Conn>) {
        let _ = self.events.send(Event::Opened);
    }

    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        let _ = self.events.send(Event::Request(cmd.code));
        assert_eq!(u32::from_be_bytes(*frame.first_chunk().unwrap()) as usize + 4, frame.len());
        let echo = || {
            let response = Response::ok().body(cmd.body.to_vec());
            match cmd.ext.get("n") {
                Some(n) => response.with("n", n.to_owned()),
                None => response,
            }
        };
        if cmd.is_oneway() {
            return;
        }
        if cmd.code != LATE {
            for opaque in self.late.take() {
                conn.respond(opaque, &Response::ok());
            }
        }
        match cmd.code {
            ECHO => conn.respond(cmd.opaque, &echo()),
            ECHO_PIECES => {
                let ext = [("n".into(), cmd.opaque.into())];
                let head = Head { code: 0, opaque: cmd.opaque, flag: 1, remark: None, ext: &ext };
                conn.write_frame(&head, &cmd.body.chunks(100).collect::<Vec<_>>());
            }
            SILENCE => (),
            BYTES => {
                let bytes = std::str::from_utf8(cmd.body).unwrap().parse().unwrap();
                conn.respond(cmd.opaque, &Response::ok().body(vec![b'x'; bytes]));
            }
            ECHO_AND_CLOSE => {
                conn.respond(cmd.opaque, &echo());
                conn.close("the test asked");
            }
            SHARD => conn.respond(cmd.opaque, &Response::ok().with("shard", self.shard as u64)),
            CALL_BACK => {
                let (conn, opaque, body) = (conn.clone(), cmd.opaque, cmd.body.to_vec());
                spawn_local(async move {
                    let answer = conn.call(77, &[("asked", "yes".into())], &body, Duration::from_secs(20)).await;
                    let response = match answer {
                        Ok(answer) => Response::ok().with("code", answer.code).body(answer.body),
                        Err(error) => Response::err(1, error.to_string()),
                    };
                    conn.respond(opaque, &response);
                })
                .detach();
            }
            HOLD => {
                conn.hold(frame.len());
                self.held.borrow_mut().entry(conn.id().serial).or_default().push((cmd.opaque, frame.len()));
            }
            LATE => self.late.borrow_mut().push(cmd.opaque),
            other => conn.respond(cmd.opaque, &Response::err(3, format!(" request type {other} not supported"))),
        }
    }

    fn on_turn(&self, _: &Rc<Conn>) {
        let _ = self.events.send(Event::Turn);
    }

    fn on_close(&self, _: &Rc<Conn>) {
        let _ = self.events.send(Event::Closed);
    }
}

impl Tester {
    /// Releases and responds to all pending `HOLD` requests on this shard.
    fn answer_held(&self, conns: &Conns) {
        for (serial, held) in self.held.take() {
            conns.for_each(|conn| {
                if conn.id().serial == serial {
                    for (opaque, bytes) in &held {
                        conn.release(*bytes);
                        conn.respond(*opaque, &Response::ok());
                    }
                }
            });
        }
    }
}

enum Order {
    AnswerHeld,
    CloseAll,
    Stop,
}

pub(crate) struct Server {
    pub addr: SocketAddr,
    pub events: flume::Receiver<Event>,
    orders: Vec<flume::Sender<Order>>,
    threads: Vec<ExecutorThread<()>>,
}

pub(crate) fn executor() -> Executor {
    Executor::for_tool("test").unwrap().rings(64, 64 * 1024)
}

/// Runs `work` on a new executor and returns its result.
pub(crate) fn within<T: Send + 'static, F: Future<Output = T> + 'static>(
    work: impl FnOnce() -> F + Send + 'static,
) -> T {
    executor().run(work).unwrap()
}

impl Server {
    pub(crate) fn start(shards: usize, limits: Limits) -> Server {
        let bound = listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = bound.addr;
        let balancer = ConnectionBalancer::new(shards);
        let (event, events) = flume::unbounded();
        let mut bound = Some(bound);
        let (mut orders, mut threads) = (Vec::new(), Vec::new());
        for shard in 0..shards as u16 {
            let (order, inbox) = flume::unbounded();
            orders.push(order);
            let (bound, balancer, limits, event) = (bound.take(), balancer.clone(), limits.clone(), event.clone());
            threads.push(executor().spawn(move || serve_one(bound, balancer, shard, limits, event, inbox)).unwrap());
        }
        Server { addr, events, orders, threads }
    }

    pub(crate) fn answer_held(&self) {
        self.orders.iter().for_each(|order| order.send(Order::AnswerHeld).unwrap());
    }

    pub(crate) fn close_all(&self) {
        self.orders.iter().for_each(|order| order.send(Order::CloseAll).unwrap());
    }

    /// Waits for the server's next event.
    pub(crate) fn event(&self) -> Event {
        self.events.recv_timeout(Duration::from_secs(20)).expect("the server says nothing")
    }

    /// Waits for the event `wanted`, skipping other events.
    pub(crate) fn wait_for(&self, wanted: Event) {
        while self.event() != wanted {}
    }

    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.addr)
    }
}

async fn serve_one(
    bound: Option<listener::Bound>,
    balancer: ConnectionBalancer,
    shard: u16,
    limits: Limits,
    events: flume::Sender<Event>,
    inbox: flume::Receiver<Order>,
) {
    let gate = Gate::new();
    let conns = Rc::new(Conns::default());
    let service = Rc::new(Tester { shard, events, held: RefCell::default(), late: RefCell::default() });
    if let Some(bound) = bound {
        spawn_local(listener::accept(bound, balancer.clone(), gate.clone())).detach();
    }
    let serving = spawn_local(listener::serve(balancer, shard, conns.clone(), service.clone(), limits, gate.clone()));
    while let Ok(order) = inbox.recv_async().await {
        match order {
            Order::AnswerHeld => service.answer_held(&conns),
            Order::CloseAll => conns.close_all("the test asked"),
            Order::Stop => break,
        }
    }
    gate.close();
    serving.await;
    conns.close_all("the test ends");
    conns.emptied().await;
}

impl Drop for Server {
    fn drop(&mut self) {
        for order in &self.orders {
            let _ = order.send(Order::Stop);
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() && !std::thread::panicking() {
                panic!("a shard panicked");
            }
        }
    }
}

pub(crate) fn request(code: i32, opaque: i32, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_request(&mut out, code, opaque, false, &[("n", opaque.into())], body);
    out
}

/// The requests of a client to the [`Tester`].
pub(crate) trait Echo {
    fn expect_echo(&mut self, opaque: i32, body: &[u8]);
    fn echo(&mut self, opaque: i32, body: &[u8]);
}

impl Echo for Client {
    fn expect_echo(&mut self, opaque: i32, body: &[u8]) {
        let answer = self.receive().expect("closed instead of an answer");
        assert_eq!((answer.code, answer.opaque, answer.flag), (0, opaque, 1));
        assert_eq!(answer.get("n"), Some(opaque.to_string().as_str()));
        assert!(answer.body == body, "another body");
    }

    fn echo(&mut self, opaque: i32, body: &[u8]) {
        self.write(&request(ECHO, opaque, body));
        self.expect_echo(opaque, body);
    }
}
