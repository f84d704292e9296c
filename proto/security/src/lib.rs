//! The TLS and SASL building blocks that clients and brokers share. This crate stores no users or ACLs, and authorises
//! no request.
//!
//! In reading order: [`files`] (key and certificate files), [`trust`] (verifying certificates),
//! [`resolver`] (DNS), [`tls`], [`sasl`] (the single-message mechanisms), [`scram`].
//! The feature `broker` adds `certificate` (parsing), `mapping` (from a subject to a user), `tokens` (JWTs), and `dev`
//! (development certificates).
#![forbid(unsafe_code)]

#[cfg(feature = "broker")]
pub mod certificate;
#[cfg(feature = "broker")]
pub mod dev;
pub mod digest;
pub mod files;
#[cfg(feature = "broker")]
pub mod mapping;
mod read_buffer;
pub mod resolver;
#[cfg(all(feature = "ring", target_arch = "x86_64"))]
mod ring_ciphers;
pub mod sasl;
pub mod scram;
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

    /// Returns the secret text. Use it only to send or to hash the secret.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Compares in constant time, so that timing does not reveal where the two differ.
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

/// Returns true for the user names that have a special meaning in ACLs: unauthenticated clients, and all users.
#[cfg(feature = "broker")]
fn is_reserved(user: &str) -> bool {
    ["ANONYMOUS", "*"].contains(&user)
}

/// Returns cryptographically secure random bytes, suitable for keys, salts and nonces.
///
/// # Panics
/// Panics if the operating system provides no randomness.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    aws_lc_rs::rand::generate(&aws_lc_rs::rand::SystemRandom::new())
        .expect("the system has randomness")
        .expose()
}
