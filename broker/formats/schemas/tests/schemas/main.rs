//! Tests of schema parsing and compatibility.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod avro;
mod json;
mod other_parsers;
mod protobuf;
mod published;
