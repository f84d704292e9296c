//! Regenerates the gRPC code after a change to `proto/*.proto`, using a protobuf compiler written in Rust:
//! `cargo run -p raftline-proto --example generate`.
//!
//! The output is checked in, so that builds do not need the compiler. A test checks that it is up to date.

#[path = "../tests/formats/common/generator.rs"]
mod generator;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    generator::generate(&generator::folder())
}
