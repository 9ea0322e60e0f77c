//! Fuzzes the parsers of configuration files and run-time updates, the metadata files in `config/` and their journals,
//! the ACL files, and the store's small binary files. The first byte of an input selects the kind.
use super::seeds::{Seeds, goldens, texts};
use std::net::Ipv4Addr;
use std::path::Path;
use uringmq_broker::replication::election::controller::identity::Identity;
use uringmq_broker_rules::config::{BrokerConfig, Machine};
use uringmq_broker_rules::metadata::{attributes, filters, groups, mappings, modes, topics};
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_config::properties;
use uringmq_config::settings::listed::{Listed, Settings};
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::body::{self, offset, pop, timer};
use uringmq_proto::epochs::Epochs;
use uringmq_proto::queue_entry::QueueType;
use uringmq_security::acl::{AclStore, Actions, Kind};
use uringmq_security::{AclConfig, SecurityConfig};
use uringmq_store::derived::consume_queue::extension;
use uringmq_store::derived::index_file;
use uringmq_store::state::checkpoint;
use uringmq_store::state::journal;
use uringmq_store::timer::timer_check;
use uringmq_store::timer::timer_log;

const KINDS: &[fn(&[u8])] = &[broker, other_servers, properties_file, tables, journals, small_texts, binary, access];

const PLAIN_ACL: &str = "globalWhiteRemoteAddresses: ['10.0.*.*', '10.1.0.{1,2}', '1::2:3-f', 10.2.0.0/16]
accounts:
- accessKey: app
  secretKey: 01234567
  whiteRemoteAddress: 10.3.0.1-9
  defaultTopicPerm: PUB|SUB
  topicPerms: [ab=DENY]
  groupPerms: [g=SUB]
";

