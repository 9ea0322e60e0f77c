use crate::config::tests::{load, refusal, warnings};

const ASKS: &str = "fetchNamesrvAddrByAddressServer=true\n";

#[test]
fn the_url_has_port_8080_unless_the_domain_names_another() {
    for (text, url) in [
        ("", "jmenv.tbsite.net:8080/rocketmq/nsaddr"),
        ("rmqAddressServerDomain=names.example", "names.example:8080/rocketmq/nsaddr"),
        ("rmqAddressServerDomain=names.example:80", "names.example:80/rocketmq/nsaddr"),
        ("rmqAddressServerDomain=[::1]", "[::1]:8080/rocketmq/nsaddr"),
        ("rmqAddressServerDomain=[::1]:80\nrmqAddressServerSubGroup=east", "[::1]:80/rocketmq/east"),
    ] {
        let (server, path) = load(&format!("{ASKS}{text}")).address_server_url().unwrap();
        assert_eq!(format!("{server}{path}"), url);
    }
}

#[test]
fn a_malformed_part_is_refused_only_if_the_server_is_asked() {
    for line in [
        "rmqAddressServerDomain=http://127.0.0.1:1",
        "rmqAddressServerDomain=names.example/path",
        "rmqAddressServerDomain=names.example:0",
        "rmqAddressServerDomain=",
        "rmqAddressServerSubGroup=a b",
        "rmqAddressServerSubGroup=东",
        "rmqAddressServerSubGroup=",
    ] {
        let (key, _) = line.split_once('=').unwrap();
        assert!(refusal(&format!("{ASKS}{line}")).contains(&format!("line 2: {key} = ")), "{line}");
        assert_eq!(warnings(line), [""; 0]);
    }
}

#[test]
fn written_name_servers_cause_a_warning_that_the_server_is_not_asked() {
    assert_eq!(warnings(ASKS), [""; 0]);
    assert!(warnings(&format!("{ASKS}namesrvAddr=a:1"))[0].contains("the address server is not asked"));
}
