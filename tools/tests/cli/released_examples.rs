//! The embedding examples of earlier releases still compile, and their own tests pass.
//!
//! Never edit the files in `released/`: if one stops working, fix the library.
#![allow(
    dead_code,
    deprecated,
    reason = "each has a main, and may use deprecated paths"
)]

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/35f1a8a0/tools/examples"]
mod release_35f1a8a0 {
    mod counter;
    mod embedded;
}

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/afb9fc2e/tools/examples"]
mod release_afb9fc2e {
    mod counter;
    mod embedded;
}
