//! libFuzzer target for `millstream_fuzz::folder`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| millstream_fuzz::folder::run(bytes));
