//! Protection against cross-site requests. Another site's page can make a user's browser send a request to the broker.
//! The broker would trust that request, because it carries the user's certificate or password, or comes from a host
//! that needs no login.

use super::header_text;
use super::json::HttpError;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use raftline_config::security::AllowedHosts;
use raftline_listener::client_identity::ClientIdentity;
use raftline_services::broker::Broker;

/// Rejects requests that another website sends to change something, and DNS rebinding attacks. Clients other than
/// browsers send neither `Origin` nor `Sec-Fetch-Site`.
pub(crate) fn check(
    broker: &Broker,
    identity: &ClientIdentity,
    request: &Request,
    is_for_browsers: bool,
) -> Result<(), HttpError> {
    let [host, origin, site] =
        ["host", "origin", "sec-fetch-site"].map(|name| header_text(request.headers(), name));
    let forbidden = |why: &str| Err(HttpError::new(StatusCode::FORBIDDEN, 40301, why));

    // A page's GET to its own origin has no `Origin`, so an open listener must check every request.
    let hosts = &broker.security.config.hosts;
    let is_from_browser = is_for_browsers || !origin.is_empty();
    let checks_host = identity.needs_host_check() || (is_from_browser && !hosts.listed.is_empty());
    let named = request.headers().get(header::HOST);
    if checks_host && named.is_some_and(|host| !hosts.allows(host.as_bytes())) {
        return forbidden(AllowedHosts::REFUSAL);
    }

    let is_own = match site {
        // Browsers send `Sec-Fetch-Site` only over TLS and to localhost.
        "" => {
            origin.is_empty()
                || origin
                    .split_once("://")
                    .is_some_and(|(_, authority)| authority == host)
        }
        _ => matches!(site, "same-origin" | "none"),
    };

    if !is_own && !request.method().is_safe() {
        return forbidden(
            "the request was rejected, because cross-origin pages cannot make changes. Use a proxy to serve \
             the page and this API from the same origin",
        );
    }

    Ok(())
}
