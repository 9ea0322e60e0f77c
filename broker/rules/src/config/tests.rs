use super::machine::Address;
use super::*;
use std::path::PathBuf;

/// A fixed machine description, so that tests do not depend on the host.
/// Its 4 CPUs are also the `4` that the tests pass to `get`, `to_text` and `shard_count`: some defaults depend on the
/// number of CPUs.
pub(super) fn machine() -> Machine {
    let address = |interface: &str, ip: &str| Address { interface: interface.to_owned(), ip: ip.parse().unwrap() };
    Machine {
        host_name: "host-a".to_owned(),
        home: PathBuf::from("/home/mq"),
        addresses: vec![address("lo", "127.0.0.1"), address("eth0", "10.0.0.5")],
        namesrv_addr: None,
        cpus: 4,
        resolve: |host| match host {
            "known.host" => Ok("10.9.9.9".parse().unwrap()),
            _ => host.trim_matches(['[', ']']).parse().map_err(|_| std::io::Error::other("no such name")),
        },
    }
}

/// Loads `text` for a broker that other hosts may reach, unless it has its own `bindAddress`.
pub(super) fn load_on(
    machine: &Machine,
    text: &str,
    flag: Option<&str>,
) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    let open = if text.contains("bindAddress") { "" } else { "\nbindAddress=0.0.0.0" };
    BrokerConfig::from_text(Some(Path::new("b.conf")), &format!("{text}{open}"), flag, machine)
}

pub(super) fn load(text: &str) -> BrokerConfig {
    load_on(&machine(), text, None).unwrap_or_else(|error| panic!("{text:?}: {error}")).0
}

pub(super) fn warnings(text: &str) -> Vec<String> {
    load_on(&machine(), text, None).unwrap().1
}

pub(super) fn refusal(text: &str) -> String {
    load_on(&machine(), text, None).err().unwrap_or_else(|| panic!("{text:?} was accepted")).to_string()
}

#[test]
fn short_replication_timeouts_shorten_the_heartbeat() {
    let texts = ["", "haMaxTimeSlaveNotCatchup=3000", "haHousekeepingInterval=900", "haMaxTimeSlaveNotCatchup=0"];
    // The heartbeat's interval is 5000 ms by default. It is cut to a third of the shorter timeout, but not below 10 ms.
    assert_eq!(texts.map(|text| load(text).ha_heartbeat().as_millis()), [5000, 1000, 300, 10]);
}

#[test]
fn defaults_are_safe_and_follow_the_machine() {
    let (config, warnings) = BrokerConfig::from_text(None, "", None, &machine()).unwrap();
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!((config.broker_name.as_str(), config.cluster_name.as_str()), ("host-a", "DefaultCluster"));
    assert_eq!((config.listen_port, config.ha_listen_port, config.fast_listen_addr().port()), (10911, 10912, 10909));
    assert_eq!(config.broker_addr(10911), "127.0.0.1:10911");
    assert_eq!(config.ha_addr(), "127.0.0.1:10912");
    assert_eq!(config.flush_disk_type, FlushDiskType::SyncFlush);
    assert_eq!(config.store_root, Path::new("/home/mq/store"));
    assert_eq!(config.commit_log_dir, Path::new("/home/mq/store/commitlog"));
    assert_eq!(config.shard_count(4), 4);
}

#[test]
fn paths_names_and_ports_follow_each_other() {
    let config = load("storePathRootDir=/data/mq\nlistenPort=20911\nbrokerName=b");
    assert_eq!(config.commit_log_dir, Path::new("/data/mq/commitlog"));
    assert_eq!((config.ha_listen_port, config.fast_listen_addr().port()), (20912, 20909));
    let config = load("listenPort=0");
    assert_eq!((config.ha_listen_port, config.fast_listen_addr().port()), (0, 0));
    assert!(refusal("listenPort=2").starts_with("b.conf line 1: listenPort = '2' leaves no port"));
    assert!(refusal("listenPort=65535").contains("haListenPort"));
}

