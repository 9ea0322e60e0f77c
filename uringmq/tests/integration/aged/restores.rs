//! A restore fetches only the rounds of the tier in which something still waits.
//!
//! A *round* is one upload, and stores one object, a *pack*. The tier is a directory here, so inotify shows which packs
//! a restore opens.
use crate::common::Server;
use crate::common::state::bodies;
use crate::common::tiering::{await_snapshot, await_upload, start_with_clock};
use crate::common::timers::await_pending_timers;
use crate::common::tool::{self, Run};
use std::ffi::CString;
use std::fs::File;
use std::io::Read;
use std::os::fd::FromRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use uringmq_kit::{Pop, props, stays, until};

/// The names of the files in `dir` that are opened during `run`, each once.
fn opened_in(dir: &Path, run: impl FnOnce()) -> std::collections::BTreeSet<Vec<u8>> {
    let path = CString::new(dir.as_os_str().as_bytes()).unwrap();
    // SAFETY: The path outlives the call, and the file becomes the only owner of the new descriptor.
    let mut watch = unsafe {
        let fd = libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC);
        assert!(fd >= 0 && libc::inotify_add_watch(fd, path.as_ptr(), libc::IN_OPEN) >= 0);
        File::from_raw_fd(fd)
    };
    run();
    let mut events = vec![0; 1 << 20];
    let bytes = watch.read(&mut events).unwrap();
    let mut rest = &events[..bytes];
    // Each event is a fixed head, which ends with the length of the name, and then that name.
    let names = std::iter::from_fn(|| {
        let head = rest.split_off(..size_of::<libc::inotify_event>())?;
        rest.split_off(..u32::from_ne_bytes(*head.last_chunk()?) as usize)
    });
    names.filter(|name| !name.is_empty()).map(<[u8]>::to_vec).collect()
}

/// Replaces the server's store with a restored one. Returns the number of packs that the restore has fetched.
fn packs_fetched_by_restore(server: &mut Server) -> usize {
    server.kill();
    std::fs::remove_dir_all(server.store()).unwrap();
    let restore =
        || drop(tool::command("store restore -c").arg(server.conf_path()).arg(server.store()).run().succeeds());
    opened_in(&server.dir.join("tier/DefaultCluster/broker-a/pack"), restore).len()
}

#[test]
fn a_restore_skips_the_settled_rounds_behind_a_waiting_one() {
    const ROUNDS: usize = 20;
    let (mut server, clock, mut client) =
        start_with_clock("aged-rounds", "timerPrecisionMs=100\ntimerFlushIntervalMs=50");
    for topic in ["T", "Near", "Far"] {
        client.create_topic(topic, 1);
    }
    client.send_many("T", 0, "", ROUNDS + 1);
    client.sent("Far", 0, &props(&[("TIMER_DELAY_SEC", "3000")]), b"timer");
    client.sent("Far", 0, &props(&[("DELAY", "2")]), b"delayed");
    let one = Pop { count: 1, ..Pop::of("T", "g") };
    let held = client.pop_all(&Pop { invisible_ms: 3_000_000, ..one }, 1).remove(0);
    for _ in 0..ROUNDS {
        let popped = client.pop_all(&one, 1);
        client.ack_each("g", &popped);
        client.sent("Near", 0, &props(&[("TIMER_DELAY_MS", "1")]), b"timer");
        client.sent("Near", 0, &props(&[("DELAY", "1")]), b"delayed");
        await_upload(&mut client);
    }
    client.await_end("Near", 0, 2 * ROUNDS as i64);
    await_pending_timers(&mut client, "Near", 0);
    await_snapshot(&mut client);

    let fetched = packs_fetched_by_restore(&mut server);
    println!("the restore fetched {fetched} packs");
    assert!((1..=3).contains(&fetched), "{fetched} packs");
    let mut client = server.resume();
    clock.elapse(3700).unwrap();
    client.await_end("Far", 0, 2);
    assert_eq!(until("the retry", || client.pop(&one).messages.pop()).body(), held.body());
    assert!(stays(|| client.pop(&one).messages.is_empty()));
    assert_eq!(["Far", "Near"].map(|topic| bodies(&mut client, topic).len()), [2, 2 * ROUNDS]);
}
