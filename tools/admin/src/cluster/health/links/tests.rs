use super::*;
use crate::cluster::health::State;

const HOSTS: [&str; 3] = ["mq1", "mq2", "mq3"];
const PORTS: [u16; 5] = [9876, 9877, 10911, 10912, 8081];

/// The report of a node whose packets to these hosts and ports are dropped.
pub(crate) fn report(host: &str, broken: &[(&str, u16)]) -> NodeLinks {
    let mut links = NodeLinks {
        host: host.to_owned(),
        peers: HOSTS.map(str::to_owned).to_vec(),
        ports: PORTS.to_vec(),
        ..NodeLinks::default()
    };
    for &(host, port) in broken {
        let fault = BrokenLink {
            host: host.to_owned(),
            port,
            error: "why".to_owned(),
            is_for_clients: port == 8081,
            ..BrokenLink::default()
        };
        links.broken.push(fault);
    }
    links
}

fn dropped(host: &str, broken: &[(&str, u16)]) -> Report {
    Report::Made(report(host, broken))
}

fn refused(host: &str, broken: &[(&str, u16)]) -> Report {
    let mut links = report(host, broken);
    for fault in &mut links.broken {
        fault.is_refused = true;
    }
    Report::Made(links)
}

fn missing() -> Report {
    Report::Missing("silent".to_owned())
}

fn all_ports_of(host: &str) -> [(&str, u16); 5] {
    PORTS.map(|port| (host, port))
}

fn verdict(reports: &[Report; 3]) -> Verdict {
    judge(&Vec::from_iter(HOSTS.into_iter().zip(reports)))
}

fn lines(reports: &[Report; 3], state: State) -> Vec<String> {
    let checks = verdict(reports).checks.into_iter().filter(|check| check.state == state);
    checks.map(|check| format!("{}: {}", check.subject, check.finding)).collect()
}

#[test]
fn intact_links_pass() {
    let reports = HOSTS.map(|host| dropped(host, &[]));
    assert_eq!(lines(&reports, State::Ok).len(), 3);
    let verdict = verdict(&reports);
    assert!(verdict.checks.len() == 3 && verdict.misjudged.is_empty() && !verdict.hinders_probes);
}

#[test]
fn a_host_that_its_peers_cannot_reach_is_the_only_one_named() {
    for port in PORTS {
        let reports = [dropped("mq1", &[("mq3", port)]), dropped("mq2", &[("mq3", port)]), dropped("mq3", &[])];
        assert_eq!(
            lines(&reports, State::Fail),
            [format!("node mq3: mq3:{port} cannot be reached from its peers: why")]
        );
    }
}

#[test]
fn a_host_that_cannot_reach_its_peers_is_the_only_one_named() {
    let broken = [("mq1", 9877), ("mq3", 9877), ("mq1", DNS_PORT), ("mq2", DNS_PORT), ("mq3", DNS_PORT)];
    let reports = [dropped("mq1", &[]), dropped("mq2", &broken), dropped("mq3", &[])];
    assert_eq!(
        lines(&reports, State::Fail),
        [
            "node mq2: cannot reach port 9877 of its peers: why",
            "node mq2: cannot resolve its peers (DNS, port 53): why"
        ]
    );
    assert_eq!(verdict(&reports).misjudged, HOSTS);
}

#[test]
fn a_single_link_names_both_ends() {
    let reports = [dropped("mq1", &[("mq3", 10912)]), dropped("mq2", &[]), dropped("mq3", &[])];
    assert_eq!(lines(&reports, State::Fail), ["nodes mq1 and mq3: mq1 cannot reach mq3:10912: why"]);
}

#[test]
fn links_in_both_directions_add_up_to_one_host() {
    let reports = [dropped("mq1", &[("mq3", 9876)]), dropped("mq2", &[]), dropped("mq3", &[("mq2", 9877)])];
    assert_eq!(
        lines(&reports, State::Fail),
        ["node mq3: mq3:9876 cannot be reached from mq1: why", "node mq3: cannot reach port 9877 of mq2: why"]
    );
}

#[test]
fn the_last_running_node_is_not_blamed_for_two_that_are_down() {
    let reports = [refused("mq1", &[all_ports_of("mq2"), all_ports_of("mq3")].concat()), missing(), missing()];
    let verdict = verdict(&reports);
    let blamed = Vec::from_iter(verdict.checks.iter().map(|check| (check.subject.as_str(), check.remedy)));
    assert_eq!(blamed, [("node mq2", Some(START)), ("node mq3", Some(START))]);
    assert!(verdict.misjudged.is_empty() && !verdict.hinders_probes);
}

#[test]
fn a_client_on_the_faulty_host_does_not_take_the_others_for_down() {
    let reports = [dropped("mq1", &[("mq2", 9876), ("mq3", 9876)]), missing(), missing()];
    assert_eq!(lines(&reports, State::Fail), ["node mq1: cannot reach port 9876 of its peers: why"]);
    assert_eq!(lines(&reports, State::Unchecked).len(), 2);
}

#[test]
fn a_node_that_cannot_reach_itself_counts_only_if_a_peer_agrees() {
    let alone = [dropped("mq1", &[("mq1", 8081)]), dropped("mq2", &[]), dropped("mq3", &[])];
    assert_eq!(lines(&alone, State::Ok).len(), 3);
    let two_starting = HOSTS.map(|host| refused(host, &[("mq2", 10911), ("mq3", 10911)]));
    let subjects = verdict(&two_starting).checks.into_iter().map(|check| check.subject);
    assert_eq!(Vec::from_iter(subjects), ["node mq2", "node mq3"]);
}

#[test]
fn a_port_that_only_one_node_has_is_unchecked() {
    let mut other = report("mq3", &[("mq1", 8082), ("mq2", 8082)]);
    other.ports[4] = 8082;
    let reports = [dropped("mq1", &[("mq3", 8081)]), dropped("mq2", &[("mq3", 8081)]), Report::Made(other)];
    assert!(lines(&reports, State::Fail).is_empty());
    assert_eq!(
        lines(&reports, State::Unchecked),
        ["node mq3: not checked: port 8082: its peers are configured with other ports"]
    );
}

#[test]
fn a_node_that_waits_is_named_with_its_reason_and_not_for_its_closed_ports() {
    let closed = [("mq3", 9877), ("mq3", 10911)];
    let Report::Made(mut waiting) = refused("mq3", &closed) else { unreachable!() };
    waiting.waits_for = Some("its peers".to_owned());
    let reports = [refused("mq1", &closed), refused("mq2", &closed), Report::Made(waiting)];
    let verdict = judge(&Vec::from_iter(HOSTS.into_iter().zip(&reports)));
    let failures = verdict.checks.iter().filter(|check| check.state == State::Fail);
    let failures = Vec::from_iter(failures.map(|check| format!("{}: {}", check.subject, check.finding)));
    assert_eq!(failures, ["node mq3: runs, but waits: its peers"]);
}