#[test]
fn blanks_are_trimmed_and_a_value_that_cannot_be_read_stops_the_start() {
    for text in
        ["autoCreateTopicEnable=false", "autoCreateTopicEnable = False \t\r\n", "\u{feff}autoCreateTopicEnable=false"]
    {
        assert!(!load(text).auto_create_topic, "{text:?}");
    }
    for text in ["listenPort=20911 ", "listenPort\t:\t20911\r", "\u{feff}listenPort 20911"] {
        assert_eq!(load(text).listen_port, 20911, "{text:?}");
    }
    for (text, key, line) in [
        ("# first\n\nlistenPort=10 911", "listenPort", 3),
        ("traceOn=yes", "traceOn", 1),
        ("brokerId=１", "brokerId", 1),
        ("fileReservedTime=1_0", "fileReservedTime", 1),
        ("fileReservedTime=", "fileReservedTime", 1),
        ("flushDiskType=SYNC", "flushDiskType", 1),
        ("brokerRole=async_master", "brokerRole", 1),
        ("messageDelayLevel=1s 5x", "messageDelayLevel", 1),
        ("deleteWhen=25", "deleteWhen", 1),
        ("a=1\nosPageCacheBusyTimeOutMills=1 0", "osPageCacheBusyTimeOutMills", 2),
        ("warmMapedFileEnable=yes", "warmMapedFileEnable", 1),
        ("brokerName=a\\nlistenPort=1", "brokerName", 1),
        ("brokerName=\u{fffd}", "brokerName", 1),
        ("flushIntervalCommitLog=0", "flushIntervalCommitLog", 1),
        ("maxErrorRateOfBloomFilter=100", "maxErrorRateOfBloomFilter", 1),
        ("expectConsumerNumUseFilter=0", "expectConsumerNumUseFilter", 1),
        ("enableConsumeQueueExt=true\nexpectConsumerNumUseFilter=100000", "expectConsumerNumUseFilter", 2),
        ("enableConsumeQueueExt=true\nmappedFileSizeConsumeQueueExt=32770", "mappedFileSizeConsumeQueueExt", 2),
    ] {
        let refused = refusal(text);
        assert!(refused.starts_with(&format!("b.conf line {line}: {key} = '")), "{refused}");
    }
    assert!(refusal("k=\\u12").starts_with("configuration file b.conf, line 1"));
}

#[test]
fn of_duplicates_the_last_wins_with_a_warning() {
    let text = "brokerName=a\nlistenPort=1000\nbrokerName=b\n";
    assert_eq!(load(text).broker_name, "b");
    assert_eq!(
        warnings(text),
        ["b.conf line 3: brokerName was already given at b.conf line 1; the later value counts"]
    );
}

#[test]
fn unknown_keys_get_one_warning_and_are_still_listed() {
    let text = "myKey=1\nmyKey=2\nmyKey=3\nuseABSLock=true\nsendMessageThreadPoolNums=32";
    let warned = warnings(text);
    assert_eq!(warned.iter().filter(|line| line.contains("not a known key")).count(), 1, "{warned:?}");
    let config = load(text);
    assert_eq!(config.get("myKey", 4).as_deref(), Some("3"));
    assert_eq!(config.get("useABSLock", 4).as_deref(), Some("true"));
    assert_eq!(config.get("sendMessageThreadPoolNums", 4).as_deref(), Some("32"));
}

#[test]
fn misspelt_keys_of_old_articles_are_named_and_not_applied() {
    let text = "mapedFileSizeCommitLog=4096\nmapedFileSizeConsumeQueue=20\nstorePathConsumeQueue=/x\n";
    let config = load(text);
    assert_eq!((config.segment_bytes, config.queue_file_bytes), (1 << 30, 6_000_000));
    assert_eq!(config.get("storePathConsumeQueue", 4), None);
    let warned = warnings(text);
    assert_eq!(warned.len(), 3);
    assert_eq!(
        warned[0],
        "b.conf line 1: mapedFileSizeCommitLog is not a key and was not applied; the right one is mappedFileSizeCommitLog"
    );
}

#[test]
fn name_server_lists_are_checked_and_the_key_is_named() {
    for bad in ["a:1,b:2", ";a:1", "a", "a:99999", "a:1 # note", "::1:9876"] {
        let refused = refusal(&format!("namesrvAddr={bad}"));
        assert!(refused.starts_with("b.conf line 1: namesrvAddr = '"), "{refused}");
    }
    assert_eq!(load("namesrvAddr=a:1; ").namesrv_addr.show(), "a:1");
    assert_eq!(load("namesrvAddr=no.such.host:9876;[::1]:9876").namesrv_addr.0.len(), 2);
}

