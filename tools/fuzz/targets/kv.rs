//! Feeds arbitrary bytes to `distdb::testing::any_bytes::kv`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| distdb::testing::any_bytes::kv(bytes));
