#![no_main]
use uringmq_fuzz::{bodies, seeds};

libfuzzer_sys::fuzz_target!(init: seeds::write("bodies", bodies::seeds()), |input: &[u8]| bodies::check(input));
