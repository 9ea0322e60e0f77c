#![no_main]
use uringmq_fuzz::{seeds, tier};

libfuzzer_sys::fuzz_target!(init: seeds::write("tier", tier::seeds()), |input: &[u8]| tier::check(input));
