//! Snapshots of a whole volume. They keep the identity of the store's directory, so here the clone and production take
//! turns in one directory.
use super::*;

fn snapshot(server: &mut Server, name: &str) {
    assert!(server.stop().success());
    copy_dir(&server.store(), &server.dir.join(name));
}

/// Replaces the contents of the store with those of a snapshot.
fn attach(server: &Server, name: &str) {
    for path in files_in(&server.store()) {
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
    }
    for path in files_in(&server.dir.join(name)) {
        fs::rename(&path, server.store().join(path.file_name().unwrap())).unwrap();
    }
}

/// Changes the boot id in the store's record, and starts the server.
fn start_on_another_host(server: &mut Server) {
    let boot_id = fs::read("/proc/sys/kernel/random/boot_id").unwrap();
    let path = server.store().join("tierMember");
    let mut record = fs::read(&path).unwrap();
    let at = record.windows(8).position(|part| part == &boot_id[..8]).unwrap();
    record[at] = b'x';
    let (covered, crc) = record.split_last_chunk_mut().unwrap();
    *crc = crc32fast::hash(covered).to_be_bytes();
    fs::write(path, record).unwrap();
    server.start_stopped();
}

#[test]
fn an_outdated_snapshot_is_refused_while_production_is_down_and_a_moved_volume_goes_on() {
    let (mut server, sent) = with_history("volume-outdated", "");
    server.client().create_group("g");
    server.signal("STOP");
    copy_dir(&server.store(), &server.dir.join("clone"));
    server.signal("CONT");
    for offset in 1..=3 {
        let before = status(&mut server.client())["commit"].clone();
        server.client().commit("g", "T", 0, offset);
        assert!(eventually(|| status(&mut server.client())["commit"] != before));
    }
    snapshot(&mut server, "production");
    attach(&server, "clone");
    start_on_another_host(&mut server);
    await_problem(&server, "changes that this store did not make");
    assert_history_is_refused(&server);
    assert!(!tier_command(&server, "rewind").is_success());
    assert_wrote_nothing(&mut server.client());
    server.kill();
    attach(&server, "production");
    start_on_another_host(&mut server);
    assert_owns(&mut server.client(), &sent);
}

#[test]
fn production_takes_its_whole_history_back_from_a_clone_that_passed_for_a_moved_volume() {
    let (mut server, mut sent) = with_history("volume-twin", "");
    let deleted = send(&mut server.client(), "Deleted", 0..5);
    expire_log(&server);
    snapshot(&mut server, "production");
    start_on_another_host(&mut server);
    send(&mut server.client(), "T", 100..107);
    server.client().delete_topic("Deleted");
    await_snapshot(&mut server.client());
    for restart in 0..2 {
        server.kill();
        if restart == 0 {
            attach(&server, "production");
        }
        server.start_stopped();
        await_problem(&server, "stop that clone");
        assert_history_is_refused(&server);
        assert_eq!(["T", "Deleted"].map(|topic| server.client().bounds(topic, 0)), [(0, 10), (0, 5)]);
        assert_wrote_nothing(&mut server.client());
    }
    sent.extend(send(&mut server.client(), "T", 10..13));
    let output = tier_command(&server, "takeover --yes --json").succeeds();
    assert!(output.replace(' ', "").contains(r#""T":7"#), "{output}");
    assert_owns(&mut server.client(), &sent);
    lose_and_restore(&mut server);
    assert_replays(&mut server.client(), &sent);
    assert_replays(&mut server.client(), &deleted);
}
