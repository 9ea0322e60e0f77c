//! Tests the agent against a mock controller that sends scripted responses or closes the connection.
use super::*;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use uringmq_broker_rules::config::{HostPort, Machine};
use uringmq_proto::command::{Command, Response, write_response};
use uringmq_proto::frame::{self, Split};
use uringmq_proto::in_sync::SyncStateVersion;

/// Scripts the mock controller's response to a request. `None` closes the connection without a response.
type Answer = Box<dyn FnMut(&OwnedCommand) -> Option<Response> + Send>;

/// Starts a mock controller that reports itself as the leader. It serves one connection at a time until the test
/// process exits.
fn controller(mut answer: Answer) -> HostPort {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut bytes) = (stream.unwrap(), Vec::new());
            while let Some(asked) = next(&mut stream, &mut bytes) {
                let answered = match asked.code {
                    request::CONTROLLER_GET_METADATA_INFO => {
                        Some(Response::ok().with("controllerLeaderAddress", at.to_string()).with("isLeader", true))
                    }
                    _ => answer(&asked),
                };
                let Some(answered) = answered else { break };
                let mut out = Vec::new();
                write_response(&mut out, asked.opaque, &answered);
                stream.write_all(&out).unwrap();
            }
        }
    });
    HostPort { host: at.ip().to_string(), port: at.port() }
}

fn next(stream: &mut TcpStream, bytes: &mut Vec<u8>) -> Option<OwnedCommand> {
    loop {
        if let Split::Whole { frame, bytes: used } = frame::split(bytes, false).unwrap() {
            let command = OwnedCommand::from(&Command::decode(frame).unwrap());
            bytes.drain(..used);
            return Some(command);
        }
        let mut piece = [0; 4096];
        match stream.read(&mut piece) {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Ok(0) | Err(_) => return None,
            Ok(got) => bytes.extend_from_slice(&piece[..got]),
        }
    }
}

/// Creates an agent for the registered broker 1, with its controller at `at`.
fn agent(at: &impl std::fmt::Display) -> Agent {
    let machine = Machine {
        host_name: "h".to_owned(),
        home: PathBuf::from("/nowhere"),
        addresses: Vec::new(),
        namesrv_addr: None,
        cpus: 1,
        resolve: |host| host.parse().map_err(std::io::Error::other),
    };
    let text = format!(
        "enableControllerMode=true\ncontrollerAddr={at}\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nbrokerHeartbeatInterval=100\n"
    );
    let config = BrokerConfig::from_text(None, &text, None, &machine).unwrap().0;
    let endpoint =
        BrokerEndpoint { cluster: "c".to_owned(), broker: "g".to_owned(), address: ([127, 0, 0, 1], 1).into() };
    let (orders, shards) = (flume::bounded(1).1, flume::bounded(1).0);
    let mut agent = Agent::new(&config, endpoint, Arc::default(), orders, shards).unwrap();
    (agent.id, agent.registered) = (Some(1), true);
    agent
}

/// Builds a controller response that names broker 1 as master, with the given SyncStateSet and epochs.
fn replica_info(epoch: i32, set: &[i64], set_epoch: i32) -> Response {
    let set = SyncStateSet { sync_state_set: set.iter().copied().collect(), sync_state_set_epoch: set_epoch };
    let response = Response::ok().with("masterBrokerId", 1).with("masterAddress", "127.0.0.1:1".to_owned());
    response.with("masterEpoch", epoch).body(fastjson::to_vec(&set))
}

fn change(set: &[i64], epoch: i32, set_epoch: i32) -> Change {
    Change { set: set.iter().copied().collect(), of: SyncStateVersion { epoch, set_epoch } }
}

#[test]
fn a_change_is_sent_with_the_epochs_of_the_set_that_it_was_made_from() {
    let (asked, changes) = flume::unbounded();
    let at = controller(Box::new(move |command| match command.code {
        request::CONTROLLER_GET_REPLICA_INFO => Some(replica_info(7, &[1, 3], 9)),
        _ => {
            let set: SyncStateSet = fastjson::from_slice(&command.body).unwrap();
            asked.send((command.get("masterEpoch").map(str::to_owned), set.sync_state_set_epoch)).unwrap();
            Some(Response::err(response::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH, "an older set"))
        }
    }));
    let mut agent = agent(&at);
    agent.poll().unwrap();
    assert_eq!(agent.view.stamp(), SyncStateVersion { epoch: 7, set_epoch: 9 });
    let now = agent.alter_or_poll(change(&[1, 2], 6, 8)).unwrap();
    assert_eq!(changes.try_recv().unwrap(), (Some("6".to_owned()), 8));
    assert_eq!((now.set, now.set_epoch), ([1, 3].into(), 9), "as the controller has it");
}

/// The first change gets no response and is applied only when the second arrives, whose response is lost too.
#[test]
fn an_unanswered_change_has_an_unknown_outcome_until_a_newer_set_is_seen() {
    let (mut changes, mut made) = (0, false);
    let at = controller(Box::new(move |command| match command.code {
        request::CONTROLLER_GET_REPLICA_INFO if made => Some(replica_info(7, &[1, 2], 10)),
        request::CONTROLLER_GET_REPLICA_INFO => Some(replica_info(7, &[1], 9)),
        _ => {
            changes += 1;
            made = changes == 2;
            None
        }
    }));
    let mut agent = agent(&at);
    agent.poll().unwrap();
    let wanted = change(&[1, 2], 7, 9);
    assert!(matches!(agent.alter_or_poll(wanted.clone()), Err(AlterError::Unknown(_))), "the poll shows the old set");
    let now = agent.alter_or_poll(wanted).unwrap();
    assert_eq!((now.set, now.set_epoch), ([1, 2].into(), 10));
}

