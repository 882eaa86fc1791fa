//! libFuzzer target for `millstream_fuzz::patterns`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| millstream_fuzz::patterns::run(bytes));
