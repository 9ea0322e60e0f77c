use crate::config::tests::{CONTROLLED, load};

const AUTO: &str = "brokerRole=SYNC_MASTER\nenableAutoInSyncReplicas=true\n";

#[test]
fn settings_that_let_one_failure_lose_messages_get_their_remedy() {
    for (mode, text, remedy) in [
        ("", "", "set brokerRole=SYNC_MASTER and inSyncReplicas=2"),
        ("", "brokerRole=ASYNC_MASTER\ninSyncReplicas=2", "set brokerRole=SYNC_MASTER"),
        ("", "brokerRole=SYNC_MASTER\ninSyncReplicas=1", "inSyncReplicas=2"),
        (AUTO, "enableSlaveActingMaster=true", "set minInSyncReplicas=2"),
        (CONTROLLED, "", "set minInSyncReplicas=2"),
        (CONTROLLED, "inSyncReplicas=1", "set allAckInSyncStateSet=true"),
        (CONTROLLED, "allAckInSyncStateSet=false\nminInSyncReplicas=2", "set allAckInSyncStateSet=true"),
    ] {
        let loss = load(&format!("{mode}{text}")).loss_in_group();
        assert!(loss.is_some_and(|loss| loss.contains(remedy)), "{mode}{text}: {loss:?}");
    }
}

#[test]
fn settings_that_always_keep_two_copies_are_safe() {
    for (mode, text) in [
        ("", "brokerRole=SYNC_MASTER"),
        ("", "inSyncReplicas=2"),
        ("", "brokerRole=SYNC_MASTER\nenableSlaveActingMaster=true"),
        (AUTO, ""),
        (AUTO, "enableSlaveActingMaster=true\nminInSyncReplicas=2"),
        (CONTROLLED, "inSyncReplicas=2"),
        (CONTROLLED, "minInSyncReplicas=2"),
    ] {
        assert_eq!(load(&format!("{mode}{text}")).loss_in_group(), None, "{mode}{text}");
    }
}
