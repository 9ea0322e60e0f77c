//! Light queues (LMQ): messages appear in them as well as in their own queues, with gapless offsets, across shutdowns
//! and kill -9.
//!
//! A send names its light queues in the property `INNER_MULTI_DISPATCH`. Each begins with `%LMQ%`, and is read like a
//! topic with only queue 0. A *light group* is a consumer group with the same prefix. With [`SETTINGS`], a queue file
//! has 20 entries, so that the tests cross file boundaries.
use crate::common::halves::{COMMIT, ROLLBACK, end, send_half};
use crate::common::tool::Run;
use crate::common::{End, Server, clock, uringmq};
use uringmq_kit::{Client, Pop, Pull, longest_accepted, props, texts, wait_for};
use uringmq_proto::codes::{request, response};

const SETTINGS: &str =
    "enableLmq=true\nenableMultiDispatch=true\nflushConsumerOffsetInterval=100\nmappedFileSizeConsumeQueue=400";

/// The properties that dispatch a message to these comma-separated light queues.
fn dispatch_to(lights: &str) -> String {
    props(&[("INNER_MULTI_DISPATCH", lights), ("TAGS", "T")])
}

/// Asserts that each light queue holds exactly the expected bodies, in order.
fn check(client: &mut Client, expected: &[(&str, &Vec<String>)]) {
    for (light, bodies) in expected {
        client.await_end(light, 0, bodies.len() as i64);
        assert_eq!(client.bounds(light, 0), (0, bodies.len() as i64), "{light}");
        let found = client.pull_all(light, 0, 0, bodies.len());
        assert_eq!(&&texts(&found), bodies, "{light}");
    }
}

fn survives(end: End, shards: usize) {
    let mut server = Server::start(&format!("lmq-{end:?}-{shards}"), &format!("{SETTINGS}\nshards={shards}"));
    let mut client = server.client_with_topic("T", 3);
    client.create_topic("U", 1);
    let (mut a, mut b, mut c) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..3 {
        for n in 0..40 {
            let body = format!("{round}-{n}");
            let (topic, queue) = if n % 3 == 0 { ("U", 0) } else { ("T", n % 3) };
            let lights = match n % 4 {
                0 => "%LMQ%a",
                1 => "%LMQ%a,%LMQ%b",
                2 => "%LMQ%c,%LMQ%b,%LMQ%a",
                _ => "%LMQ%c",
            };
            let light = |name: &str| lights.contains(name);
            [("%LMQ%a", &mut a), ("%LMQ%b", &mut b), ("%LMQ%c", &mut c)]
                .into_iter()
                .filter(|(name, _)| light(name))
                .for_each(|(_, bodies)| bodies.push(body.clone()));
            client.sent(topic, queue, &dispatch_to(lights), body.as_bytes());
        }
        let all = [("%LMQ%a", &a), ("%LMQ%b", &b), ("%LMQ%c", &c)];
        check(&mut client, &all);
        let at = 10 + round;
        assert_eq!(client.commit("%LMQ%g", "%LMQ%a", 0, at).code, response::SUCCESS);
        assert_eq!(client.commit("%LMQ%g", "T", 1, at).code, response::SUCCESS);
        if end == End::Stopped {
            assert!(server.stop().success());
        } else {
            let table = server.table("lmqConsumerOffset.json");
            // A kill keeps only saved offsets. The file has a plain number for a light queue, and a map for a topic.
            let rows = [format!("\"%LMQ%a@%LMQ%g\":{at}"), format!("\"T@%LMQ%g\":{{1:{at}")];
            let saved = |text: String| rows.iter().all(|row| text.contains(row));
            wait_for("the offsets are saved", || {
                std::fs::read_to_string(&table).is_ok_and(|text| saved(text.split_whitespace().collect()))
            });
            server.kill();
        }
        client = server.resume();
        check(&mut client, &all);
        assert_eq!(client.committed("%LMQ%g", "%LMQ%a", 0), Some(at));
        assert_eq!(client.committed("%LMQ%g", "T", 1), Some(at));
    }
    let tables = ["topics.json", "subscriptionGroup.json"].map(|name| server.table(name));
    for table in tables {
        assert!(!std::fs::read_to_string(&table).expect("a table").contains("%LMQ%"), "{}", table.display());
    }
    server.check_healthy("restarts with light queues");
}

#[test]
fn light_queues_survive_a_stop() {
    survives(End::Stopped, 1);
    survives(End::Stopped, 2);
}

