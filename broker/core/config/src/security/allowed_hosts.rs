//! The host names under which a listener answers HTTP requests.
//!
//! Any website can point its own name at a broker's address, even at 127.0.0.1 (DNS rebinding). A visitor's browser then
//! lets that site's scripts use the broker, but still sends the site's name in the `Host` header.

use hyper::http::uri::Authority;
use std::net::IpAddr;

/// The names that are allowed besides those that no website can own. All are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHosts {
    /// The value of `--http-allowed-hosts`. `*.` at the start matches subdomains.
    pub listed: Vec<String>,
    /// The machine's name, and the hosts in the broker's addresses.
    pub own: Vec<String>,
}

impl AllowedHosts {
    /// The message for a request whose host is not allowed.
    pub const REFUSAL: &str = "the request was rejected, because the broker does not know the host name in its URL, \
        which a website could have pointed at the broker (DNS rebinding). Use the broker's IP address, or add the name \
        to its --http-allowed-hosts";

    /// Returns whether a request with this `Host` header is served. Only clients other than browsers omit the header.
    #[must_use]
    pub fn allows(&self, header: &[u8]) -> bool {
        if header.is_empty() {
            return true;
        }
        let Ok(authority) = Authority::try_from(header) else {
            return false;
        };

        let host = authority.host().to_ascii_lowercase();
        if !host.contains('.') || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return true;
        }

        let name = host.trim_end_matches('.');
        let known = self.listed.iter().chain(&self.own).map(String::as_str);
        known
            .chain(PRIVATE_NAMES)
            .any(|pattern| match pattern.strip_prefix('*') {
                Some(domain) => name.ends_with(domain),
                None => name == pattern,
            })
    }
}

/// The names that the public DNS does not serve.
const PRIVATE_NAMES: [&str; 7] = [
    "localhost",
    "*.home.arpa",
    "*.internal",
    "*.local",
    "*.localdomain",
    "*.localhost",
    "*.svc",
];
