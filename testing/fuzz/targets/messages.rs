#![no_main]
use uringmq_fuzz::{messages, seeds};

libfuzzer_sys::fuzz_target!(init: seeds::write("messages", messages::seeds()), |input: &[u8]| messages::check(input));