#[test]
fn light_queues_survive_kill_9() {
    survives(End::Killed, 1);
    survives(End::Killed, 2);
}

/// If all consume queue files are lost, after a kill or a clean stop, light queues are rebuilt from the commit log and
/// keep their offsets.
#[test]
fn light_queues_are_built_again_from_the_log() {
    for shards in [1, 2] {
        let mut server = Server::start(&format!("lmq-lost-{shards}"), &format!("{SETTINGS}\nshards={shards}"));
        let mut client = server.client_with_topic("T", 1);
        let mut bodies = Vec::new();
        for clean in [false, true] {
            for n in 0..30 {
                bodies.push(format!("{clean}-{n}"));
                client.sent("T", 0, &dispatch_to("%LMQ%a"), bodies.last().expect("just pushed").as_bytes());
            }
            server.stop_or_kill(clean);
            std::fs::remove_dir_all(server.store().join("consumequeue")).expect("the queues");
            client = server.resume();
            check(&mut client, &[("%LMQ%a", &bodies)]);
        }
        server.check_healthy("lost light queues");
    }
}

/// A held pull on a light queue that does not exist yet is woken by its first message.
#[test]
fn a_reader_waits_for_a_light_queue_that_is_not_there_yet() {
    for shards in [1, 2] {
        let server = Server::start(&format!("lmq-waits-{shards}"), &format!("{SETTINGS}\nshards={shards}"));
        let (mut reader, mut client) = (server.client(), server.client());
        client.create_topic("T", 1);
        let waiting =
            reader.ask_pull(&Pull { group: "%LMQ%readers", suspend_ms: 60_000, ..Pull::at("%LMQ%new", 0, 0) });
        client.sent("T", 0, &dispatch_to("%LMQ%new"), b"first");
        let pulled = reader.pulled(waiting);
        assert_eq!((pulled.code, pulled.next), (response::SUCCESS, 1), "{pulled:?}");
        assert_eq!(pulled.messages[0].body, b"first");
        assert_eq!(pulled.messages[0].prop("INNER_MULTI_QUEUE_OFFSET"), Some("0"));
        server.check_healthy("a held pull of a light queue");
    }
}

/// A light queue's name must not escape the consume queue directory, or create a directory that breaks the next start.
#[test]
fn invalid_light_queue_names_are_refused() {
    let (mut server, mut client) = Server::start("lmq-names", &format!("{SETTINGS}\nshards=2")).with_topic("T", 1);
    let long = format!("%LMQ%{}", "x".repeat(251));
    let names = ["%LMQ%a/1", "%LMQ%../../x", "%LMQ%", "%LMQ%$SYS%a", "%LMQ%a\nb", "%LMQ%a@%LMQ%b", "plain", &long];
    for lights in names.into_iter().chain(["%LMQ%a,%LMQ%a", "%LMQ%a,,%LMQ%b"]) {
        let sent = client.send("T", 0, &dispatch_to(lights), b"x");
        assert_eq!(sent.code, response::MESSAGE_ILLEGAL, "{lights}: {}", sent.remark);
        assert!(sent.remark.contains("INNER_MULTI_DISPATCH"), "{lights}: {}", sent.remark);
    }
    assert_ne!(client.send("%LMQ%a", 0, "", b"x").code, response::SUCCESS, "messages of a light queue have a topic");
    client.sent("T", 0, &dispatch_to("%LMQ%a"), b"good");
    client.await_end("%LMQ%a", 0, 1);
    assert_eq!(client.bounds("T", 0), (0, 1));
    assert_eq!(server.kill_and_start().pull_all("%LMQ%a", 0, 0, 1)[0].body, b"good");
    server.check_healthy("names of light queues");
}

