//! A setting that asks for security and is not understood stops the start.
use crate::common::security::SECRET;
use crate::common::{Server, settings, test_dir, uringmq};
use std::fs;
use std::path::Path;
use uringmq_proto::codes::{request, response};

const SERVERS: [&str; 4] = ["standalone", "broker", "namesrv", "controller"];

/// Whether the server accepts the file, and what it logs.
fn load(dir: &Path, server: &str, text: &str) -> (bool, String) {
    fs::write(dir.join("my.conf"), text).unwrap();
    let output = uringmq().args([server, "-p", "-c", "my.conf"]).current_dir(dir).env("HOME", dir).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn every_server_refuses_an_unrecognized_security_setting_by_name() {
    for (text, named) in [
        ("aclEnabled=true", "line 1: aclEnabled"),
        ("enableACL = yes # at last", "line 1: enableACL"),
        ("ACL_ENABLE=1", "line 1: ACL_ENABLE"),
        ("aclEnable＝true", "line 1: aclEnable"),
        ("autenticationEnabled=true", "did you mean authenticationEnabled?"),
        ("nodeAdresses=10.0.0.1", "did you mean nodeAddresses?"),
        ("nodeAddress=10.0.0.1", "did you mean nodeAddresses?"),
        ("nodeAddrs=10.0.0.1", "did you mean nodeAddresses?"),
        ("bindAdress=127.0.0.1", "did you mean bindAddress?"),
        ("tls.server.keyPasword=key-s3cret", "did you mean tls.server.keyPassword?"),
        ("tlsCertPath=/etc/mq.crt", "line 1: tlsCertPath"),
        ("JAVA_OPT=\"-Xmx1g -Dtls.server.mode=enforcing\"", "line 1: tls.server.mode"),
        ("{\n  \"authenticationEnabled\": true,\n  \"grpcServerPort\": 8081\n}", "line 2: authenticationEnabled"),
        (r#"{"token":"a#b-s3cret","enableACL":true}"#, "line 1: enableACL"),
    ] {
        for why in settings::refusals(text) {
            assert!(why.contains(named) && !why.contains(SECRET), "{text}: {why}");
        }
    }
}

#[test]
fn every_server_logs_that_refusal_without_the_secret() {
    let dir = test_dir("security-misread");
    for server in SERVERS {
        let (loads, said) = load(&dir, server, &format!("tls.server.keyPasword=key{SECRET}"));
        assert!(!loads && said.contains("did you mean tls.server.keyPassword?"), "{server}: {said}");
        assert!(!said.contains(SECRET), "{server}: {said}");
    }
}

#[test]
fn settings_that_ask_for_nothing_only_warn() {
    let dir = test_dir("security-misread-harmless");
    let text = "aclEnabled=false\nenableACL=no\naccessLogEnable=true\noracleMode=on\ntlsTestModeEnable=true\n\
                tlsCertWatchIntervalMs=50\n; aclEnable=true\nother=1 # aclEnable=true\nmigrateAuthFromV1Enabled=true\n\
                aclFilePath=/etc/acl.yml\nauthenticationMetadataProvider=a.B\naclCacheRefreshSecond=1\n";
    for server in SERVERS {
        let (loads, said) = load(&dir, server, text);
        assert!(loads && said.contains("aclEnabled is not a known key"), "{server}: {said}");
    }
}

#[test]
fn the_tls_file_and_updates_follow_the_same_rule() {
    let mut server = Server::stopped("security-misread-elsewhere", "tls.config.file=tls.properties");
    for (key, value) in [("tls.server.needClientAuth", "require"), ("authenticationEnabled", "true")] {
        fs::write(server.dir.join("tls.properties"), format!("{key}={value}")).unwrap();
        assert!(server.refusal().contains(&format!("tls.properties line 1: {key}")), "{}", server.log());
    }
    server.settings.clear();
    server.start_stopped();
    for (mut client, code) in
        [(server.client(), request::UPDATE_BROKER_CONFIG), (server.namesrv_client(), request::UPDATE_NAMESRV_CONFIG)]
    {
        let refused = client.call(code, &[], b"aclEnabled=true");
        assert!(refused.code == response::SYSTEM_ERROR && refused.remark.unwrap().contains("asks for security"));
    }
}
