//! Fuzzes the parsers of tiered storage: its objects, its manifest and its location.
use super::seeds::{self, Seeds};
use std::path::Path;
use std::process::Command;
use uringmq_tier::fuzzing;

pub fn check(input: &[u8]) {
    fuzzing::sections(input);
    fuzzing::manifest(input);
    fuzzing::names(&String::from_utf8_lossy(input));
}

/// Returns each section of the objects in `tier-format-1.tar.gz`, the concatenation of its manifest commits, and some
/// locations and names.
pub fn seeds() -> Seeds {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../uringmq/tests/fixtures/tier-format-1.tar.gz");
    let objects = |pattern| {
        let output = Command::new("tar").args(["-xzOf"]).arg(&fixture).args(["--wildcards", pattern]).output();
        fuzzing::payloads(&output.expect("tar").stdout)
    };
    let mut all =
        seeds::texts(&["s3://logs/mq?region=eu-west-1", "file:///mnt/tier", "https://s3.example:9000", "17-1-2"]);
    all.push(objects("*/commit/0*").concat());
    all.extend(objects("*/0*"));
    all
}
