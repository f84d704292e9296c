//! Microbenchmarks, which need no cluster. `cargo bench -p raftline-benches` runs them all.
