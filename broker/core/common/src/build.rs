//! The commit that the running program was built from.
//!
//! Only the crate with `main` is compiled with the commit hash, so that a new commit does not rebuild every crate. That
//! crate registers the hash here at startup.

use std::sync::OnceLock;

/// The version and commit of the program.
#[derive(Clone, Copy, Debug)]
pub struct Build {
    /// The text that `--version` prints.
    pub version: &'static str,
    /// An abbreviated hash, or `unknown`.
    pub commit: &'static str,
}

static REGISTERED: OnceLock<Build> = OnceLock::new();

impl Build {
    /// Makes this the result of [`Build::current`]. Only the first call has an effect.
    pub fn register(self) {
        REGISTERED.get_or_init(|| self);
    }

    /// Returns the registered build, or else the package version with an unknown commit.
    #[must_use]
    pub fn current() -> Self {
        REGISTERED.get().copied().unwrap_or(Self {
            version: env!("CARGO_PKG_VERSION"),
            commit: "unknown",
        })
    }
}
