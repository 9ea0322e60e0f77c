use crate::config::tests::{CONTROLLED, load, refusal, value, warnings};

#[test]
fn a_key_that_is_not_written_follows_those_that_are() {
    for (text, key, implied) in [
        ("", "authorizationEnabled", "false"),
        ("authenticationEnabled=true", "authorizationEnabled", "true"),
        ("authenticationEnabled=true\nauthorizationEnabled=false", "authorizationEnabled", "false"),
        ("", "flushDiskType", "SYNC_FLUSH"),
        ("asyncFlushAck=MEMORY", "flushDiskType", "ASYNC_FLUSH"),
        ("asyncFlushAck=MEMORY\nflushDiskType=SYNC_FLUSH", "flushDiskType", "SYNC_FLUSH"),
        ("", "inSyncReplicas", "1"),
        ("brokerRole=SYNC_MASTER", "inSyncReplicas", "2"),
        ("brokerRole=SYNC_MASTER\ninSyncReplicas=1", "inSyncReplicas", "1"),
        ("inSyncReplicas=3", "minInSyncReplicas", "1"),
        ("listenPort=2000", "haListenPort", "2001"),
        ("listenPort=2000\nhaListenPort=0", "haListenPort", "2001"),
        ("listenPort=65535\nhaListenPort=3000", "haListenPort", "3000"),
        ("brokerName=", "brokerName", "host-a"),
        ("storePathRootDir=", "storePathRootDir", "/home/mq/store"),
        ("storePathRootDir=/d,e\nstorePathCommitLog=/log", "storePathCommitLog", "/log"),
    ] {
        assert_eq!(value(text, key), implied, "{key} with {text}");
    }
}

#[test]
fn in_controller_mode_a_written_number_of_copies_keeps_its_meaning() {
    for (text, all_acknowledge, min_in_sync) in [
        ("", true, 1),
        ("brokerRole=SYNC_MASTER", true, 1),
        ("inSyncReplicas=1", false, 1),
        ("inSyncReplicas=2", true, 2),
        ("inSyncReplicas=3\nminInSyncReplicas=2", true, 2),
        ("inSyncReplicas=1\nallAckInSyncStateSet=true", true, 1),
        ("inSyncReplicas=2\nallAckInSyncStateSet=true", true, 1),
        ("inSyncReplicas=2\nallAckInSyncStateSet=false", false, 1),
    ] {
        let config = load(&format!("{CONTROLLED}{text}"));
        assert_eq!(config.all_in_sync(), all_acknowledge, "{text}");
        assert_eq!(config.min_in_sync_replicas, min_in_sync, "{text}");
    }
}

#[test]
fn sizes_are_rounded_up_to_whole_units() {
    for (key, written, used) in [
        ("mappedFileSizeConsumeQueue", "1", "20"),
        ("mappedFileSizeConsumeQueue", "20", "20"),
        ("mappedFileSizeConsumeQueue", "21", "40"),
        ("mappedFileSizeConsumeQueue", "2147483639", "2147483640"),
        ("mapperFileSizeBatchConsumeQueue", "1", "46"),
        ("mapperFileSizeBatchConsumeQueue", "46", "46"),
        ("mapperFileSizeBatchConsumeQueue", "47", "92"),
        ("batchBytesMax", "1", "4096"),
        ("batchBytesMax", "4096", "4096"),
        ("batchBytesMax", "4097", "8192"),
    ] {
        assert_eq!(value(&format!("{key}={written}"), key), used, "{key}={written}");
    }
}

#[test]
fn a_value_that_contradicts_another_is_refused_by_its_key() {
    for (text, key) in [
        ("brokerClusterName=", "brokerClusterName"),
        ("listenPort=1", "listenPort"),
        ("brokerRole=SLAVE\nbrokerId=-1", "brokerId"),
        ("haMasterAddress=master:0", "haMasterAddress"),
        ("mappedFileSizeCommitLog=8193", "mappedFileSizeCommitLog"),
        ("forceVerifyPropCRC=true\nenabledAppendPropCRC=false", "forceVerifyPropCRC"),
        ("aclEnable=true\nauthenticationEnabled=true", "aclEnable"),
        ("memoryLimitBytes=33554431", "memoryLimitBytes"),
    ] {
        let refused = refusal(text);
        assert!(refused.contains(&format!("{key} = '")), "{text}: {refused}");
    }
}

#[test]
fn values_that_fit_together_cause_no_warning() {
    for text in [
        "listenPort=3",
        "brokerRole=SLAVE\nbrokerId=1\nhaMasterAddress=master:10912",
        "mappedFileSizeCommitLog=12288",
        "forceVerifyPropCRC=true\nenabledAppendPropCRC=true",
        "mappedFileSizeConsumeQueueExt=0",
        "enableConsumeQueueExt=true",
        "memoryLimitBytes=33554432",
        "configManagerVersion=v1",
    ] {
        assert_eq!(warnings(text), [""; 0], "{text}");
    }
}