/// A refused retry does not reveal the outcome of the first attempt.
#[test]
fn a_refused_retry_leaves_the_earlier_outcome_unknown() {
    let mut answers = [
        None,
        Some(response::CONTROLLER_BROKER_NOT_ALIVE),
        Some(response::SYSTEM_ERROR),
        Some(response::CONTROLLER_BROKER_NOT_ALIVE),
    ]
    .into_iter();
    let mut set_epoch = 9;
    let at = controller(Box::new(move |command| match command.code {
        request::CONTROLLER_GET_REPLICA_INFO => Some(replica_info(7, &[1], set_epoch)),
        _ => {
            let answer = answers.next().unwrap().map(|code| Response::err(code, "no"));
            set_epoch = if answers.len() == 2 { 10 } else { set_epoch };
            answer
        }
    }));
    let mut agent = agent(&at);
    agent.poll().unwrap();
    let open = |of: &mut Agent, set_epoch| of.alter_or_poll(change(&[1, 2], 7, set_epoch)).is_err();
    assert!(open(&mut agent, 9));
    assert!(!open(&mut agent, 9), "refused, and the set has been replaced");
    assert!(open(&mut agent, 10), "an inconclusive response");
    assert!(open(&mut agent, 10), "the previous attempt may still be applied");
}

#[test]
fn a_change_that_was_not_sent_is_not_made() {
    // The local port of an open connection refuses connections, and no other test can bind it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let reserved = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let nobody = reserved.local_addr().unwrap().port();
    let mut agent = agent(&HostPort { host: "127.0.0.1".into(), port: nobody });
    assert!(matches!(agent.alter_or_poll(change(&[1, 2], 7, 9)), Err(AlterError::NotMade(_))));
    agent.unanswered = Some(SyncStateVersion { epoch: 7, set_epoch: 9 });
    assert!(matches!(agent.alter_or_poll(change(&[1, 2], 7, 9)), Err(AlterError::Unknown(_))), "an earlier one was");
    assert!(matches!(agent.alter_or_poll(change(&[1, 2], 7, 10)), Err(AlterError::NotMade(_))));
}

#[test]
fn a_master_that_hears_no_controller_sends_no_change() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = HostPort { host: "127.0.0.1".into(), port: silent.local_addr().unwrap().port() };
    let mut agent = agent(&at);
    agent.leader = Some(ControllerConnection::connect(&agent.transport, &at).unwrap());
    let (mut stream, mut bytes) = (silent.accept().unwrap().0, Vec::new());
    assert!(agent.alter(change(&[1], 7, 9)).is_err());
    let received = Vec::from_iter(std::iter::from_fn(|| next(&mut stream, &mut bytes)).map(|asked| asked.code));
    assert_eq!((received, agent.unanswered), (vec![request::CONTROLLER_GET_METADATA_INFO], None));
}

/// The controller first lists the restarted broker as master of its old epoch 7. The group then loses its master, and
/// the broker is elected in a new epoch.
#[test]
fn a_restarted_master_sends_no_heartbeat_until_a_new_epoch_begins() {
    let (signs, codes) = flume::unbounded();
    let mut looks = 0;
    let at = controller(Box::new(move |command| {
        signs.send(command.code).unwrap();
        match command.code {
            request::CONTROLLER_GET_REPLICA_INFO => {
                looks += 1;
                let nobody = || Response::ok().with("masterEpoch", 8).body(fastjson::to_vec(&SyncStateSet::default()));
                Some(if looks <= 2 { replica_info(7, &[1, 2], 9) } else { nobody() })
            }
            request::CONTROLLER_REGISTER_BROKER => Some(Response::ok()),
            request::CONTROLLER_ELECT_MASTER => Some(replica_info(9, &[1], 10)),
            _ => None,
        }
    }));
    let mut agent = agent(&at);
    (agent.spent_epoch, agent.registered) = (Some(7), false);
    for _ in 0..2 {
        assert!(matches!(agent.poll(), Err(AskError::AwaitsNewEpoch(7))));
        agent.beat();
        let beats = std::mem::replace(&mut agent.beats, self::agent(&at).beats);
        assert!(beats.end().0.is_empty(), "no heartbeat");
    }
    agent.poll().unwrap();
    assert_eq!(agent.view.role_of(1), Some(Role::Master { epoch: 9 }));
    let asked: Vec<i32> = codes.drain().filter(|code| *code != request::BROKER_HEARTBEAT).collect();
    let poll = request::CONTROLLER_GET_REPLICA_INFO;
    assert_eq!(asked, [poll, poll, poll, request::CONTROLLER_REGISTER_BROKER, request::CONTROLLER_ELECT_MASTER]);
}

/// The agent thread does not run in this test, as if it were blocked on an unresponsive controller.
#[test]
fn heartbeats_continue_without_the_agent_and_their_sockets_survive_its_end() {
    let [silent, hearing] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let agent = agent(&format!("{};{}", silent.local_addr().unwrap(), hearing.local_addr().unwrap()));
    agent.beat();
    agent.beats.start_periodic(1);
    let (mut stream, mut bytes) = (hearing.accept().unwrap().0, Vec::new());
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    for _ in 0..3 {
        let beat = next(&mut stream, &mut bytes).expect("a heartbeat");
        assert_eq!((beat.code, beat.get("brokerId")), (request::BROKER_HEARTBEAT, Some("1")));
    }
    let kept = agent.beats.end().0;
    assert!(kept.iter().any(|(_, ours)| ours.local_addr().unwrap() == stream.peer_addr().unwrap()));
}
