use super::*;
use crate::config::ConfigError;
use crate::config::tests::{load, machine, refusal, warnings};
use std::path::Path;

/// Loads `text` as it is, without a `bindAddress` of the test's.
fn load_as_written(text: &str) -> Result<BrokerConfig, ConfigError> {
    BrokerConfig::from_text(Some(Path::new("b.conf")), text, None, &machine()).map(|(config, _)| config)
}

#[test]
fn a_host_is_an_address_or_a_name() {
    for host in ["10.0.0.1", "::1", "[2001:db8::7]", "mq1", "broker-0.internal", "my_host", "mq.example.com."] {
        assert_eq!(check_host(host), Ok(()), "{host}");
    }
    for host in ["", ".", ".mq", "mq..com", "10.0.0", "10.0.0.256", "mq 1", "mq/1", "主机", "1::2::3"] {
        assert!(check_host(host).unwrap_err().contains("neither an IP address nor a host name"), "{host}");
    }
    assert!(check_host("mq:10911").unwrap_err().contains("listenPort"));
}

#[test]
fn a_broker_listens_on_loopback_unless_it_has_users_or_an_address() {
    for (text, listens_on, advertises) in [
        ("", "127.0.0.1", "127.0.0.1"),
        ("authenticationEnabled=true", "0.0.0.0", "10.0.0.5"),
        ("aclEnable=true", "0.0.0.0", "10.0.0.5"),
        ("bindAddress=0.0.0.0", "0.0.0.0", "10.0.0.5"),
        ("bindAddress=10.0.0.5", "10.0.0.5", "10.0.0.5"),
        ("bindAddress=127.0.0.1\naclEnable=true", "127.0.0.1", "127.0.0.1"),
    ] {
        let config = load_as_written(text).unwrap();
        assert_eq!(config.listen_addr().to_string(), format!("{listens_on}:10911"), "{text}");
        assert_eq!(config.fast_listen_addr().to_string(), format!("{listens_on}:10909"), "{text}");
        assert_eq!(config.broker_ip1, advertises, "{text}");
    }
}

#[test]
fn a_setting_for_other_hosts_needs_users_or_a_bind_address() {
    for line in [
        "brokerIP1=192.0.2.1",
        "brokerIP1=known.host",
        "brokerIP2=192.0.2.1",
        "namesrvAddr=127.0.0.1:9876;192.0.2.1:9876",
        "controllerAddr=192.0.2.1:9877",
        "haMasterAddress=192.0.2.1:10912",
        "nodeAddresses=192.0.2.0/24",
        "proxyProtocolAddresses=192.0.2.1",
        "outsideAddress=127.0.0.1:30911",
        "namesrvOutsidePort=9886",
        "fetchNamesrvAddrByAddressServer=true",
    ] {
        let (key, _) = line.split_once('=').unwrap();
        let refused = load_as_written(line).expect_err(line).to_string();
        assert!(refused.contains(&format!("line 1: {key} = ")), "{refused}");
        assert!(refused.contains("Add the line bindAddress=0.0.0.0"), "{refused}");
        for remedy in ["bindAddress=0.0.0.0", "authenticationEnabled=true", "aclEnable=true"] {
            assert!(load_as_written(&format!("{line}\n{remedy}")).is_ok(), "{line} with {remedy}");
        }
    }
}

#[test]
fn a_setting_for_this_host_needs_nothing() {
    for line in [
        "brokerIP1=localhost",
        "brokerIP1=127.0.0.2",
        "brokerIP2=::1",
        "namesrvAddr=localhost:9876;[::1]:9876",
        "controllerAddr=127.0.0.1:9877",
        "haMasterAddress=127.0.0.1:10912",
        "nodeAddresses=127.0.0.1",
    ] {
        assert!(load_as_written(line).expect(line).listen_addr().ip().is_loopback(), "{line}");
    }
}

#[test]
fn an_outside_address_is_a_host_with_a_port() {
    for address in ["mq.example.com:30911", "192.0.2.1:1", "[2001:db8::7]:65535"] {
        assert_eq!(load(&format!("outsideAddress={address}")).outside_address, address);
    }
    for (address, why) in [
        ("mq.example.com", "without a port"),
        ("mq.example.com:0", "port is not 1 to 65535"),
        (":30911", "without a host"),
        ("0.0.0.0:30911", "names no host"),
        ("[::]:30911", "names no host"),
        ("192.0.2.256:30911", "neither an IP address"),
    ] {
        let refused = refusal(&format!("outsideAddress={address}"));
        assert!(refused.contains("outsideAddress = ") && refused.contains(why), "{refused}");
    }
}

#[test]
fn only_an_address_of_the_other_family_causes_a_warning() {
    for (bound, advertised, warns) in [
        ("10.0.0.5", "192.0.2.1", false),
        ("10.0.0.5", "::ffff:192.0.2.1", false),
        ("10.0.0.5", "[2001:db8::7]", true),
        ("2001:db8::7", "2001:db8::8", false),
        ("2001:db8::7", "192.0.2.1", true),
        ("0.0.0.0", "2001:db8::7", false),
    ] {
        let warned = warnings(&format!("bindAddress={bound}\nbrokerIP1={advertised}"));
        assert_eq!(warned.iter().any(|line| line.contains("nothing listens on")), warns, "{advertised} on {bound}");
    }
}
