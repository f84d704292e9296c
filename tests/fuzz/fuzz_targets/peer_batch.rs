//! Fuzzes a batch of messages between brokers, in the fixed layout.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = raftline_peer::check_round_trip(Bytes::copy_from_slice(bytes));
});
