//! Any user can log in to the console, with that user's rights.
//!
//! The console then acts as that user, so the brokers decide what is allowed. They log each change with the user's
//! name.
use super::*;
use crate::common::http::{CSRF_HEADER, log_in};
use crate::common::security::{add_user, secured};

#[test]
fn the_brokers_refuse_what_a_console_user_may_not_do_and_log_who_changed_what() {
    let (server, mut root) = secured("on-call-rights", "");
    for topic in ["T", "Secret"] {
        create(&server, &mut root, topic, 1);
    }
    add_user(&mut root, "viewer", &["Cluster:* Get", "Topic:T Get,Sub", "Group:TOOLS_CONSUMER Sub"]);
    add_user(&mut root, "writer", &["Topic:T Pub"]);
    let http = Http::of(&server);
    let [viewer, writer] = ["viewer", "writer"].map(|name| log_in(&http, name, &format!("{name}-s3cret")).unwrap());
    // Each row is a request, its form, and the HTTP status for each user.
    for (line, form, of_viewer, of_writer) in [
        ("GET /api/topics", "", 200, 403),
        ("POST /api/send", "topic=T&body=confidential", 403, 200),
        ("GET /api/search?topic=T", "", 200, 403),
        ("GET /api/search?topic=Secret", "", 403, 403),
        ("GET /api/waiting?topic=Secret", "", 403, 403),
        ("POST /api/save-topic", "name=T&perm=2", 403, 403),
        ("POST /api/reset", "group=TOOLS_CONSUMER&topic=T&time=now", 403, 403),
    ] {
        assert_eq!(
            [&viewer, &writer].map(|session| http.call(line, &[CSRF_HEADER, session], form).0),
            [of_viewer, of_writer],
            "{line}"
        );
    }

    // The command line reads passwords from files, with either kind of line end.
    std::fs::write(server.dir.join("root"), "root-s3cret\n").unwrap();
    std::fs::write(server.dir.join("new"), "from-a-file\r\n").unwrap();
    let as_super_user = |line: &str| run(&server, &format!("{line} --user root --user-password-file root")).succeeds();
    as_super_user("createUser -u colleague --password-file new");
    as_super_user("updateSubGroup -g billing");
    assert!(log_in(&http, "colleague", "from-a-file").is_ok(), "the line end is no part of the password");
    assert_has(&misuse(&server, "lag --user root"), "--user-password-file");

    let count =
        |words: [&str; 3]| server.log().lines().filter(|line| words.iter().all(|word| line.contains(word))).count();
    assert_eq!(count(["changed from the console", "\"writer\"", "send"]), 1);
    assert_eq!(count(["change from the console failed", "\"viewer\"", "save-topic"]), 1);
    assert_eq!(count(["UPDATE_AND_CREATE_SUBSCRIPTIONGROUP", "\"root\"", "billing"]), 1);
    assert!(!server.log().contains("confidential"), "the log has a message's body");
    assert!(!server.log().contains("from-a-file"), "the log has a password");
}

/// The console's own connections come from 127.0.0.1.
#[test]
fn a_policy_for_a_source_address_applies_to_the_browser_and_not_to_the_console() {
    let (server, mut root) = secured("on-call-sources", "");
    let (near, far) = (Http::of(&server), Http::of(&server).from([127, 0, 0, 2].into()));
    for (name, source, expected) in [("local", "127.0.0.1", [200, 403]), ("office", "127.0.0.2", [403, 200])] {
        add_user(&mut root, name, &[&format!("Cluster:* Get {source}")]);
        let session = log_in(&near, name, &format!("{name}-s3cret")).unwrap();
        assert_eq!([&near, &far].map(|http| http.call("GET /api/topics", &[&session], "").0), expected, "{name}");
        assert!(
            near.call("GET /api/topics", &[&session, "X-Forwarded-For: 192.0.2.1"], "").1.contains("reverse proxy")
        );
    }
}

#[test]
fn a_send_from_the_console_has_the_browsers_address() {
    let (server, mut root) = secured("on-call-born-host", "");
    create(&server, &mut root, "T", 1);
    let browser = Http::of(&server).from([127, 0, 0, 2].into());
    let session = log_in(&browser, "root", "root-s3cret").unwrap();
    assert_eq!(browser.call("POST /api/send", &[CSRF_HEADER, &session], "topic=T&body=x").0, 200);
    assert_eq!(root.pull_all("T", 0, 0, 1)[0].born_host.ip().to_string(), "127.0.0.2");
}