/// The `-n` flag is applied after the file, so the order of `-n` and `-c` does not matter.
#[test]
fn flag_over_file_over_environment() {
    let environment = Machine { namesrv_addr: Some("env:1".to_owned()), ..machine() };
    let addr = |text: &str, flag: Option<&str>| load_on(&environment, text, flag).unwrap().0.namesrv_addr.show();
    assert_eq!(addr("", None), "env:1");
    assert_eq!(addr("namesrvAddr=file:1", None), "file:1");
    assert_eq!(addr("namesrvAddr=file:1", Some("flag:1;flag:2")), "flag:1;flag:2");
    let bad = |text: &str, flag| load_on(&environment, text, flag).unwrap_err().to_string();
    assert!(bad("", Some("x")).starts_with("flag -n: namesrvAddr = 'x' "));
    let environment = Machine { namesrv_addr: Some("env".to_owned()), ..machine() };
    let refused = load_on(&environment, "", None).unwrap_err().to_string();
    assert!(refused.starts_with("environment variable NAMESRV_ADDR: namesrvAddr = 'env' "), "{refused}");
    let (_, warned) = load_on(&machine(), "namesrvAddr=file:1", Some("flag:1")).unwrap();
    assert_eq!(warned, Vec::<String>::new(), "overriding is no duplicate");
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let load = |path: &Path| BrokerConfig::load(Some(path), None, &machine()).map(|_| ()).map_err(|e| e.to_string());
    let dir = std::env::temp_dir();
    let refused = load(&dir).unwrap_err();
    assert!(refused.contains(&dir.display().to_string()), "{refused}");
    let missing = dir.join("uringmq-no-such-file.conf");
    assert!(load(&missing).unwrap_err().contains("uringmq-no-such-file.conf"));
    let empty = dir.join(format!("uringmq-empty-{}.conf", std::process::id()));
    std::fs::write(&empty, "").unwrap();
    assert_eq!(load(&empty), Ok(()));
    // Old files have comments in GBK, which are accepted. A value that cannot be decoded is an error.
    std::fs::write(&empty, b"# \xd6\xd0\xce\xc4\nbrokerName=a\n").unwrap();
    assert_eq!(load(&empty), Ok(()));
    std::fs::write(&empty, b"brokerName=\xd6\xd0\n").unwrap();
    assert!(load(&empty).unwrap_err().contains("line 1: brokerName"));
    std::fs::remove_file(&empty).unwrap();
}

#[test]
fn a_malformed_host_is_refused_and_an_unknown_or_loopback_one_gets_a_warning() {
    for key in ["brokerIP1", "brokerIP2"] {
        assert!(
            warnings(&format!("{key}=no.such.host"))[0].contains(&format!("{key} = 'no.such.host' does not resolve"))
        );
        for host in ["10.0.0.256", "a..b", "a;b", "${HOST}", "a:1", &"a".repeat(254)] {
            assert!(refusal(&format!("{key}={host}")).contains(key), "{host}");
        }
    }
    assert_eq!(load("brokerIP1=no.such.host").store_host(1), "10.0.0.5:1".parse().unwrap());
    assert_eq!(load("brokerIP1=2001:DB8:0::7").broker_addr(1), "[2001:db8::7]:1");
    let config = load("brokerIP1=known.host");
    assert_eq!(config.broker_addr(10911), "known.host:10911");
    assert_eq!(config.store_host(10911), "10.9.9.9:10911".parse().unwrap());
    let config = load("brokerIP1=2001:db8::7");
    assert_eq!(config.broker_addr(10911), "[2001:db8::7]:10911");
    assert_eq!(load("brokerIP1=[2001:db8::7]").broker_addr(1), "[2001:db8::7]:1");
    assert!(warnings("brokerIP1=127.0.0.1")[0].contains("cannot reach this broker"));
    let loopback_only = Machine { addresses: machine().addresses[..1].to_vec(), ..machine() };
    let (config, warned) = load_on(&loopback_only, "", None).unwrap();
    assert_eq!(config.broker_addr(10911), "127.0.0.1:10911");
    assert!(warned[0].contains("set brokerIP1"), "{warned:?}");
    assert_eq!(BrokerConfig::load_offline(None, &loopback_only).unwrap().1, [""; 0]);
}

#[test]
fn default_addresses_follow_those_that_are_configured() {
    let mut machine = machine();
    machine.addresses.push(Address { interface: "eth1".to_owned(), ip: "10.9.9.9".parse().unwrap() });
    let cases = [
        ("", "10.0.0.5", "10.0.0.5"),
        ("bindAddress=10.9.9.9", "10.9.9.9", "10.9.9.9"),
        ("brokerIP1=known.host", "known.host", "10.9.9.9"),
        ("brokerIP1=198.51.100.7", "198.51.100.7", "10.0.0.5"),
        ("brokerIP1=198.51.100.7\nbindAddress=10.9.9.9", "198.51.100.7", "10.9.9.9"),
    ];
    for (text, ip1, ip2) in cases {
        let (config, warned) = load_on(&machine, text, None).unwrap();
        assert_eq!((config.broker_ip1.as_str(), config.broker_ip2.as_str(), warned), (ip1, ip2, vec![]), "{text}");
    }
}

