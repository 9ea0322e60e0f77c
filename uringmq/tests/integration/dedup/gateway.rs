//! Sends by gRPC, and topics on several broker groups.
use super::*;
use crate::common::grpc::{Grpc, ON, ask, message, system, unique};
use crate::common::routes::master;
use crate::common::tool::run_admin;
use crate::common::{Node, static_topic};
use uringmq_gateway::api::{Message, Timestamp};
use uringmq_kit::until;
use uringmq_proto::codes::response;

fn keyed(key: &str) -> Message {
    let mut keyed = message(TOPIC, "x", |_| {});
    keyed.user_properties.insert(DEDUP_KEY.to_owned(), key.to_owned());
    keyed
}

fn count(mut client: Client) -> i64 {
    client.bounds(TOPIC, 0).1 + client.bounds(TOPIC, 1).1
}

fn second_group(server: &Server) -> Node {
    master(&server.dir, "second", &[server.namesrv.to_string()], ON).started()
}

#[test]
fn a_retry_on_a_new_connection_is_stored_once_and_a_forwarded_message_again() {
    let (server, _) = start("grpc", ON);
    let grpc = Grpc::connect(&server);
    grpc.await_route(TOPIC, 2);
    let id = unique();
    for host in ["", "pod-1", "pod-2"] {
        let [first, second] = [1, 2].map(|attempt| {
            Grpc::connect(&server).send(&message(TOPIC, "x", |system| {
                system.message_id.clone_from(&id);
                system.born_host = host.to_owned();
                system.born_timestamp = Some(Timestamp::of_ms(attempt));
                system.trace_context = Some(attempt.to_string());
            }))
        });
        assert_eq!(first, second);
    }
    let first = grpc.send(&keyed("k"));
    assert_eq!(grpc.send(&keyed("k")), first);
    assert_eq!(count(server.client()), 4);
    for received in grpc.receive_all(&ask("g", TOPIC), 4) {
        assert!(received.user_properties.contains_key(DEDUP_STAMP), "{received:?}");
        assert_eq!(grpc.send(&received).message_id, system(&received).message_id);
    }
    assert_eq!(count(server.client()), 8);
}

#[test]
fn all_gateways_choose_the_same_group_until_it_stays_down() {
    let (server, _) = start("grpc-groups", &format!("{ON}brokerName=first"));
    let mut second = second_group(&server);
    with_topic(second.client());
    let gateways = [Grpc::connect(&server), Grpc::connect(&second)];
    for grpc in &gateways {
        grpc.await_route(TOPIC, 4);
    }
    let names = Vec::from_iter((0..10).map(|number| number.to_string()));
    for name in &names {
        for grpc in gateways.iter().cycle().take(6) {
            grpc.send(&keyed(name));
            grpc.send(&message(TOPIC, "x", |system| system.message_id.clone_from(name)));
        }
    }
    let counts = [server.client(), second.client()].map(count);
    assert!(counts[0] + counts[1] == 20 && !counts.contains(&0), "{counts:?}");
    second.kill();
    for name in &names {
        until("another group", || gateways[0].try_send(&keyed(name)).unwrap().status.filter(|status| status.is_ok()));
    }
    assert_eq!(count(server.client()), counts[0] + counts[1] / 2);
}

#[test]
fn update_topic_and_doctor_warn_while_several_groups_take_sends() {
    let (server, _) = start("warnings", "brokerName=broker-a");
    let second = second_group(&server);
    let output = |line: &str| run_admin(server.namesrv, line).said();
    assert!(eventually(|| output("doctor --json").contains("agrees with second")));
    for (flags, warns) in [("-t Other", false), ("-t T", true), ("-t T -p 4", false)] {
        for line in [&format!("updateTopic -b {} -a {WINDOW} {flags}", second.addr), "doctor --json"] {
            let said = output(line);
            assert_eq!(said.contains("dedup.window does not span broker groups"), warns, "{line}: {said}");
        }
    }
    assert_eq!(static_topic::create(&mut server.client(), "Other", 1, &[&[("broker-a", 0, 0, -1)]]), response::SUCCESS);
    let said = output("doctor --json");
    assert!(said.contains("several take sends to Other") && !said.contains("does not support"), "{said}");
    assert!(output("updateTopic -t Keys -a +dedup.by=ID").contains("dedup.by=ID has no effect"));
}
