#![no_main]
use uringmq_fuzz::{frames, seeds};

libfuzzer_sys::fuzz_target!(init: seeds::write("frames", frames::seeds()), |input: &[u8]| frames::check(input));