#[test]
fn an_advertised_family_without_a_listener_causes_a_warning() {
    assert!(warnings("brokerIP1=2001:db8::7").is_empty());
    assert!(warnings("brokerIP1=2001:db8::7\nbindAddress=10.0.0.5")[0].contains("nothing listens on IPv6"));
    assert!(warnings("brokerIP2=10.0.0.5\nbindAddress=2001:db8::7")[0].starts_with("brokerIP2 is 10.0.0.5"));
}

#[test]
fn roles_and_ids() {
    // The id 0, which is the default, is the master's. So a slave needs another.
    assert!(refusal("brokerRole=SLAVE").contains("brokerId = '0' must be above 0"));
    // A master waits for slaves if `inSyncReplicas`, which counts the master, is above 1. The
    // argument of `awaits_slaves` is the number of replicas that are in sync.
    assert!(!load("brokerRole=SLAVE\nbrokerId=1\ninSyncReplicas=2").awaits_slaves(1));
    let waits = |text| load(text).awaits_slaves(1);
    assert_eq!(["", "inSyncReplicas=2", "brokerRole=SYNC_MASTER"].map(waits), [false, true, true]);
    assert!(!waits("brokerRole=ASYNC_MASTER\ninSyncReplicas=2") && !waits("brokerRole=SYNC_MASTER\ninSyncReplicas=1"));
    assert!(
        warnings("brokerRole=SYNC_MASTER\ninSyncReplicas=2").is_empty()
            && warnings("brokerRole=ASYNC_MASTER").is_empty()
    );
    // A value that is out of range or malformed is refused with the name of its key.
    for text in ["inSyncReplicas=0", "haTransferBatchSize=0", "haTransferBatchSize=4194305", "haMasterAddress=master"] {
        assert!(refusal(text).contains(&text[..text.find('=').unwrap()]), "{text}");
    }
    // A master ignores another id, with a warning.
    let text = "brokerRole=SYNC_MASTER\nbrokerId=3";
    assert_eq!(load(text).broker_id, 0);
    assert!(warnings(text)[0].contains("brokerId 3"));
    // DLedger and RocksDB are not supported. ACL 1.0 excludes authentication, and authorization needs it.
    for text in [
        "enableDLegerCommitLog=true",
        "authenticationEnabled=true\naclEnable=true",
        "authorizationEnabled=TRUE",
        "storeType=defaultRocksDB",
    ] {
        assert!(refusal(text).contains("b.conf line"), "{text}");
    }
    let alone = refusal("enableControllerMode=true");
    assert!(alone.contains("controllerAddr") && alone.contains("blank"), "{alone}");
    // The controller assigns the role and the id, so the file's are replaced by those of a `SYNC_MASTER` until then.
    let led = load("enableControllerMode=true\ncontrollerAddr=h:1;h:2\nbrokerRole=SLAVE\nbrokerId=0");
    assert_eq!((led.role, led.controller_addr.0.len(), led.confirms()), (BrokerRole::SyncMaster, 2, true));
    // `confirms` says that consumers read only up to the confirm offset. On a master that takes `allAckInSyncStateSet`,
    // which counts only in controller mode.
    assert!(led.awaits_slaves(1) && !load("allAckInSyncStateSet=true").awaits_slaves(1));
    let confirms = |line| load(&format!("enableControllerMode=true\ncontrollerAddr=h:1\n{line}")).confirms();
    assert_eq!(
        ["inSyncReplicas=2", "inSyncReplicas=1", "allAckInSyncStateSet=false"].map(confirms),
        [true, false, false]
    );
    for text in ["controllerAddr=h", "minInSyncReplicas=0", "checkSyncStateSetPeriod=0"] {
        assert!(refusal(text).contains(&text[..text.find('=').unwrap()]), "{text}");
    }
    let dledger = refusal("enableDLegerCommitLog=true");
    assert!(dledger.contains("enableDLegerCommitLog") && dledger.contains("controller mode"), "{dledger}");
    // The same keys are accepted with values that ask for nothing unsupported. `load` panics on a refusal.
    load("aclEnable=false\nstoreType=default\nenableDLegerCommitLog=false\ninSyncReplicas=2");
}

