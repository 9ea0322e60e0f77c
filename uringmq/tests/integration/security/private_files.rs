//! The other users of a host cannot read a store, a tier or an export.
use crate::common::files::files_in;
use crate::common::tiering::{await_snapshot, objects, stopped};
use crate::common::tool::Run;
use crate::common::{binary, wrapped};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use uringmq_kit::wait_for;

/// The rights of the group and of others.
fn shared_bits(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o077
}

fn with_umask(umask: &str) -> Vec<String> {
    ["sh", "-c", &format!("umask {umask} && exec \"$@\""), "sh"].map(str::to_owned).into()
}

#[test]
fn new_files_are_private_unless_the_umask_admits_only_the_group() {
    for (umask, expected) in [("022", 0), ("027", 0o040)] {
        let mut server = stopped(&format!("private-{umask}"), "");
        server.through = with_umask(umask);
        let mut client = server.resume();
        client.sent("T", 0, "", b"secret");
        await_snapshot(&mut client);
        server.namesrv_client().await_route("T");
        let export = server.dir.join("export");
        let mut command = wrapped(&server.through, binary());
        command.args(["admin", "export", "-t", "T", "-n", &server.namesrv.to_string(), "-o"]).arg(&export);
        command.run().succeeds();
        let segment = files_in(&server.store().join("commitlog")).swap_remove(0);
        for file in [segment, objects(&server, "commit").swap_remove(0), export] {
            assert_eq!(shared_bits(&file) & 0o066, expected, "{}", file.display());
        }
    }
}

#[test]
fn a_start_closes_the_folders_that_everyone_could_read() {
    let mut server = stopped("private-existing", "");
    await_snapshot(&mut server.resume());
    assert!(server.stop().success());
    let tier = server.dir.join("tier/DefaultCluster/broker-a");
    let folders = ["commitlog", "consumequeue", "config"].map(|name| server.store().join(name));
    for folder in folders.iter().chain([&tier]) {
        fs::set_permissions(folder, Permissions::from_mode(0o755)).unwrap();
    }
    server.resume();
    assert_eq!(folders.map(|folder| shared_bits(&folder)), [0; 3]);
    wait_for("a private tier", || shared_bits(&tier) == 0);
}
