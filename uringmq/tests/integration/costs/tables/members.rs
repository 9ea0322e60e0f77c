//! The notices that members get while others join their group.
use crate::common::Server;
use serde_json::json;
use uringmq_kit::Client;
use uringmq_proto::codes::{request, response};

/// The version of a subscription that comes from a gateway.
const OF_GATEWAY: i64 = 0;

struct Member {
    client: Client,
    notices: usize,
}

impl Member {
    /// Sends a heartbeat without waiting for its response.
    fn join(server: &Server, id: usize, version: i64) -> Self {
        let subscription = json!({"topic": "T", "subString": "*", "subVersion": version});
        let consumer = json!({"groupName": "g", "messageModel": "CLUSTERING", "subscriptionDataSet": [subscription]});
        let heartbeat = json!({"clientID": format!("member{id}"), "consumerDataSet": [consumer]});
        let mut client = server.client();
        client.ask(request::HEART_BEAT, 0, &[], heartbeat.to_string().as_bytes());
        Member { client, notices: 0 }
    }

    /// Reads one frame, and returns whether it was a response.
    fn read(&mut self) -> bool {
        let frame = self.client.receive().unwrap();
        let is_notice = frame.code == request::NOTIFY_CONSUMER_IDS_CHANGED;
        assert!(is_notice || frame.code == response::SUCCESS, "{frame:?}");
        self.notices += usize::from(is_notice);
        !is_notice
    }

    fn await_response(&mut self) {
        while !self.read() {}
    }

    fn await_first_notice(&mut self) {
        while self.notices == 0 {
            self.read();
        }
    }

    /// All notices so far. The response to a request comes after them.
    fn count_notices(&mut self) -> usize {
        self.client.ask(request::GET_CONSUMER_LIST_BY_GROUP, 0, &[("consumerGroup", "g")], b"");
        self.await_response();
        self.notices
    }
}

/// Lets 100 members join at once, and then a remoting member. Returns the notices of the first 100.
fn notices_of_burst(name: &str, version: i64) -> usize {
    let (server, _) = Server::start(name, "shards=2").with_topic("T", 1);
    let mut members = Vec::from_iter((0..100).map(|id| Member::join(&server, id, version)));
    members.iter_mut().for_each(Member::await_response);
    // Any notice that the last member gets was sent after the last change, and to all members.
    Member::join(&server, 100, 1).await_first_notice();
    members.iter_mut().map(Member::count_notices).sum()
}

#[test]
fn a_burst_of_joins_costs_each_member_a_few_notices() {
    let notices = notices_of_burst("costs-joins", 1);
    assert!((100..=20 * 100).contains(&notices), "{notices}");
}

#[test]
fn grpc_members_get_no_notices() {
    assert_eq!(notices_of_burst("costs-grpc-joins", OF_GATEWAY), 0);
}
