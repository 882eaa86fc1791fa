//! libFuzzer target for `millstream_fuzz::blobs`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| millstream_fuzz::blobs::run(bytes));
