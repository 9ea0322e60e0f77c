//! Headers for requests to a controller and for its notifications to brokers. `BROKER_HEARTBEAT` uses the same header for controllers
//! and NameServers, and is defined with the NameServer requests.
use crate::headers::header;

/// In `broker_id` of [`ElectMaster`]: an operator or a controller asks, the controller chooses.
pub const NO_BROKER_ID: i64 = -1;
/// UringMQ only: the `confirmOffset` in the heartbeats of a broker whose log may have lost its end. Apache's brokers
/// send nothing below -1, and Apache's controller does not elect by this field.
pub const UNVERIFIED_LOG: i64 = -2;

/// UringMQ only: a field of [`ElectMaster`] by which the master resigns, if so many other replicas are alive.
pub const RESIGN_IF_ALIVE: &str = "resignIfAlive";

/// UringMQ only: the longest time that a master takes for `PREPARE_HAND_OVER`.
pub const HAND_OVER_PREPARATION_MS: u64 = 1000;

/// The most controllers of one group.
pub const CONTROLLERS_MAX: usize = 15;
/// The default of `wait_seconds` in [`ChangeControllerMembers`].
pub const CHANGE_WAIT_SECONDS: i64 = 30;
/// UringMQ only: a field of the responses to 1003 and 1004 with the addresses of all controllers, separated by `;`. It is present once
/// the members of the group have changed.
pub const CONTROLLER_MEMBERS: &str = "controllerMembers";

header! {
    /// 31011. With both `add` and `remove`, one controller replaces the other.
    pub struct ChangeControllerMembers<'c> {
        /// As `n3-host:port`.
        add: Option<&'c str> = "add",
        /// As `n0`.
        remove: Option<&'c str> = "remove",
        /// How long the new controller may take to get the log and the brokers' heartbeats.
        wait_seconds: i64 = "waitSeconds" or CHANGE_WAIT_SECONDS,
        /// Do not wait for the heartbeats.
        force: bool = "force" or false,
    }
    /// 1001; the body is a [`crate::body::controller::SyncStateSet`] with the epoch that it is to replace.
    pub struct AlterSyncStateSet<'c> {
        broker_name: &'c str = "brokerName",
        master_broker_id: i64 = "masterBrokerId",
        master_epoch: i32 = "masterEpoch",
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// 1002.
    pub struct ElectMaster<'c> {
        cluster_name: &'c str = "clusterName" or "",
        broker_name: &'c str = "brokerName",
        /// [`NO_BROKER_ID`] when no broker asks.
        broker_id: i64 = "brokerId" or NO_BROKER_ID,
        /// That broker or none.
        designate_elect: bool = "designateElect" or false,
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// 1003.
    pub struct RegisterToController<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
        broker_id: i64 = "brokerId",
        broker_address: &'c str = "brokerAddress",
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// 1004.
    pub struct GetReplicaInfo<'c> {
        broker_name: &'c str = "brokerName",
    }
    /// 1008, to a broker, one-way; the body is the SyncStateSet.
    pub struct NotifyBrokerRoleChanged<'c> {
        master_address: Option<&'c str> = "masterAddress",
        master_epoch: Option<i32> = "masterEpoch",
        sync_state_set_epoch: Option<i32> = "syncStateSetEpoch",
        master_broker_id: Option<i64> = "masterBrokerId",
    }
    /// 1011.
    pub struct CleanBrokerData<'c> {
        cluster_name: Option<&'c str> = "clusterName",
        broker_name: &'c str = "brokerName",
        /// Ids separated by `;`; absent: the whole group.
        broker_controller_ids_to_clean: Option<&'c str> = "brokerControllerIdsToClean",
        clean_living_broker: bool = "isCleanLivingBroker" or false,
        invoke_ms: Option<i64> = "invokeTime",
    }
    /// 1012.
    pub struct GetNextBrokerId<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
    }
    /// 1013.
    pub struct ApplyBrokerId<'c> {
        cluster_name: &'c str = "clusterName",
        broker_name: &'c str = "brokerName",
        applied_broker_id: i64 = "appliedBrokerId",
        /// `address;ms`: made once by the broker, so that it may repeat its request.
        register_check_code: &'c str = "registerCheckCode",
    }
}