/// rocketmq-mqtt names a light queue after an MQTT topic or filter, and a light group after a client id.
#[test]
fn any_safe_file_name_works_over_restarts_and_a_rebuild() {
    let longest = "x".repeat(250);
    let lights = ["a%+%", "a%#%", "v1.2", "..", "a:b", "a", "a@g", "a b ", "温度", "\"{1:\\", "a$b", &longest]
        .map(|rest| format!("%LMQ%{rest}"));
    let groups = ["g", "%LMQ%dev.1", "%LMQ%GID@@@温度 1", &lights[11]];
    let (mut server, mut client) = Server::start("lmq-mqtt", &format!("{SETTINGS}\nshards=2")).with_topic("T", 1);
    client.send_many("T", 0, &dispatch_to(&lights.join(",")), 5);
    client = server.kill_and_start();
    client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")], b"");
    // Each light queue with each group, and the offset that the group commits there: 1 to 4.
    let rows = || {
        lights.iter().flat_map(|light| (1..).zip(groups).map(move |(offset, group)| (light.as_str(), group, offset)))
    };
    for (light, group, offset) in rows().chain([("%LMQ%empty@x", groups[2], 0), ("T", groups[2], 3)]) {
        assert_eq!(client.commit(group, light, 0, offset).code, response::SUCCESS, "{group} on {light}");
    }
    let check = |client: &mut Client| {
        for (light, group, offset) in rows().chain([("T", groups[2], 3)]) {
            assert_eq!(client.stored_offset(group, light, 0), Some(offset), "{group} on {light}");
            assert_eq!((client.bounds(light, 0), client.search(light, 0, i64::MAX, "")), ((0, 5), 5), "{light}");
            let pulled = client.pull(&Pull { group, ..Pull::at(light, 0, offset) });
            assert_eq!(pulled.messages.len() as i64, 5 - offset, "{group} on {light}: {pulled:?}");
            for code in [request::GET_TOPIC_STATS_INFO, request::GET_CONSUME_STATS, request::GET_TOPIC_CONFIG] {
                client.ok(code, &[("topic", light), ("consumerGroup", group)], b"");
            }
        }
        assert_eq!(client.stored_offset(groups[2], "%LMQ%empty@x", 0), Some(0));
    };
    check(&mut client);
    for tools in [&["check", "stat"], &["rebuild", "check"]] {
        assert!(server.stop().success());
        for &tool in tools {
            let mut command = uringmq();
            command.args(["store", tool]).arg(server.store());
            if tool == "rebuild" {
                std::fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
                command.arg("-c").arg(server.conf_path());
            }
            command.run().succeeds();
        }
        assert!(lights.iter().all(|light| server.store().join("consumequeue").join(light).is_dir()));
        client = server.resume();
        check(&mut client);
    }
    assert_eq!(
        client.pop(&Pop::of("%LMQ%v1.2", "g")).code,
        response::INVALID_PARAMETER,
        "its retries would have no topic"
    );
    for light in &lights {
        client.create_topic(light, 1);
        assert_eq!(client.stored_offset("g", light, 0), Some(1), "{light}");
        client.delete_topic(light);
        assert_eq!((client.bounds(light, 0), client.stored_offset("g", light, 0)), ((0, 0), None), "{light}");
    }
    server.check_healthy("the names of rocketmq-mqtt");
}

/// Unless both `enableLmq` and `enableMultiDispatch` are set, `INNER_MULTI_DISPATCH` is an ordinary property.
#[test]
fn nothing_happens_where_light_queues_are_off() {
    let (server, mut client) = Server::start("lmq-off", "enableLmq=true\nshards=2").with_topic("T", 1);
    client.sent("T", 0, &dispatch_to("%LMQ%a"), b"x");
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].prop("INNER_MULTI_QUEUE_OFFSET"), None);
    assert!(!server.store().join("consumequeue/%LMQ%a").exists());
    server.check_healthy("no light queues");
}

#[test]
fn the_light_queue_quota_is_enforced_and_named_in_the_remark() {
    let settings = format!("{SETTINGS}\nshards=2\nenableLmqQuota=true\nmaxLmqConsumeQueueNum=2");
    let (mut server, mut client) = Server::start("lmq-quota", &settings).with_topic("T", 1);
    client.sent("T", 0, &dispatch_to("%LMQ%a,%LMQ%b"), b"x");
    let sent = client.send("T", 0, &dispatch_to("%LMQ%a,%LMQ%c"), b"x");
    assert_eq!(sent.code, response::SYSTEM_ERROR, "{}", sent.remark);
    assert!(sent.remark.contains("maxLmqConsumeQueueNum") && sent.remark.contains('2'), "{}", sent.remark);
    client.sent("T", 0, &dispatch_to("%LMQ%b"), b"x");
    let mut client = server.kill_and_start();
    assert_eq!(client.send("T", 0, &dispatch_to("%LMQ%c"), b"x").code, response::SYSTEM_ERROR);
    client.delete_topic("%LMQ%a");
    client.sent("T", 0, &dispatch_to("%LMQ%c"), b"x");
    server.check_healthy("the quota of light queues");
}

