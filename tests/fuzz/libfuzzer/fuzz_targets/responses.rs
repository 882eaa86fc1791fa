//! libFuzzer target for `millstream_fuzz::responses`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| millstream_fuzz::responses::run(bytes));