#[test]
fn sizes_and_ratios() {
    assert!(
        refusal("mappedFileSizeCommitLog=1000000")
            .contains("mappedFileSizeCommitLog = '1000000' is not a multiple of 4096")
    );
    assert!(refusal("mappedFileSizeCommitLog=4294967296").contains("mappedFileSizeCommitLog"));
    assert!(refusal("mappedFileSizeCommitLog=0").contains("mappedFileSizeCommitLog"));
    let config = load("mappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=1001\nbatchBytesMax=5000");
    // Sizes are rounded up: 1001 to whole queue entries of 20 bytes, and 5000 to whole pages of 4096.
    assert_eq!((config.segment_bytes, config.queue_file_bytes, config.batch_bytes_max), (1 << 20, 1020, 8192));
    let text = "diskMaxUsedSpaceRatio=99\ndiskSpaceCleanForciblyRatio=1\ndiskSpaceWarningLevelRatio=95";
    let config = load(text);
    // Each ratio is clamped to its range, with a warning: 10 to 95, 30 to 85, and 35 to 90.
    assert_eq!((config.disk_max_used_percent, config.disk_force_percent, config.disk_full_percent), (95, 30, 90));
    assert_eq!(warnings(text).len(), 3);
    for text in [
        "storePathRootDir=/d\nstorePathCommitLog=/d/",
        "shards=100000",
        "brokerPermission=64",
        "bindAddress=everywhere",
        "writerCpu=-2",
        "writerConnections=2",
        "maxIndexNum=1",
    ] {
        refusal(text);
    }
    let config = load("cpuSet=1-2\nshards=0");
    assert_eq!(config.shard_count(4), 2);
    assert_eq!(load("shards=9\ncpuSet=0").shard_count(4), 9);
    let counts = |text: &str| [0, 1, 2, 3, 32].map(|cpus| load(text).shard_count(cpus));
    // By default there is one shard on up to two CPUs, and otherwise one for each CPU, up to 16.
    assert_eq!(counts(""), [1, 1, 1, 3, 16]);
    assert_eq!(counts("cpuSet=0-1"), [2; 5]);
}

#[test]
fn the_printed_configuration_reads_back_the_same() {
    let config =
        load("brokerName=b\nlistenPort=30911\nmyKey=a\\\\b\nnamesrvAddr=a:1;b:2;\ncpuSet=0-1\nuseABSLock=true");
    let text = config.to_text(4, false);
    let again = load(&text);
    assert_eq!(again.to_text(4, false), text);
    let keys: Vec<&str> = text.lines().map(|line| line.split_once('=').unwrap().0).collect();
    assert!(keys.is_sorted(), "sorted");
    for line in [
        "brokerName=b",
        "listenPort=30911",
        "haListenPort=30912",
        "namesrvAddr=a:1;b:2",
        "shards=0",
        "brokerClusterName=DefaultCluster",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}");
    }
    let important = config.to_text(4, true);
    assert_eq!(important.lines().count(), IMPORTANT.len());
    assert!(important.contains("listenPort=30911\n"));
}

#[test]
fn run_time_update_is_whole_or_nothing() {
    let config = load("configBlackList=configBlackList;brokerConfigPath;regionId\nmyKey=1");
    for text in ["traceOn=false\nbrokerConfigPath=/x", "configBlackList=a", "rocketmqHome=/x", "regionId=r"] {
        assert_eq!(config.update(text).map(|_| ()), Err(UpdateError::BlackList), "{text}");
    }
    assert_eq!(config.update("k=\\u12").map(|_| ()), Err(UpdateError::Syntax));
    let refused = config.update("traceOn=false\nfileReservedTime=abc").map(|_| ()).unwrap_err();
    assert!(refused.to_string().starts_with("fileReservedTime = 'abc' "), "{refused}");
    assert!(config.update("traceOn=false\\nregionId=x").is_err(), "no new lines by way of a value");
    assert!(config.update("flushDiskType=x").is_err());
    assert!(config.update("authenticationEnabled=true").is_err(), "only the file may change it");
    assert!(config.update("cleanResourceInterval=0").is_err(), "checked now, though it counts from the next start");

    let (new, updated) = config
        .update("traceOn=false\nlistenPort=1234\nuseABSLock=true\nmyKey=2\nnobodyKnows=1\ndiskMaxUsedSpaceRatio=99")
        .unwrap();
    assert!(!new.trace_on && config.trace_on);
    assert_eq!(new.disk_max_used_percent, 95, "clamped as at the start");
    assert_eq!(new.listen_port, 10911, "the running value stays");
    assert_eq!(new.get("listenPort", 4).as_deref(), Some("1234"), "and the next start's is shown");
    assert_eq!(new.get("nobodyKnows", 4), None);
    assert_eq!(new.get("myKey", 4).as_deref(), Some("2"));
    let effect = |key: &str| updated.set.iter().find(|row| row.0 == key).map(|row| row.1);
    assert_eq!(effect("traceOn"), Some(Effect::AtOnce));
    assert_eq!(effect("listenPort"), Some(Effect::Restart));
    assert_eq!(effect("useABSLock"), Some(Effect::Inert));
    assert_eq!(updated.ignored, ["nobodyKnows"]);
}

