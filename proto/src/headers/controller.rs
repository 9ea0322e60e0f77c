//! Headers for requests to a controller and for its notifications to brokers. `BROKER_HEARTBEAT` uses the same header
//! for controllers and NameServers, and is defined with the NameServer requests.
use crate::headers::header;

/// The `broker_id` in [`ElectMaster`] when an operator or a controller requests the election, leaving the choice to the
/// controller.
pub const NO_BROKER_ID: i64 = -1;
/// UringMQ only: the `confirmOffset` in the heartbeats of a broker whose commit log may have lost its tail. Apache's
/// brokers send nothing below -1, and Apache's controller does not use this field in elections.
pub const UNVERIFIED_LOG: i64 = -2;

/// UringMQ only: an extra field of [`ElectMaster`] with which the master resigns. Its value is the number of other
/// replicas that must be alive for the controller to accept the resignation.
pub const RESIGN_IF_ALIVE: &str = "resignIfAlive";

/// UringMQ only: the longest time that a master takes for `PREPARE_HAND_OVER`.
pub const HAND_OVER_PREPARATION_MS: u64 = 1000;

/// The maximum number of controllers in a group.
pub const CONTROLLERS_MAX: usize = 15;
/// The default of `wait_seconds` in [`ChangeControllerMembers`].
pub const CHANGE_WAIT_SECONDS: i64 = 30;
/// UringMQ only: a response field of `CONTROLLER_REGISTER_BROKER` and `CONTROLLER_GET_REPLICA_INFO` with the addresses
/// of all controllers, separated by `;`. It is present once the membership of the controller group has changed.
pub const CONTROLLER_MEMBERS: &str = "controllerMembers";

header! {
    /// Header of `CONTROLLER_CHANGE_MEMBERS`. With both `add` and `remove`, one controller replaces the other.
    pub struct ChangeControllerMembers<'c> {
        /// The id and address of the controller to add, such as `n3-host:port`.
        add: Option<&'c str> = "add",
        /// The id of the controller to remove, such as `n0`.
        remove: Option<&'c str> = "remove",
        /// How long to wait for the new controller to catch up with the Raft log and to receive the brokers'
        /// heartbeats.
        wait_seconds: i64 = "waitSeconds" or CHANGE_WAIT_SECONDS,
        /// Skips the wait for the brokers' heartbeats.
        force: bool = "force" or false,
    }
    /// Header of `CONTROLLER_ALTER_SYNC_STATE_SET`. The body is the new [`crate::body::controller::SyncStateSet`], with
    /// the epoch of the set that it replaces.
    pub struct AlterSyncStateSet<'c> {
        broker_name: &'c str = "brokerName",
        master_broker_id: i64 = "masterBrokerId",
        master_epoch: i32 = "masterEpoch",
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// Header of `CONTROLLER_ELECT_MASTER`.
    pub struct ElectMaster<'c> {
        cluster_name: &'c str = "clusterName" or "",
        broker_name: &'c str = "brokerName",
        /// The requesting or designated broker, or [`NO_BROKER_ID`] if there is none.
        broker_id: i64 = "brokerId" or NO_BROKER_ID,
        /// If set, only `broker_id` may be elected.
        designate_elect: bool = "designateElect" or false,
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// Header of `CONTROLLER_REGISTER_BROKER`.
    pub struct RegisterToController<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
        broker_id: i64 = "brokerId",
        broker_address: &'c str = "brokerAddress",
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// Header of `CONTROLLER_GET_REPLICA_INFO`.
    pub struct GetReplicaInfo<'c> {
        broker_name: &'c str = "brokerName",
    }
    /// Header of `NOTIFY_BROKER_ROLE_CHANGED`, a one-way request to a broker. The body is the SyncStateSet.
    pub struct NotifyBrokerRoleChanged<'c> {
        master_address: Option<&'c str> = "masterAddress",
        master_epoch: Option<i32> = "masterEpoch",
        sync_state_set_epoch: Option<i32> = "syncStateSetEpoch",
        master_broker_id: Option<i64> = "masterBrokerId",
    }
    /// Header of `CLEAN_BROKER_DATA`.
    pub struct CleanBrokerData<'c> {
        cluster_name: Option<&'c str> = "clusterName",
        broker_name: &'c str = "brokerName",
        /// Broker ids separated by `;`. If absent, the whole broker group is removed.
        broker_controller_ids_to_clean: Option<&'c str> = "brokerControllerIdsToClean",
        clean_living_broker: bool = "isCleanLivingBroker" or false,
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// Header of `CONTROLLER_GET_NEXT_BROKER_ID`.
    pub struct GetNextBrokerId<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
    }
    /// Header of `CONTROLLER_APPLY_BROKER_ID`.
    pub struct ApplyBrokerId<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
        applied_broker_id: i64 = "appliedBrokerId",
        /// A token of the form `address;timestamp`. The broker generates it once, which makes retries of the request
        /// idempotent.
        register_check_code: &'c str = "registerCheckCode",
    }
}
