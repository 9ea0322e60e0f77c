//! Four members consume a backlog from four shards.
use super::{assert_within, set_rate};
use crate::common::Server;
use crate::common::grpc::{self, Grpc};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use uringmq_gateway::api;
use uringmq_kit::{Pop, Pull};
use uringmq_proto::codes::response;

const MEMBERS: i32 = 4;
const POLL_MS: i64 = 300;
const INVISIBLE_MS: i64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Pull,
    Pop,
    Fifo,
    Grpc,
}

/// Makes one request, and returns the queue id and offset of each message.
type Member<'a> = Box<dyn FnMut() -> Vec<(i32, i64)> + Send + 'a>;

fn member<'a>(server: &Server, way: Way, topic: &'a str, group: &'a str, index: i32) -> Member<'a> {
    let mut client = server.client();
    client.commit(group, topic, index, 0);
    match way {
        Way::Pull => {
            let mut pull = Pull { group, suspend_ms: POLL_MS as u64, ..Pull::at(topic, index, 0) };
            Box::new(move || {
                let pulled = client.pull(&pull);
                assert!(
                    [response::SUCCESS, response::PULL_NOT_FOUND, response::PULL_RETRY_IMMEDIATELY]
                        .contains(&pulled.code)
                );
                pull.offset = pulled.next;
                pulled.messages.iter().map(|it| (it.queue_id, it.queue_offset)).collect()
            })
        }
        Way::Pop | Way::Fifo => Box::new(move || {
            let attempt = if way == Way::Fifo { grpc::unique() } else { String::new() };
            let pop = Pop { poll_ms: POLL_MS, invisible_ms: INVISIBLE_MS, attempt: &attempt, ..Pop::of(topic, group) };
            let popped = client.pop(&pop);
            assert!([response::SUCCESS, response::POLLING_TIMEOUT].contains(&popped.code), "{popped:?}");
            if way == Way::Fifo {
                client.ack_each(group, &popped.messages);
            }
            popped.messages.iter().map(|it| (it.queue, it.offset)).collect()
        }),
        Way::Grpc => {
            let gateway = Grpc::connect(server);
            gateway.await_route(topic, MEMBERS as usize);
            let mut request = grpc::ask(group, topic);
            request.long_polling_timeout = Some(api::Duration::of_ms(POLL_MS));
            Box::new(move || {
                let messages = gateway.receive(&request);
                messages.iter().map(grpc::system).map(|it| (it.queue_id, it.queue_offset.unwrap())).collect()
            })
        }
    }
}

/// Consumes `count` messages in each of the `ways`, and returns the measured rates. Asserts that each message arrives
/// once, and that the group is never ahead of its limit.
fn consume(name: &str, ways: &[Way], rate: usize, count: usize, filled_queues: i32) -> Vec<f64> {
    let server = Server::start(name, "grpcPort=0\nshards=4\nmappedFileSizeCommitLog=33554432");
    let mut client = server.client_with_topic("T", MEMBERS);
    (0..filled_queues).for_each(|queue| client.send_many("T", queue, "", count / filled_queues as usize));
    let measure = |way: &Way| {
        let group = format!("{way:?}");
        set_rate(&mut client, &group, rate);
        let members = Vec::from_iter((0..MEMBERS).map(|index| member(&server, *way, "T", &group, index)));
        let seen = Mutex::new(BTreeSet::new());
        let last = Mutex::new(Duration::ZERO);
        let begun = Instant::now();
        let run = |mut member: Member<'_>| {
            while seen.lock().unwrap().len() < count {
                assert!(begun.elapsed() < Duration::from_secs(120), "{way:?}: messages are missing");
                let places = member();
                let mut seen = seen.lock().unwrap();
                assert!(places.iter().all(|place| seen.insert(*place)), "{way:?} repeats one of {places:?}");
                assert_within(rate, seen.len(), begun);
                if !places.is_empty() {
                    *last.lock().unwrap() = begun.elapsed();
                }
            }
        };
        std::thread::scope(|scope| members.into_iter().for_each(|member| _ = scope.spawn(|| run(member))));
        (count - 1) as f64 / last.into_inner().unwrap().as_secs_f64()
    };
    ways.iter().map(measure).collect()
}

#[test]
fn members_together_stay_below_the_limit_and_lose_nothing() {
    consume("rate-members", &[Way::Pull, Way::Pop, Way::Fifo, Way::Grpc], 200, 200, MEMBERS);
}

#[test]
#[ignore = "needs an idle machine; ./test.sh consume-rate runs it"]
fn a_limited_group_stays_within_a_tenth_of_its_rate() {
    let ways = [Way::Pull, Way::Pop, Way::Grpc];
    let mut shares = Vec::new();
    for (rate, queues) in [(1, MEMBERS), (1000, MEMBERS), (1000, 1)] {
        let measured = consume(&format!("rate-{rate}-{queues}"), &ways, rate, 8 * rate, queues);
        println!("limit {rate}, backlog in {queues} queues: {ways:?} got {measured:.2?}");
        shares.extend(measured.iter().map(|measured| measured / rate as f64));
    }
    assert!(shares.iter().all(|share| (0.9..=1.1).contains(share)), "{shares:.2?}");
}