#[test]
fn commit_log_directories_are_a_list_with_commas() {
    let dirs = load("storePathCommitLog=/a,/b,/a/,/c\nreadOnlyCommitLogStorePaths=/b,/d").log_dirs();
    assert_eq!(dirs.writable(), [Path::new("/a"), Path::new("/c")]);
    assert_eq!(dirs.read_only(), [Path::new("/b"), Path::new("/d")]);
    assert_eq!(load("storePathCommitLog=/a,").log_dirs().all(), [Path::new("/a")]);
    let warns =
        |text: &str| warnings(text).iter().any(|warning| warning.contains("ignores readOnlyCommitLogStorePaths"));
    // The Apache broker reads the read-only directories only if `storePathCommitLog` has a comma. A trailing comma adds
    // no directory, but satisfies that rule, and so avoids the warning.
    assert!(warns("storePathCommitLog=/a\nreadOnlyCommitLogStorePaths=/b"));
    assert!(!warns("storePathCommitLog=/a,\nreadOnlyCommitLogStorePaths=/b"));
    for (text, key, why) in [
        ("storePathCommitLog=/a, /b", "storePathCommitLog", "a blank beside a comma"),
        ("readOnlyCommitLogStorePaths=/a ,/b", "readOnlyCommitLogStorePaths", "a blank beside a comma"),
        ("storePathCommitLog=,", "storePathCommitLog", "at least one directory"),
        ("storePathCommitLog=/a\nreadOnlyCommitLogStorePaths=/a", "storePathCommitLog", "at least one directory"),
        ("storePathRootDir=/d\nreadOnlyCommitLogStorePaths=/d", "readOnlyCommitLogStorePaths", "itself"),
        ("storePathCommitLog=/a,/a-next", "storePathCommitLog", "lists /a-next, where the segments of /a"),
        ("storePathCommitLog=/a/next/b,/a", "storePathCommitLog", "lists /a/next/b, where the segments of /a"),
        ("storePathRootDir=/d,e", "storePathRootDir", "contains a comma"),
    ] {
        let refused = refusal(text);
        assert!(refused.contains(key) && refused.contains(why), "{text}: {refused}");
    }
}

#[test]
fn the_replication_address_is_written_like_any_other() {
    let addr = |ip: &str| {
        let mut config = BrokerConfig::default();
        (config.broker_ip2, config.ha_listen_port) = (ip.to_owned(), 10912);
        config.ha_addr()
    };
    assert_eq!(["10.0.0.1", "::1", "[::1]"].map(addr), ["10.0.0.1:10912", "[::1]:10912", "[::1]:10912"]);
}

/// Warnings, errors and reports know a secret only by its key's name.
#[test]
fn every_key_whose_value_is_masked_is_a_secret_by_name() {
    use uringmq_config::settings::listed::Listed;
    use uringmq_config::settings::security::{HIDDEN, is_secret};
    let mut config = BrokerConfig::default();
    for (key, _) in config.rows() {
        let _ = config.assign(key, "text"); // most keys refuse it
    }
    let masked = Vec::from_iter(config.rows().into_iter().filter(|(_, value)| value == HIDDEN).map(|(key, _)| key));
    assert!(masked.contains(&"metricsToken"), "{masked:?}");
    assert_eq!(masked.into_iter().find(|key| !is_secret(key)), None);
}

/// The value that `getBrokerConfig` shows for `key`.
pub(super) fn value(text: &str, key: &str) -> String {
    load(text).get(key, 4).unwrap_or_else(|| panic!("{key} is not listed"))
}

/// The lines that turn on controller mode.
pub(super) const CONTROLLED: &str = "enableControllerMode=true\ncontrollerAddr=h:1\n";