pub fn seeds() -> Seeds {
    let lines = |rows: Vec<(&str, String)>| -> Seeds {
        let lines: Vec<String> = rows.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        lines.chunks(6).map(|some| some.concat().into_bytes()).collect()
    };
    let limits = texts(&["sendRateByTopic=T:5;*:9\nsendRateByClient=[::1]:3\ncpuSet=0-3,5\nnamesrvAddr=a:1;[::1]:2"]);
    let by_kind = [
        [lines(BrokerConfig::default().rows()), limits].concat(),
        [lines(uringmq_namesrv::NamesrvConfig::default().rows()), lines(uringmq_controller::ControllerConfig::default().rows())].concat(),
        texts(&["# c\r\n! d\na = b\\\n  c\nk\\u00e9\\:x:\\t\\ud83d\\ude00 \n"]),
        [goldens(&["file-", "body-groups"]), texts(&[r#"{"topicQueueMappingInfoMap":{"T":{"topic":"T","bname":"b","totalQueues":1,"hostedQueues":{0:[{"bname":"b"}]}}}}"#])].concat(),
        texts(&[r#"{"names":["T"],"table":{"dataVersion":{"counter":1},"topicConfigTable":{"T":{"topicName":"T"}}}}"#]),
        texts(&["2\n0\n1-0\n3-4096\n", "cluster#broker-a#2", "+queue.type=BatchCQ,-message.type"]),
        vec![vec![0; 96], vec![1; 96]],
        texts(&[include_str!("../../../uringmq/tests/fixtures/access-control-format-1.json"), PLAIN_ACL]),
    ];
    let marked = |(kind, seeds): (u8, Seeds)| seeds.into_iter().map(move |seed| [vec![kind], seed].concat());
    (0..).zip(by_kind).flat_map(marked).collect()
}

pub fn check(input: &[u8]) {
    if let Some((kind, text)) = input.split_first() {
        KINDS[usize::from(*kind) % KINDS.len()](text);
    }
}

fn broker(input: &[u8]) {
    // A stub resolver, to avoid DNS lookups.
    let resolve = |_: &str| Ok(Ipv4Addr::LOCALHOST.into());
    let machine = Machine {
        host_name: "h".into(),
        home: "/none".into(),
        addresses: Vec::new(),
        namesrv_addr: None,
        cpus: 4,
        resolve,
    };
    let text = String::from_utf8_lossy(input);
    if let Ok((config, _)) = BrokerConfig::from_text(None, &text, None, &machine) {
        let _ = (config.to_store_config(), config.retention_policy(), config.frame_bytes_max(), config.update(&text));
    }
}

fn other_servers(input: &[u8]) {
    let (path, text) = (Path::new("-"), String::from_utf8_lossy(input));
    let _ = uringmq_namesrv::NamesrvConfig::from_text(path, &text).map(|(config, _)| config.update(&text));
    let _ = uringmq_controller::ControllerConfig::from_text(path, &text).map(|(config, _)| config.update(&text));
}

fn properties_file(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let pairs = |text: &str| {
        properties::parse(text).map(|all| all.into_iter().map(|it| (it.key, it.value)).collect::<Vec<_>>())
    };
    let Ok(mut read) = pairs(&text) else { return };
    let added = ("added".to_owned(), text.to_string());
    let edited = properties::edit(&text, std::slice::from_ref(&added)).expect("it was parsed");
    let mut after = pairs(&edited).expect("an edited file is readable");
    assert!(after.contains(&added), "{edited:?}");
    for pairs in [&mut read, &mut after] {
        pairs.retain(|(key, _)| *key != added.0);
    }
    assert_eq!(read, after, "{edited:?}");
    let written = properties::write(&mut read);
    assert_eq!(pairs(&written), Ok(read));
}

fn tables(text: &[u8]) {
    if let Ok(file) = topics::decode_file(text) {
        let table = topics::Topics::load(&[], Some(file), [], 0).0;
        assert_eq!(topics::decode_file(&table.file_text()).ok(), Some(table.wrapper(table.all())));
    }
    if let Ok(file) = groups::decode_file(text) {
        let table = groups::Groups::load(Some(file), 0).0;
        assert_eq!(groups::decode_file(&table.file_text()).ok(), Some(table.wrapper(table.all().iter())));
    }
    let _ = mappings::decode_file(text).map(|file| mappings::Mappings::load(Some(file)).snapshot("b"));
    let bloom = uringmq_filter::bloom::Bloom::new(32, 20).expect("the defaults");
    let _ = filters::decode_file(text)
        .map(|file| filters::Filters::load(bloom, Some(file), 0).table().map_of("T", |_| None));
    let _ = body::parse::<offset::ConsumerOffsetTable>(text).map(|table| table.rows().count());
    let _ = (body::parse::<offset::DelayOffsetTable>(text), body::parse::<pop::OrderInfoTable>(text));
    let _ = (body::parse::<timer::TimerMetrics>(text), modes::decode_file(text), uringmq_namesrv::kv::Kv::decode(text));
}

/// Applies the input as a metadata journal twice: unchanged, and with a valid header and line checksums added.
fn journals(input: &[u8]) {
    let line = |json: &[u8]| [format!("{:08x} ", crc32fast::hash(json)).as_bytes(), json, b"\n"].concat();
    let lines = input.split(|byte| *byte == b'\n').flat_map(line);
    for text in [input.to_vec(), b"uringmq table journal 1\n".iter().copied().chain(lines).collect()] {
        let _ = journal::apply(&text, &mut TopicConfigSerializeWrapper::default());
        let _ = journal::apply(&text, &mut SubscriptionGroupWrapper::default());
    }
}

fn small_texts(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(epochs) = Epochs::parse(&text) {
        assert_eq!(Epochs::parse(&epochs.to_text()), Ok(epochs));
    }
    let _ = Identity::parse(&text);
    let _ = attributes::parse_changes(&text)
        .map(|signed| (attributes::apply_to_topic(None, &signed), attributes::apply_to_group(None, &signed)));
}

fn binary(bytes: &[u8]) {
    let _ =
        (checkpoint::Checkpoint::decode(bytes), timer_check::TimerCheck::decode(bytes), timer_log::Unit::decode(bytes));
    let _ = (
        extension::Unit::decode(bytes),
        index_file::Header::decode(bytes, &index_file::Layout { slots: 10, items: 40 }),
    );
    let _ = [QueueType::Plain, QueueType::Batch]
        .map(|form| bytes.get(..form.entry_bytes()).map(|entry| form.decode(0, entry)));
}

/// Loads the input both as ACL 2.0 users and policies and as an ACL 1.0 file.
fn access(text: &[u8]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut config = AclConfig::default();
    config.plain_file = dir.path().join("config/accessControl.json");
    std::fs::create_dir(dir.path().join("config")).expect("a temporary directory");
    std::fs::write(&config.plain_file, text).expect("a temporary file");
    for plain in [false, true] {
        config.plain = plain;
        let Ok(acl_store) = AclStore::load(&SecurityConfig::default(), &config, dir.path(), None, false) else {
            continue;
        };
        let (table, peer) = (acl_store.table(), Ipv4Addr::new(10, 3, 0, 1).into());
        let _ = (
            table.caller(None, peer),
            table.user("app").map(|user| user.decide(Kind::Topic, "ab", Actions::PUB, peer)),
        );
    }
}
