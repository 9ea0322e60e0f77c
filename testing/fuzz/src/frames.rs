//! Fuzzes remoting frames, both header encodings, the typed headers, signatures, the PROXY header, and the frames of
//! both replication protocols.
use super::seeds::{Seeds, goldens};
use std::sync::{Arc, LazyLock};
use uringmq_proto::command::{Command, Ext, Head, OwnedCommand, Value, write_frame};
use uringmq_proto::epochs::Epochs;
use uringmq_proto::frame::{Frame, Serialize, Split, split};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::headers::{self, Header};
use uringmq_proto::{ha, ha_switch};
use uringmq_security::networks::Networks;
use uringmq_security::signature::Credentials;
use uringmq_security::{SecurityConfig, Transport};

pub fn seeds() -> Seeds {
    let frames = goldens(&["frame-", "request-"]);
    let header_of = |frame: &Vec<u8>| match split(frame, true) {
        Ok(Split::Whole { frame, .. }) => frame.header.to_vec(),
        _ => panic!("a golden is a whole frame"),
    };
    let mut epochs = Epochs::default();
    for (epoch, start) in [(1, 0), (3, 4096)] {
        epochs.begin(epoch, start);
    }
    let replication = [
        ha_switch::Handshake { from_last_file: true, learner: false, broker_id: 2 }.encode().to_vec(),
        ha_switch::Reply { end: 8192, master_epoch: 3, epochs }.encode(),
        ha_switch::report(77).repeat(3),
        [4096u64.to_be_bytes().as_slice(), &100u32.to_be_bytes()].concat(),
    ];
    let proxy = [
        b"PROXY TCP4 10.1.2.3 10.0.0.1 4000 10911\r\n\0".to_vec(),
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\x01\x02\x03\x0a\0\0\x01\x0f\xa0\0\x01\x16".to_vec(),
    ];
    frames.iter().map(header_of).chain(frames.iter().take(8).cloned()).chain(replication).chain(proxy).collect()
}

pub fn check(input: &[u8]) {
    for first in [true, false] {
        if let Ok(Split::Whole { frame, bytes }) = split(input, first) {
            assert_eq!(8 + frame.header.len() + frame.body.len(), bytes);
            command(frame);
        }
    }
    for serialize in [Serialize::Json, Serialize::Binary] {
        command(Frame { serialize, header: input, body: b"body" });
    }
    replication(input);
    greeting(input);
}

fn greeting(input: &[u8]) {
    static BEHIND_A_PROXY: LazyLock<Arc<Transport>> = LazyLock::new(|| {
        let mut config = SecurityConfig::default();
        config.proxy_addresses = Networks::parse(["127.0.0.1"]).expect("an address");
        Transport::load(&config).expect("the default settings")
    });
    if let Ok(Some(greeting)) = BEHIND_A_PROXY.greet(([127, 0, 0, 1], 1).into(), input) {
        assert!(greeting.header_bytes < input.len());
    }
}

fn signature(cmd: &Command<'_>) {
    let user = Credentials::new("user", "no seed has this secret");
    assert!(!user.signed(cmd));
    let ext: Vec<_> = cmd.ext.0.iter().map(|(key, value)| (&**key, Value::from(&**value))).collect();
    let text = |value| if let Value::Str(text) = value { text } else { panic!("all values are texts") };
    let fields = user.sign(&ext, cmd.body).into_iter().map(|(key, value)| (key.into(), text(value)));
    assert!(user.signed(&Command { ext: Ext(fields.collect()), remark: None, ..*cmd }));
}

macro_rules! decode_as {
    ($cmd:expr; $($module:ident::$header:ident)*) => { $(let _ = headers::$module::$header::decode($cmd);)* };
}

