//! Runs the rigs' binary. Cargo builds a binary for `cargo test` only if its crate has such a test, and `test.sh`
//! relies on that.
use std::process::Command;

#[test]
fn a_rig_refuses_a_misspelled_setting() {
    let flags = "model --sequences 1 --set shards=1 --set flushDiskTyp=SYNC_FLUSH".split(' ');
    let output = Command::new(env!("CARGO_BIN_EXE_uringmq-rigs")).args(flags).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("flushDiskTyp is not a known key"), "{output:?}");
}
