//! What clients and brokers secure a connection with. It knows no user and no rule, and decides nothing about a request.
//!
//! In reading order: [`text`] (encodings), [`files`] (keys and certificates on the disk), [`trust`] (verifying certificates), [`resolver`] (DNS),
//! [`tls`], [`sasl`] (the mechanisms of one message), [`scram`].
//! With the feature `broker`: `certificate` (what one says), `mapping` (from its subject to a user), `tokens` (JWTs), `dev`
//! (certificates to try things out with).
#![forbid(unsafe_code)]

#[cfg(feature = "broker")]
pub mod certificate;
#[cfg(feature = "broker")]
pub mod dev;
pub mod digest;
pub mod files;
#[cfg(feature = "broker")]
pub mod mapping;
pub mod resolver;
pub mod sasl;
pub mod scram;
pub mod text;
pub mod tls;
#[cfg(feature = "broker")]
pub mod tokens;
pub mod trust;

pub use {aws_lc_rs, rustls, tokio_rustls};

use std::fmt;
use subtle::ConstantTimeEq;

/// A password or a token: never printed, and compared in constant time.
#[derive(Clone, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// For the wire or a hash function, and for nothing else.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// In a time that does not tell where the two differ.
    #[must_use]
    pub fn is(&self, other: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(other).into()
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.is(other.0.as_bytes())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(hidden)")
    }
}

/// Returns true for the user names that ACLs give a meaning: clients without a login, and all users.
#[cfg(feature = "broker")]
fn is_reserved(user: &str) -> bool {
    ["ANONYMOUS", "*"].contains(&user)
}

/// From the operating system: fit for keys, salts and nonces.
///
/// # Panics
/// If the system has none.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    aws_lc_rs::rand::generate(&aws_lc_rs::rand::SystemRandom::new())
        .expect("the system has randomness")
        .expose()
}
