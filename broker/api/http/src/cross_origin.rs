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
    let allowed = &config.http_allowed_hosts;
    let checks_host =
        !allowed.is_empty() || (config.http_needs_host_check() && !config.insecure_listen);

    // DNS rebinding: any site can point its own name at 127.0.0.1, and then counts as the same origin.
    if checks_host && (is_for_browsers || !origin.is_empty()) && !is_allowed(host, allowed) {
        return forbidden(
            "use localhost or the broker's IP address in the URL. This listener rejects unknown host names, \
             which other websites could abuse (DNS rebinding). To allow a name, add it to the broker's \
             --http-allowed-hosts",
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

fn is_allowed(host: &str, allowed: &[String]) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return false;
    };
    let name = authority.host().to_ascii_lowercase();
    let matches = |pattern: &String| match pattern.strip_prefix('*') {
        Some(domain) => name.ends_with(domain),
        None => name == *pattern,
    };

    name == "localhost"
        || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || allowed.iter().any(matches)
}
