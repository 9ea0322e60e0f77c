//! Tests a killed broker's store with what format 13 adds: changes that are appended to the file of users.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::files::unpack;
use crate::common::security::{ACL, acl, add_user, as_acl_super_user, login};
use crate::common::{End, Server};
use std::os::unix::fs::PermissionsExt;
use uringmq_proto::codes::{request, response};

const NAME: &str = "store-users";
const FILE: &str = "accessControl.json";

fn stopped(name: &str) -> Server {
    let own = "storePathRootDir=store\nmappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=2000";
    Server::stopped(name, &format!("{ACL}{own}"))
}

fn write(server: &mut Server) {
    server.start_stopped();
    let mut client = server.client_with_topic("T", 1);
    // These entries make the table large enough for appends.
    let entries = Vec::from_iter((0..120).map(|n| format!("Topic:other{n} Pub")));
    add_user(&mut client, "large", &Vec::from_iter(entries.iter().map(String::as_str)));
    add_user(&mut client, "app", &["Topic:T Pub"]);
    add_user(&mut client, "denied", &["Topic:T Pub"]);
    client.ok(request::AUTH_UPDATE_ACL, &[("subject", "User:denied")], &acl("denied", &["Topic:T Pub Deny"]));
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    let file = server.table(FILE);
    let parts = || std::fs::read_to_string(&file).unwrap().lines().count();
    assert_eq!(parts(), 6);
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let _clock = rewind_clock(server);
    server.start_stopped();
    assert_eq!(parts(), 1);
    let codes = ["app", "denied"].map(|name| login(server.broker, name).send("T", 0, "", b"x").code);
    assert_eq!(codes, [response::SUCCESS, response::NO_PERMISSION]);
    check_store(server);
}

#[test]
fn a_new_store_and_each_released_one_keep_their_appended_users() {
    let _login = as_acl_super_user();
    let mut written = stopped("release-new-users");
    write_store(&mut written, NAME, write);
    verify(&mut written);
    for archive in fixtures(13, &format!("{NAME}.tar.gz")) {
        let mut released = stopped("release-users");
        unpack(&archive, &released.dir);
        verify(&mut released);
    }
}
