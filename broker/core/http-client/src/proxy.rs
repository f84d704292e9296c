//! Reaches HTTPS servers through the proxy that the environment names.

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::client::conn::http1;
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use raftline_security::rustls::ClientConfig;
use raftline_security::{Secret, tls, tls::Duplex};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// An HTTP proxy that tunnels HTTPS with `CONNECT`. It cannot alter a response, because TLS ends at the server.
#[derive(Debug)]
pub struct Proxy {
    /// The proxy's `HOST:PORT`.
    address: String,
    authorization: Option<Secret>,
    /// Hosts and domains that are reached directly.
    exceptions: Vec<String>,
}

impl Proxy {
    /// Reads `https_proxy` and `no_proxy`, in lower or upper case. A proxy with a scheme other than `http` is not used.
    pub fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let either = |name: &str| variable(name).or_else(|| variable(&name.to_ascii_uppercase()));
        let url = either("https_proxy")?;
        let ("http", rest) = url.split_once("://").unwrap_or(("http", &url)) else {
            return None;
        };

        let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let server: Uri = format!("http://{server}").parse().ok()?;
        let decoded_login: Vec<u8> = percent_decode_str(login).collect();
        let credentials = BASE64_STANDARD.encode(decoded_login);
        let exceptions = either("no_proxy").unwrap_or_default().to_ascii_lowercase();
        Some(Self {
            address: format!("{}:{}", server.host()?, server.port_u16().unwrap_or(80)),
            authorization: (!login.is_empty()).then(|| Secret::new(format!("Basic {credentials}"))),
            exceptions: exceptions
                .split(',')
                .map(|host| host.trim().to_owned())
                .collect(),
        })
    }

    pub(crate) fn serves(&self, url: &Uri) -> bool {
        let host = bare_host(url).to_ascii_lowercase();
        let is_exception = |exception: &String| {
            let domain = exception.trim_start_matches(['*', '.']);
            exception == "*"
                || host == domain
                || (!domain.is_empty() && host.ends_with(&format!(".{domain}")))
        };
        !is_loopback(url) && !self.exceptions.iter().any(is_exception)
    }

    /// Connects through the proxy, or directly if that fails or takes longer than `tunnel_timeout`. The variable is
    /// often set for a whole machine, while the server is on the internal network.
    pub(crate) async fn connect(
        &self,
        address: &str,
        tls: Arc<ClientConfig>,
        tunnel_timeout: Duration,
    ) -> io::Result<Box<dyn Duplex>> {
        let tunnel = timeout(tunnel_timeout, self.tunnel(address, Arc::clone(&tls))).await;
        let error = match tunnel.ok().context("timed out").flatten() {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };

        tls::connect(address, Some(tls)).await.map_err(|cause| {
            let message = format!(
                "the proxy {} failed: {error:#}. A direct connection also failed: {cause}",
                self.address
            );
            io::Error::new(cause.kind(), message)
        })
    }

    async fn tunnel(
        &self,
        address: &str,
        tls: Arc<ClientConfig>,
    ) -> anyhow::Result<Box<dyn Duplex>> {
        let stream = tls::connect(&self.address, None).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;

        let mut request = Request::connect(address).header(header::HOST, address);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::PROXY_AUTHORIZATION, authorization.expose());
        }

        let request = request.body(String::new())?;
        let opening = async move {
            let response = sender.send_request(request).await?;
            ensure!(
                response.status().is_success(),
                "it rejected the CONNECT request with status {}",
                response.status()
            );
            Ok(())
        };
        let (opened, tunnel) = tokio::join!(opening, connection.without_shutdown());
        opened?;

        // In TLS the client speaks first, so nothing has been read beyond the proxy's answer.
        Ok(tls::handshake(tunnel?.io.into_inner(), address, tls).await?)
    }
}

fn bare_host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Returns true if the host is `localhost` or a loopback address. Resolves no name.
pub fn is_loopback(url: &Uri) -> bool {
    bare_host(url) == "localhost"
        || bare_host(url)
            .parse()
            .is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(url: &str, exceptions: &str) -> Option<Proxy> {
        let variables = [("HTTPS_PROXY", url), ("no_proxy", exceptions)];
        Proxy::from_environment(|name| {
            Some(variables.iter().find(|(set, _)| *set == name)?.1.to_owned())
        })
    }

    #[test]
    fn the_proxy_is_skipped_for_loopback_and_no_proxy() {
        assert!(proxy("", "").is_none() && proxy("socks5://p:1", "").is_none());
        let proxy = proxy("p:3128", ".corp.test, idp.test,").unwrap();
        for (host, expected) in [
            ("a.test", true),
            ("xidp.test", true),
            ("IDP.test", false),
            ("a.corp.test", false),
            ("[::1]", false),
        ] {
            assert_eq!(
                proxy.serves(&format!("https://{host}/").parse().unwrap()),
                expected,
                "{host}"
            );
        }
    }
}