/// A *doubtful* value is valid, but probably not what the operator meant, such as a name that includes a comment.
#[test]
fn a_doubtful_or_refused_value_names_its_line_and_its_cause() {
    for (line, cause) in [
        ("brokerName=broker-a #master", "the comment '#master'"),
        ("brokerName=\"broker-a\"", "quotes"),
        ("brokerClusterName=a/b", "'/'"),
        ("storePathRootDir=/data/store  # disk 2", "the comment '# disk 2'"),
        ("storePathRootDir=~/store", "'~'"),
        ("storePathRootDir=${user.home}/store", "variable"),
        ("namesrvAddr=${NAMESRV}:9876", "variable"),
        ("listenPort=10911 # default", "the comment '# default'"),
        ("flushDiskType='SYNC_FLUSH'", "quotes"),
        ("configManagerVersion=v2", "rocksDBConfigToJson"),
        ("forceVerifyPropCRC=true", "checksum"),
        ("storePathRootDir=/data/store\\\nbrokerId=1", "another key"),
        ("storePathRootDir=/data/store#存储路径", "comment"),
        ("storePathRootDir=D:\\rocketmq", "backslash"),
        ("brokerName=%COMPUTERNAME%", "variable"),
        ("\u{a0}aclEnable=true", "not supported"),
        ("namesrvAddr=http://mq:9876", "is a URL"),
        ("namesrvAddr=mq：9876", "not ASCII"),
        ("brokerIP1=127.0.0.1:10911", "listenPort"),
        ("mappedFileSizeCommitLog=1G", "8192 to 2147479552"),
    ] {
        let refused = refusal(line);
        let (key, _) = line.split_once('=').unwrap();
        assert!(refused.contains(&format!("b.conf line 1: {key} = ")), "{line}: {refused}");
        assert!(refused.contains(cause), "{line}: {refused}");
    }
}

#[test]
fn a_range_takes_its_ends_and_nothing_beyond() {
    for (key, least, most) in [
        ("brokerPermission", 0_i64, 7_i64),
        ("maxTopicLength", 1, 127),
        ("maxErrorRateOfBloomFilter", 1, 99),
        ("timerPrecisionMs", 1, 60_000),
        ("timerMaxDelaySec", 0, 2_147_483_647),
        ("timerRollWindowSlot", 2, 604_740),
        ("mappedFileSizeTimerLog", 68, 2_147_483_647),
        ("memberGraceMillis", 0, 3_600_000),
        ("mappedFileSizeCommitLog", 8192, 2_147_479_552),
        ("asyncFlushRingBytes", 65_536, 268_435_456),
        ("accessMessageInMemoryMaxRatio", 0, 255),
        ("haTransferBatchSize", 1, 4_194_304),
        ("writerConnections", -1, 1),
        ("grpcPort", -1, 65_535),
        ("grpcThreads", 0, 1024),
        ("defaultInvisibleTimeMills", 3000, 43_200_000),
        ("renewMaxTimeMillis", 0, 259_200_000),
        ("minInvisibleTimeMillsForRecv", 0, 43_200_000),
    ] {
        for inside in [least, most] {
            assert_eq!(value(&format!("{key}={inside}"), key), inside.to_string(), "{key}");
        }
        for outside in [least - 1, most + 1] {
            let refused = refusal(&format!("{key}={outside}"));
            assert!(refused.contains(&format!("{key} = '{outside}'")), "{refused}");
        }
    }
}

#[test]
fn a_clamped_or_capped_value_is_replaced_with_a_warning() {
    for (key, written, used) in [
        ("reviveQueueNum", "0", "1"),
        ("reviveQueueNum", "1000", "999"),
        ("defaultTopicQueueNums", "65537", "65536"),
        ("maxMessageSize", "267386881", "267386880"),
        ("diskMaxUsedSpaceRatio", "9", "10"),
        ("diskSpaceCleanForciblyRatio", "86", "85"),
        ("diskSpaceWarningLevelRatio", "34", "35"),
        ("diskRefuseEarlyRatio", "96", "95"),
        ("tieredStoreGroupCommitTimeout", "99", "100"),
        ("tieredStoreGroupCommitTimeout", "3600001", "3600000"),
    ] {
        let line = format!("{key}={written}");
        assert_eq!(value(&line, key), used, "{line}");
        assert!(warnings(&line)[0].contains(&format!("{used} is used")), "{line}");
    }
}

#[test]
fn a_request_changes_a_key_at_once_or_at_the_next_start() {
    let config = load("");
    for (key, wanted, effect) in [
        ("brokerPermission", "4", Effect::AtOnce),
        ("autoCreateTopicEnable", "false", Effect::AtOnce),
        ("maxMessageSize", "65536", Effect::AtOnce),
        ("maxTopics", "10", Effect::AtOnce),
        ("sendRateByTopic", "Orders:5000", Effect::AtOnce),
        ("brokerName", "other", Effect::Restart),
        ("flushDiskType", "ASYNC_FLUSH", Effect::Restart),
        ("maxConnections", "10", Effect::Restart),
        ("enableLmq", "true", Effect::Restart),
        ("grpcPort", "8081", Effect::Restart),
    ] {
        let (after, updated) = config.update(&format!("{key}={wanted}")).unwrap();
        assert_eq!(updated.set, [(key.to_owned(), effect)]);
        assert_eq!(after.get(key, 4).as_deref(), Some(wanted));
        let is_running = after.rows().contains(&(key, wanted.to_owned()));
        assert_eq!(is_running, effect == Effect::AtOnce, "{key}");
    }
}

