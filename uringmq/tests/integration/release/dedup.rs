//! Tests a killed broker's store with stamped messages, and lists of them, which format 8 adds.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::files::unpack;
use crate::common::{End, Server};
use crate::dedup::recovery::send_keys;
use uringmq_kit::props;

const NAME: &str = "store-dedup";
const KEYS: usize = 5000;

fn stopped(name: &str) -> Server {
    Server::stopped(name, "storePathRootDir=store\nmappedFileSizeCommitLog=2097152\nmappedFileSizeConsumeQueue=120000")
}

/// Returns the queue offset of a message that is known by its id.
fn send_by_id(server: &Server) -> i64 {
    server.client().sent("Once", 0, &props(&[("UNIQ_KEY", "A"), ("TAGS", "t"), ("a", "1")]), b"x").queue_offset
}

fn write(server: &mut Server) {
    server.start_stopped();
    server.client().create_topic_with("Once", "1", "+dedup.window=86400");
    send_by_id(server);
    assert_eq!(send_keys(&mut server.client(), "Once", 0..KEYS), KEYS);
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    let _clock = rewind_clock(server);
    server.start_stopped();
    assert_eq!(send_by_id(server), 0);
    assert_eq!(send_keys(&mut server.client(), "Once", 0..KEYS + 1), 1);
    check_store(server);
}

#[test]
fn a_new_store_and_each_released_one_recognise_resends() {
    let mut written = stopped("release-new-dedup");
    write_store(&mut written, NAME, write);
    verify(&mut written);
    for archive in fixtures(8, &format!("{NAME}.tar.gz")) {
        let mut released = stopped("release-dedup");
        unpack(&archive, &released.dir);
        verify(&mut released);
    }
}
