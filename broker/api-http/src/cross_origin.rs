//! Protection against cross-site requests. Another site's page can make a user's browser send a request to the broker.
//! The broker would trust that request, because it carries the user's certificate or password, or comes from a host
//! that needs no login.

use super::header_text;
use super::json::HttpError;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::uri::Authority;
use raftline_services::broker::Broker;
use std::net::IpAddr;

/// Rejects requests that another website sends to change something, and DNS rebinding attacks. Clients other than
/// browsers send neither `Origin` nor `Sec-Fetch-Site`, and are accepted.
pub(crate) fn check(
    broker: &Broker,
    request: &Request,
    is_for_browsers: bool,
) -> Result<(), HttpError> {
    let [host, origin, site] =
        ["host", "origin", "sec-fetch-site"].map(|name| header_text(request.headers(), name));
    let forbidden = |why: &str| Err(HttpError::new(StatusCode::FORBIDDEN, 40301, why));
    let config = &broker.security.config;
    let trusts_loopback =
        !config.http.authenticates() && !config.http.needs_tls() && !config.insecure_listen;

    // DNS rebinding: any site can point its own name at 127.0.0.1, and then counts as the same origin.
    if trusts_loopback && (is_for_browsers || !origin.is_empty()) && !is_ip_or_localhost(host) {
        return forbidden(
            "use localhost or the broker's IP address in the URL. This listener has no authentication, so \
             it rejects host names, which other websites could abuse (DNS rebinding). To allow host names, \
             start the broker with --insecure-listen",
        );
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

fn is_ip_or_localhost(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|it| {
        it.host() == "localhost" || it.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    })
}
