//! The limits for what one request may add to a table, or to the log.
use crate::common::Server;
use crate::common::grpc::{ask, serve};
use serde_json::{Value, json};
use uringmq_gateway::api::{Code, FilterExpression, FilterType, ReceiveMessageRequest};
use uringmq_kit::{Client, Pull, assert_remark, topic_ext};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

fn put_group(client: &mut Client, name: &str, expression: &str) -> OwnedCommand {
    let config = json!({"groupName": name, "subscriptionDataSet": [{"topic": "T", "expression": expression}]});
    client.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.to_string().as_bytes())
}

fn heartbeat(client: &mut Client, topic: &str, sql: &str) -> OwnedCommand {
    let subscription = json!({"topic": topic, "subString": sql, "expressionType": "SQL92", "subVersion": 1});
    let consumer = json!({"groupName": "g", "subscriptionDataSet": [subscription]});
    let heartbeat = json!({"clientID": "client", "consumerDataSet": [consumer]});
    client.call(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes())
}

#[test]
fn a_large_row_is_refused_with_its_limit() {
    let (server, mut client) = Server::start("costs-large-rows", "").with_topic("T", 1);
    let large = "0".repeat(65 << 10);
    let invalid = |refusal, text| assert_remark(&refusal, response::INVALID_PARAMETER, text);
    invalid(put_group(&mut client, "large", &large), "limit 65536");
    let attributes = format!("+max.bytes={large}1");
    let with_attributes = topic_ext("Large", "1", &[("attributes", &attributes)]);
    invalid(client.call(request::UPDATE_AND_CREATE_TOPIC, &with_attributes, b""), "limit 65536");
    let mapping = json!({"topic": "Large", "scope": large.repeat(16)}).to_string();
    let static_topic = topic_ext("Large", "1", &[]);
    invalid(client.call(request::UPDATE_AND_CREATE_STATIC_TOPIC, &static_topic, mapping.as_bytes()), "limit 1048576");
    invalid(heartbeat(&mut client, &large, "a = 1"), "to 1024");
    assert!(!client.has_topic("Large"));
    assert!(!client.text(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]).contains("large"));

    let entry = [("namespace", "n"), ("key", "k"), ("value", &large)];
    let refusal = server.namesrv_client().call(request::PUT_KV_CONFIG, &entry, b"");
    assert_remark(&refusal, response::SYSTEM_ERROR, "limit 65536");
}

#[test]
fn a_store_with_a_larger_group_opens_whole_and_can_change_it() {
    let mut server = Server::start("costs-larger-group", "");
    let large = "x".repeat(256 << 10);
    assert_eq!(put_group(&mut server.client(), "old", "placeholder").code, response::SUCCESS);
    assert!(server.stop().success());
    server.edit_table("subscriptionGroup.json", "placeholder", &large);
    let mut client = server.resume();
    let mut config: Value = client.json(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "old")]);
    assert!(config["subscriptionDataSet"][0]["expression"] == large);
    config["consumeEnable"] = false.into();
    client.update_group(config);
    assert_remark(&put_group(&mut client, "old", &format!("{large}x")), response::INVALID_PARAMETER, "limit 65536");
}

#[test]
fn a_clients_long_text_is_clipped_in_the_log() {
    for format in ["text", "json"] {
        let settings = format!("enablePropertyFilter=true\nlogFormat={format}");
        let (server, mut client) = Server::start(&format!("costs-long-{format}"), &settings).with_topic("T", 1);
        heartbeat(&mut client, "T", &format!("a = '{}'", "x".repeat(1 << 20)));
        server.await_log("the expression has 1048582 bytes, limit 8192");
        let longest = server.log().lines().map(str::len).max().unwrap();
        assert!(longest < 9 << 10, "a line has {longest} bytes");
        let pull = client.ask_pull(&Pull { group: "g", ..Pull::at("T", 0, 0).now().of("") });
        assert_remark(&client.answer_to(pull), response::FILTER_DATA_NOT_EXIST, "limit 8192");
    }
}

#[test]
fn a_grpc_receive_with_too_long_an_expression_is_told_the_limit() {
    let (_server, grpc) = serve("costs-long-receive", "", &["t"]);
    for bytes in [10_000, 40_000] {
        let filter = FilterExpression { kind: FilterType::Sql.into(), expression: "x".repeat(bytes) };
        let (status, _) = grpc.try_receive(&ReceiveMessageRequest { filter_expression: Some(filter), ..ask("g", "t") });
        assert_eq!(status.code(), Code::IllegalFilterExpression);
        assert!(status.message.contains(&format!("has {bytes} bytes, limit")), "{}", status.message);
    }
}