fn command(frame: Frame<'_>) {
    let Ok(cmd) = Command::decode(frame) else { return };
    decode_as! { &cmd;
        admin::QueryMessage admin::ViewMessage admin::DeleteSubscriptionGroup admin::GetAllSubscriptionGroup
        admin::GroupOnly admin::GroupForbidden admin::GetConsumeStats admin::GetBrokerConsumeStats
        admin::ResetConsumerOffset admin::GetConsumerStatus admin::TopicAndGroup admin::QueryCorrectionOffset
        admin::CloneGroupOffset admin::ViewBrokerStats admin::ResetMasterFlushOffset admin::ExchangeHaInfo
        client::UnregisterClient client::ConsumerGroupOnly client::ProducerGroupOnly client::GetConsumerRunningInfo
        client::ConsumeMessageDirectly controller::AlterSyncStateSet controller::ElectMaster
        controller::RegisterToController controller::GetReplicaInfo controller::NotifyBrokerRoleChanged
        controller::CleanBrokerData controller::GetNextBrokerId controller::ApplyBrokerId lite::PopLiteMessage
        lite::GetLiteTopicInfo lite::GetLiteClientInfo lite::GetLiteGroupInfo lite::TriggerLiteDispatch
        offset::QueryConsumerOffset offset::UpdateConsumerOffset offset::SearchOffset offset::GetMaxOffset
        offset::GetMinOffset offset::GetEarliestMsgStoretime pop::PopMessage pop::AckMessage pop::PeekMessage
        pop::ChangeInvisibleTime pop::Notification pop::PollingInfo pop::RecallMessage pull::PullMessage
        route::PutKvConfig route::KvKey route::KvNamespace route::RegisterBroker route::UnregisterBroker
        route::GetRouteInfo route::BrokerNameOnly route::DeleteTopicInNamesrv route::RegisterTopic
        route::GetTopicsByCluster route::QueryDataVersion route::GetBrokerMemberGroup route::BrokerHeartbeat
        route::NotifyMinBrokerIdChange send::SendMessage send::ConsumerSendMsgBack topic::CreateTopic topic::TopicOnly
        topic::GetTopicConfig topic::GetAllTopicConfig topic::QueryConsumeQueue transaction::EndTransaction
        transaction::CheckTransactionState transaction::ResumeCheckHalfMessage
    }
    // The ACL check and the send handler must see the same topic and properties.
    if let Ok(send) = SendMessage::decode(&cmd) {
        assert_eq!(SendMessage::topic_and_properties(&cmd).ok(), Some((send.topic, send.properties)));
    }
    signature(&cmd);
    let ext: Vec<_> = cmd.ext.0.iter().map(|(key, value)| (key.clone(), Value::from(&**value))).collect();
    let (mut out, remark) = (Vec::new(), cmd.remark.as_deref());
    write_frame(&mut out, &Head { code: cmd.code, opaque: cmd.opaque, flag: cmd.flag, remark, ext: &ext }, &[cmd.body]);
    let Ok(Split::Whole { frame, .. }) = split(&out, false) else { panic!("a written frame is not whole") };
    let again = OwnedCommand::from(&Command::decode(frame).expect("a written header is readable"));
    assert_eq!(again, OwnedCommand { language: again.language, version: again.version, ..OwnedCommand::from(&cmd) });
}

fn replication(input: &[u8]) {
    if let Ok(Some(head)) = ha::TransferHead::decode(input) {
        assert_eq!(ha::TransferHead::decode(&head.encode()), Ok(Some(head)));
    }
    if let Ok(Some(handshake)) = ha_switch::Handshake::decode(input) {
        assert_eq!(ha_switch::Handshake::decode(&handshake.encode()), Ok(Some(handshake)));
    }
    if let Ok(Some(head)) = ha_switch::Head::decode(input) {
        assert_eq!(ha_switch::Head::decode(&head.encode()), Ok(Some(head)));
    }
    if let Ok(Some((reply, bytes))) = ha_switch::Reply::decode(input) {
        assert!(bytes <= input.len());
        assert_eq!(ha_switch::Reply::decode(&reply.encode()).map(|again| again.map(|again| again.0)), Ok(Some(reply)));
    }
    let taken = [ha::take_reports(input).ok(), ha_switch::take_reports(input).ok()];
    assert!(taken.into_iter().flatten().all(|(_, bytes)| bytes <= input.len()));
}
