//! Programs written for earlier releases still compile.
//!
//! The files in `released/` are those releases' examples, byte for byte. Never edit them: if one stops compiling, fix the library.
#![allow(
    dead_code,
    deprecated,
    reason = "the examples are only compiled, and may use deprecated paths"
)]

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/afb9fc2e"]
mod release_afb9fc2e {
    mod bank;
    mod counter_load;
    mod ordered_store;
    mod replicated_counter;
}
