//! Criterion benchmarks, one per file in this directory. `cargo bench -p raftline-benches` runs them all.