/// A delayed message enters its light queues when it is delivered, even if the broker was killed in between, and
/// another queue has taken the place of an empty one in the quota.
#[test]
fn delayed_messages_enter_light_queues_on_delivery() {
    for shards in [1, 2] {
        let quota = "enableLmqQuota=true\nmaxLmqConsumeQueueNum=2";
        let settings = format!("{SETTINGS}\nshards={shards}\nmessageDelayLevel=10m\n{quota}");
        let (mut server, clock) = clock::start(&format!("lmq-delay-{shards}"), &settings);
        let mut client = server.client_with_topic("T", 1);
        client.sent("T", 0, &(dispatch_to("%LMQ%a,%LMQ%empty") + &props(&[("DELAY", "1")])), b"late");
        client.sent("T", 0, &dispatch_to("%LMQ%a"), b"now");
        client.await_end("%LMQ%a", 0, 1);
        assert_eq!(client.pull_all("%LMQ%a", 0, 0, 1)[0].body, b"now");
        let mut client = server.kill_and_start();
        client.sent("T", 0, &dispatch_to("%LMQ%other"), b"x");
        clock.elapse(600).expect("the clock moves");
        client.await_end("%LMQ%empty", 0, 1);
        client.await_end("%LMQ%a", 0, 2);
        assert_eq!(client.pull_all("%LMQ%a", 0, 1, 1)[0].body, b"late");
        server.check_healthy("delayed messages of light queues");
    }
}

#[test]
fn waiting_messages_with_full_properties_enter_their_light_queues() {
    let server = Server::start("lmq-full", &format!("{SETTINGS}\nmessageDelayLevel=1s"));
    let mut client = server.client_with_topic("T", 1);
    for (light, wait) in [("%LMQ%delay", ("DELAY", "1")), ("%LMQ%timer", ("TIMER_DELAY_MS", "2000"))] {
        let lights = dispatch_to(&format!("{light},%LMQ%b,%LMQ%c"));
        let mut send = |long: &str| client.send("T", 0, &(props(&[wait, ("long", long)]) + &lights), b"full").code;
        let long = longest_accepted(&mut send);
        assert_eq!(send(&format!("{long}x")), response::MESSAGE_ILLEGAL);
        client.await_end(light, 0, 1);
        assert_eq!(client.pull_all(light, 0, 0, 1)[0].prop("long"), Some(&*long));
    }
}

#[test]
fn a_timer_message_that_is_due_on_arrival_enters_its_light_queues() {
    let server = Server::start("lmq-due", SETTINGS);
    let mut client = server.client();
    client.sent("T", 0, &(dispatch_to("%LMQ%a") + &props(&[("TIMER_DELIVER_MS", "1000")])), b"due");
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].prop("INNER_MULTI_QUEUE_OFFSET"), Some("0"));
    assert_eq!(client.pull_all("%LMQ%a", 0, 0, 1)[0].body, b"due");
}

/// A half message enters its light queues only on commit, and never after a rollback. Their offsets stay gapless across
/// kill -9.
#[test]
fn a_half_message_comes_into_light_queues_once_it_is_committed() {
    let mut server = Server::start("lmq-half", &format!("{SETTINGS}\nshards=2\nflushDiskType=SYNC_FLUSH"));
    let mut client = server.client_with_topic("T", 2);
    let lights = [("INNER_MULTI_DISPATCH", "%LMQ%h,%LMQ%i")];
    let [kept, dropped, late] =
        ["kept", "dropped", "late"].map(|key| send_half(&mut client, "T", 1, "p", key, &lights));
    client.sent("T", 0, &dispatch_to("%LMQ%h"), b"plain");
    let mut bodies = vec!["plain".to_owned()];
    check(&mut client, &[("%LMQ%h", &bodies), ("%LMQ%i", &Vec::new())]);
    end(&mut client, "p", &kept, COMMIT);
    end(&mut client, "p", &dropped, ROLLBACK);
    bodies.push("kept".to_owned());
    check(&mut client, &[("%LMQ%h", &bodies), ("%LMQ%i", &vec!["kept".to_owned()])]);
    let mut client = server.kill_and_start();
    check(&mut client, &[("%LMQ%h", &bodies), ("%LMQ%i", &vec!["kept".to_owned()])]);
    end(&mut client, "p", &late, COMMIT);
    bodies.push("late".to_owned());
    check(&mut client, &[("%LMQ%h", &bodies), ("%LMQ%i", &vec!["kept".to_owned(), "late".to_owned()])]);
    server.check_healthy("halves and light queues");
}
