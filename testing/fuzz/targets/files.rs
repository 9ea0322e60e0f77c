#![no_main]
use uringmq_fuzz::{files, seeds};

libfuzzer_sys::fuzz_target!(init: seeds::write("files", files::seeds()), |input: &[u8]| files::check(input));
