//! The sizes, counts and timeouts that this crate enforces.

use std::time::Duration;

/// How often certificate files and JWKS files are reread.
pub const FILES_READ_EVERY: Duration = Duration::from_secs(2);

/// The number of days before a certificate's expiry at which the health check warns.
pub const CERTIFICATE_WARNING_DAYS: i64 = 14;

/// How often the token issuer's public keys (JWKS) are downloaded. A key that the issuer has withdrawn is still
/// accepted for up to this long.
pub const JWKS_FETCH_EVERY: Duration = Duration::from_secs(300);

/// The minimum time between JWKS downloads, so that unauthenticated clients cannot flood the issuer.
pub const JWKS_FETCH_PAUSE: Duration = Duration::from_secs(1);

/// The timeout of a JWKS download, from connecting to the last byte.
pub const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum redirects that one download follows.
pub const JWKS_REDIRECTS_MAX: usize = 5;

/// The maximum size of a JWKS, enough for a few thousand keys.
pub const JWKS_BYTES_MAX: usize = 1 << 20;
