//! Fuzzes Protobuf parsing and comparison. The input is references and then two versions, separated by zero bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_schemas::Language;

fuzz_target!(|text: &str| raftline_fuzz::compare(Language::Protobuf, text));
