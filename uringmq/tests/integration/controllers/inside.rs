//! Tests a controller embedded in a NameServer (enableControllerInNamesrv).
//!
//! The keys that name a controller's Raft group begin with `controllerDLeger`. That is Apache's spelling, after its
//! Raft library DLedger.
use crate::common::controllers::{apply_id, await_leader};
use crate::common::{Process, test_dir};
use std::net::SocketAddr;
use uringmq_kit::{Client, free_port};
use uringmq_proto::codes::{request, response};

/// The cluster in which [`apply_id`] registers its simulated brokers.
const CLUSTER: &str = "c";

#[test]
fn a_name_server_and_its_controller_are_one_process_with_one_file() {
    let mut process = Process::new("namesrv", test_dir("controller-inside"));
    let (namesrv_port, controller_port) = (free_port(), free_port());
    // `myKey` is a key that neither server knows.
    let conf_without_peers = format!(
        "listenPort={namesrv_port}\nkvConfigPath={}\nenableControllerInNamesrv=true\nmyKey=1\n",
        process.dir.join("kv.json").display()
    );
    let refusal = process.start(&conf_without_peers).expect_err("the start must fail without the controller's peers");
    assert!(refusal.contains("controllerDLegerPeers = '' is missing"), "{refusal}");

    let conf = format!(
        "{conf_without_peers}controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-127.0.0.1:{controller_port}\n\
         controllerDLegerSelfId=n0\ncontrollerStorePath={}\n",
        process.store().display()
    );
    let log_bytes_before = process.log().len();
    process.start(&conf).expect("the start succeeds with the peers");
    let controller_addr = SocketAddr::from(([127, 0, 0, 1], controller_port));
    await_leader(&[controller_addr]);
    let mut controller = Client::connect(controller_addr);
    apply_id(&mut controller, "broker-a", 1, "127.0.0.1:1");
    // An update is saved in the configuration file, and only the NameServer may write the file that the two share.
    assert_eq!(
        controller.call(request::UPDATE_CONTROLLER_CONFIG, &[], b"scanInactiveMasterInterval=4000").code,
        response::NO_PERMISSION,
        "an embedded controller refuses updates of its configuration"
    );
    let mut name_server = Client::connect(SocketAddr::from(([127, 0, 0, 1], namesrv_port)));
    name_server.ok(request::GET_BROKER_CLUSTER_INFO, &[], b"");
    assert_eq!(
        name_server.call(request::CONTROLLER_GET_METADATA_INFO, &[], b"").code,
        response::REQUEST_CODE_NOT_SUPPORTED,
        "the NameServer's port serves no controller requests"
    );
    // A key counts as unknown only if neither server knows it.
    let log = process.log().split_off(log_bytes_before);
    assert!(log.contains("myKey is not a known key") && !log.contains("controllerDLegerPeers is not"), "{log}");

    // The controller's state survives a restart: id 1 is still taken.
    assert!(process.stop().success(), "{}", process.log());
    process.start(&conf).expect("the restart succeeds");
    await_leader(&[controller_addr]);
    let next = Client::connect(controller_addr).ok(
        request::CONTROLLER_GET_NEXT_BROKER_ID,
        &[("clusterName", CLUSTER), ("brokerName", "broker-a")],
        b"",
    );
    assert_eq!(next.get("nextBrokerId"), Some("2"));
}
