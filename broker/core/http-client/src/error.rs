//! The reasons why a request fails.

use raftline_security::rustls;
use std::error::Error as StdError;
use std::io;

/// The reason why a request failed. An `address` is the server's `HOST:PORT`, followed by the proxy's if there is one.
/// No error quotes a URL, which may contain secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the URL has no host, or an unsupported scheme")]
    Url,
    #[error("{address}: {cause}")]
    Network { address: String, cause: String },
    #[error("{address}: {cause}")]
    Tls { address: String, cause: String },
    #[error("{address}: the request timed out")]
    Timeout { address: String },
    #[error("the response exceeds the limit of {bytes_max} bytes")]
    Oversized { bytes: usize, bytes_max: usize },
}

impl Error {
    /// Classifies a failure of reqwest by its innermost cause.
    pub(crate) fn of(address: &str, error: reqwest::Error) -> Self {
        if error.is_builder() {
            return Self::Url;
        }

        let address = address.to_owned();
        let error = error.without_url();
        let mut innermost: &(dyn StdError + 'static) = &error;
        while !innermost.is::<rustls::Error>()
            && let Some(cause) = cause_of(innermost)
        {
            innermost = cause;
        }

        let cause = innermost.to_string();
        match innermost.downcast_ref() {
            // This drops the words "other error" before the trust store's explanation.
            Some(rustls::Error::Other(explanation)) => Self::Tls {
                address,
                cause: explanation.to_string(),
            },
            Some(_) => Self::Tls { address, cause },
            None if error.is_timeout() => Self::Timeout { address },
            None => Self::Network { address, cause },
        }
    }
}

/// Works like [`StdError::source`], which skips the error inside an [`io::Error`].
fn cause_of<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a (dyn StdError + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}
