//! Feeds arbitrary bytes to `distdb_sim::any_bytes::kv`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| distdb_sim::any_bytes::kv(bytes));
