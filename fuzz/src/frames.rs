//! Frames, both header encodings, the typed headers, and the frames of both replication protocols.
use super::seeds::{Seeds, goldens};
use uringmq_proto::command::{Command, Head, OwnedCommand, Value, write_frame};
use uringmq_proto::epochs::Epochs;
use uringmq_proto::frame::{Frame, Serialize, Split, split};
use uringmq_proto::headers::{self, Header};
use uringmq_proto::{ha, ha_switch};

pub fn seeds() -> Seeds {
    let frames = goldens(&["frame-", "request-"]);
    let header_of = |frame: &Vec<u8>| match split(frame, true) {
        Ok(Split::Whole { frame, .. }) => frame.header.to_vec(),
        _ => panic!("a golden is a whole frame"),
    };
    let mut epochs = Epochs::default();
    [(1, 0), (3, 4096)].into_iter().for_each(|(epoch, start)| epochs.begin(epoch, start));
    let replication = [
        ha_switch::Handshake { from_last_file: true, learner: false, broker_id: 2 }.encode().to_vec(),
        ha_switch::Reply { end: 8192, master_epoch: 3, epochs }.encode(),
        ha_switch::report(77).repeat(3),
        [4096u64.to_be_bytes().as_slice(), &100u32.to_be_bytes()].concat(),
    ];
    frames.iter().map(header_of).chain(frames.iter().take(8).cloned()).chain(replication).collect()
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