#[test]
fn a_request_cannot_change_a_key_that_is_only_for_the_file() {
    let config = load("");
    for line in [
        "storePathRootDir=/elsewhere",
        "storePathCommitLog=/elsewhere",
        "readOnlyCommitLogStorePaths=/elsewhere",
        "operationLogPath=/elsewhere",
        "tieredStoreUrl=file:///tier",
        "objectStoreSecretKey=other",
        "consoleEnable=false",
        "consolePassword=other",
        "metricsToken=a-token-of-sufficient-length",
        "nodeAddresses=10.0.0.1",
        "tls.server.mode=disabled",
        "aclEnable=true",
        "authenticationWhitelist=10",
    ] {
        assert!(config.update(line).is_err(), "{line}");
    }
}

#[test]
fn the_frame_limit_is_16_mib_or_the_largest_message_and_1_mib() {
    const MIB: usize = 1 << 20;
    for (message_mib, frame_mib) in [(1, 16), (15, 16), (16, 17), (255, 256)] {
        let config = load(&format!("maxMessageSize={}", message_mib * MIB));
        assert_eq!(config.frame_bytes_max(), frame_mib * MIB, "{message_mib}");
    }
}

#[test]
fn light_queues_need_both_keys() {
    for (text, is_on) in [
        ("", false),
        ("enableLmq=true", false),
        ("enableMultiDispatch=true", false),
        ("enableLmq=true\nenableMultiDispatch=true", true),
    ] {
        assert_eq!(load(text).light_queues(), is_on, "{text}");
    }
}

#[test]
fn the_ring_is_used_unless_sync_flush_is_written() {
    for (text, uses_ring) in [
        ("", false),
        ("flushDiskType=ASYNC_FLUSH", false),
        ("asyncFlushAck=MEMORY", true),
        ("asyncFlushAck=MEMORY\nflushDiskType=ASYNC_FLUSH", true),
        ("asyncFlushAck=MEMORY\nflushDiskType=SYNC_FLUSH", false),
    ] {
        assert_eq!(load(text).uses_ring(), uses_ring, "{text}");
    }
}

#[test]
fn the_role_and_the_quorums_call_for_replicas() {
    for (mode, text, wanted) in [
        ("", "", 1),
        ("", "totalReplicas=3", 3),
        ("", "inSyncReplicas=3", 3),
        ("", "brokerRole=ASYNC_MASTER\ninSyncReplicas=3", 1),
        ("", "brokerRole=SYNC_MASTER", 2),
        ("", "brokerRole=SYNC_MASTER\ninSyncReplicas=3\ntotalReplicas=2", 3),
        (CONTROLLED, "", 1),
        (CONTROLLED, "inSyncReplicas=2", 2),
        (CONTROLLED, "minInSyncReplicas=2\ntotalReplicas=3", 3),
    ] {
        assert_eq!(load(&format!("{mode}{text}")).wanted_replicas(), wanted, "{mode}{text}");
    }
}

#[test]
fn missing_slaves_make_a_send_wait_fail_or_need_fewer_copies() {
    const ACTING: &str = "enableSlaveActingMaster=true";
    const AUTO: &str = "enableSlaveActingMaster=true\nenableAutoInSyncReplicas=true\nminInSyncReplicas=2";
    for (text, in_sync, copies, is_refused) in [
        ("", 1, 3, false),
        ("enableAutoInSyncReplicas=true", 1, 3, false),
        (ACTING, 3, 3, false),
        (ACTING, 2, 3, true),
        (AUTO, 4, 3, false),
        (AUTO, 2, 2, false),
        (AUTO, 1, 2, true),
        (CONTROLLED, 3, 3, false),
        (CONTROLLED, 2, 3, true),
    ] {
        let config = load(&format!("brokerRole=SYNC_MASTER\ninSyncReplicas=3\n{text}"));
        assert_eq!(config.copies(in_sync), copies, "{in_sync} in sync with {text}");
        assert_eq!(config.too_few(in_sync), is_refused, "{in_sync} in sync with {text}");
    }
}
