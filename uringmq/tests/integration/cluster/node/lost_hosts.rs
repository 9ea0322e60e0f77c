//! A group loses most of its hosts for good. [`super`] explains the hosts and the notation `@1`.
use super::{FIRST, Hosts};

#[test]
fn doctor_names_the_way_back_after_two_of_three_hosts_are_lost() {
    let mut hosts = Hosts::new("node-lost-hosts");
    hosts.start(&FIRST);
    hosts.check();
    hosts.wipe(2);
    hosts.wipe(3);
    let said = hosts.await_failure("doctor", "2 of 3 are down");
    assert!(said.contains("acceptLoss") && said.contains("electMaster HOST"), "{said}");

    hosts.dissolve(&[1]);
    for host in [1, 4, 5] {
        hosts.launch_with(host, &format!("--address @{host} --peers @1,@4,@5"));
    }
    let said = hosts.await_failure("doctor", "its controllers wait for the former replicas");
    assert!(said.contains(&hosts.expand("@2:10911")) && said.contains("electMaster HOST"), "{said}");
    hosts.admin("electMaster @1");
    hosts.await_ready(&[1, 4, 5]);
    hosts.check();
}
