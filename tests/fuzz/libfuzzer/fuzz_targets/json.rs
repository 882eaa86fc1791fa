//! libFuzzer target for `millstream_fuzz::json`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| millstream_fuzz::json::run(bytes));
