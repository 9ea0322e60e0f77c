//! Acknowledgements of one pop share their records.
use super::{fill, pop, settings};
use crate::common::Server;
use crate::common::state::count_in_log;
use uringmq_kit::Pop;
use uringmq_proto::codes::request::ACK_MESSAGE;
use uringmq_proto::codes::response;

/// The end of the unique key of a record of acknowledgements.
const ACK: &str = "@ack\u{2}";

#[test]
fn acknowledgements_that_arrive_together_are_stored_as_one_record() {
    let mut server = Server::start("acks-merged", &settings(1));
    let mut client = server.client();
    fill(&mut client, "T", 1, 9);
    let popped = client.pop_all(&Pop { invisible_ms: 120_000, ..pop("T", 32) }, 9);
    server.signal("STOP");
    let asked = Vec::from_iter(popped[1..].iter().map(|popped| client.ask_about(ACK_MESSAGE, "g", popped, &[])));
    server.signal("CONT");
    for opaque in asked {
        assert_eq!(client.answer_to(opaque).code, response::SUCCESS);
    }
    assert_eq!(count_in_log(&server, ACK), 1);

    server.kill();
    server.start_stopped();
    let mut client = server.client();
    let is_in_flight = Vec::from_iter(
        popped.iter().map(|popped| client.try_change("g", popped, 60_000, &[]).code == response::SUCCESS),
    );
    assert_eq!(is_in_flight, [&[true][..], &[false; 8]].concat());
}
