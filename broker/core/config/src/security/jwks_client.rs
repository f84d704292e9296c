//! Downloads a JWKS over HTTP/1.1, following redirects and using the proxy that the environment names.

use crate::limits::{JWKS_BYTES_MAX, JWKS_FETCH_TIMEOUT, JWKS_REDIRECTS_MAX};
use anyhow::{Context, bail, ensure};
use axum::body::{Body, Bytes};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use raftline_security::resolver::Resolver;
use raftline_security::rustls::ClientConfig;
use raftline_security::tls::{self, Duplex};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An HTTP proxy that tunnels HTTPS with `CONNECT`. The proxy cannot alter the downloaded token keys, because the TLS
/// session ends at the token issuer.
pub(super) struct Proxy {
    /// The proxy's `HOST:PORT`.
    address: String,
    authorization: Option<String>,
    /// Hosts and domains that are reached directly.
    exceptions: Vec<String>,
}

impl Proxy {
    /// Reads `https_proxy` and `no_proxy`, in lower or upper case. A proxy with a scheme other than `http` is not used.
    pub(super) fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let either = |name: &str| variable(name).or_else(|| variable(&name.to_ascii_uppercase()));
        let url = either("https_proxy")?;
        let ("http", rest) = url.split_once("://").unwrap_or(("http", &url)) else {
            return None;
        };

        let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let server: Uri = format!("http://{server}").parse().ok()?;
        let exceptions = either("no_proxy").unwrap_or_default().to_ascii_lowercase();
        Some(Self {
            address: host_and_port(&server, 80)?,
            authorization: (!login.is_empty())
                .then(|| format!("Basic {}", BASE64_STANDARD.encode(percent_decode(login)))),
            exceptions: exceptions
                .split(',')
                .map(|host| host.trim().to_owned())
                .collect(),
        })
    }

    fn serves(&self, url: &Uri) -> bool {
        let host = bare_host(url).to_ascii_lowercase();
        let is_exception = |exception: &String| {
            let domain = exception.trim_start_matches(['*', '.']);
            exception == "*"
                || host == domain
                || (!domain.is_empty() && host.ends_with(&format!(".{domain}")))
        };
        !is_loopback(url) && !self.exceptions.iter().any(is_exception)
    }

    async fn connect(
        &self,
        address: &str,
        tls: Arc<ClientConfig>,
    ) -> anyhow::Result<Box<dyn Duplex>> {
        let addresses = Resolver::system().resolve(&self.address).await?;
        let stream = TcpStream::connect(addresses.as_slice()).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;

        let mut request = Request::connect(address).header(header::HOST, address);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::PROXY_AUTHORIZATION, authorization);
        }

        let request = request.body(Body::empty())?;
        let opening = async move {
            let response = sender.send_request(request).await?;
            ensure!(
                response.status().is_success(),
                "it rejected the CONNECT request with status {}",
                response.status()
            );
            Ok(hyper::upgrade::on(response).await?)
        };
        let tunnel = tokio::join!(opening, connection.with_upgrades()).0?;

        // In TLS the client speaks first, so nothing has been read beyond the proxy's answer.
        let tunnel = tunnel
            .downcast::<TokioIo<TcpStream>>()
            .ok()
            .context("the connection was lost")?;
        Ok(tls::handshake(tunnel.io.into_inner(), address, tls).await?)
    }
}

/// Downloads `url` and returns the response body. The caller must apply a timeout.
pub(super) async fn download(
    url: &str,
    tls: Arc<ClientConfig>,
    proxy: Option<&Proxy>,
) -> anyhow::Result<Bytes> {
    let mut url: Uri = url.parse()?;
    for _ in 0..=JWKS_REDIRECTS_MAX {
        match get(&url, Arc::clone(&tls), proxy).await? {
            JwksResponse::Body(body) => return Ok(body),
            JwksResponse::Redirect(location) => url = redirect(&url, &location)?,
        }
    }
    bail!("the URL redirects more than {JWKS_REDIRECTS_MAX} times")
}

enum JwksResponse {
    Body(Bytes),
    Redirect(String),
}

async fn connect(
    url: &Uri,
    tls: Arc<ClientConfig>,
    proxy: Option<&Proxy>,
) -> anyhow::Result<Box<dyn Duplex>> {
    let is_plain = url.scheme_str() == Some("http");
    let address =
        host_and_port(url, if is_plain { 80 } else { 443 }).context("the URL has no host")?;
    let Some(proxy) = proxy.filter(|proxy| proxy.serves(url)) else {
        return Ok(tls::connect(&address, (!is_plain).then_some(tls)).await?);
    };

    let tunnel = timeout(
        JWKS_FETCH_TIMEOUT / 2,
        proxy.connect(&address, Arc::clone(&tls)),
    )
    .await;

    match tunnel.ok().context("timed out").flatten() {
        Ok(stream) => Ok(stream),
        // The variable is often set for a whole machine, while the issuer is on the internal network.
        Err(error) => tls::connect(&address, Some(tls)).await.with_context(|| {
            format!(
                "the proxy {} failed: {error:#}. A direct connection to {address} also failed",
                proxy.address
            )
        }),
    }
}

async fn get(
    url: &Uri,
    tls: Arc<ClientConfig>,
    proxy: Option<&Proxy>,
) -> anyhow::Result<JwksResponse> {
    let server = url.authority().context("the URL has no host")?.to_string();
    let stream = connect(url, tls, proxy).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, server.as_str())
        .header(header::USER_AGENT, "raftlined")
        .body(Body::empty())?;
    let exchange = async move {
        let response = sender.send_request(request).await?;
        if let Some(location) = response.headers().get(header::LOCATION)
            && response.status().is_redirection()
        {
            return Ok(JwksResponse::Redirect(location.to_str()?.to_owned()));
        }

        ensure!(
            response.status().is_success(),
            "{server} responded with HTTP status {}",
            response.status()
        );

        Ok(JwksResponse::Body(
            axum::body::to_bytes(Body::new(response.into_body()), JWKS_BYTES_MAX).await?,
        ))
    };

    tokio::join!(exchange, connection).0
}

/// Resolves the `Location` header of a redirect. The new URL must use HTTPS, unless both URLs are plain HTTP on
/// loopback. Anyone who could alter the token keys in transit could log in as any user.
fn redirect(from: &Uri, location: &str) -> anyhow::Result<Uri> {
    let scheme = from.scheme_str().unwrap_or("https");
    let server = from.authority().context("the URL has no host")?;
    let directory = from
        .path()
        .rsplit_once('/')
        .map_or("", |(directory, _)| directory);

    let is_absolute = location
        .split_once("://")
        .is_some_and(|(before, _)| !before.contains(['/', '?']));
    let target = match location {
        _ if is_absolute => location.to_owned(),
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{server}{location}"),
        _ if location.starts_with('?') => format!("{scheme}://{server}{}{location}", from.path()),
        _ => format!("{scheme}://{server}{directory}/{location}"),
    };

    let target: Uri = target
        .parse()
        .ok()
        .with_context(|| format!("{server} redirects to an invalid URL"))?;
    let stays_local =
        scheme == "http" && target.scheme_str() == Some("http") && is_loopback(&target);
    ensure!(
        target.scheme_str() == Some("https") || stays_local,
        "{server} redirects to a URL without https://"
    );

    Ok(target)
}

fn host_and_port(url: &Uri, default_port: u16) -> Option<String> {
    Some(format!(
        "{}:{}",
        url.host()?,
        url.port_u16().unwrap_or(default_port)
    ))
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

fn percent_decode(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part
            .get(..2)
            .and_then(|digits| u8::from_str_radix(digits, 16).ok())
        {
            Some(byte) => bytes.extend([byte].into_iter().chain(part[2..].bytes())),
            None => bytes.extend([b'%'].into_iter().chain(part.bytes())),
        }
    }

    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_common::clock::Clock;
    use raftline_proto::ids::NodeId;
    use raftline_security::rustls::{ServerConfig, sign::SingleCertAndKey};
    use raftline_security::{dev::Authority, files, tokio_rustls::TlsAcceptor};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Reads the head of a request, sends the response, and returns the head.
    async fn answer(stream: &mut impl Duplex, response: &str) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        head
    }

    fn proxy(url: &str, exceptions: &str) -> Option<Proxy> {
        let variables = [("HTTPS_PROXY", url), ("no_proxy", exceptions)];
        Proxy::from_environment(|name| {
            Some(variables.iter().find(|(set, _)| *set == name)?.1.to_owned())
        })
    }

    #[test]
    fn redirects_are_resolved_and_never_drop_tls() {
        for (from, location, expected) in [
            ("https://a/b/c", "https://d/e", Some("https://d/e")),
            ("https://a/b/c", "//d/e", Some("https://d/e")),
            (
                "https://a:1/b/c",
                "/e?u=http://x",
                Some("https://a:1/e?u=http://x"),
            ),
            ("https://a/b/c", "e", Some("https://a/b/e")),
            (
                "http://localhost/c",
                "http://127.0.0.1:2/e",
                Some("http://127.0.0.1:2/e"),
            ),
            ("https://a/b", "http://a/b", None),
            ("https://a/b", "http://localhost/b", None),
            ("http://localhost/c", "http://a/b", None),
        ] {
            let target = redirect(&from.parse().unwrap(), location)
                .ok()
                .map(|url| url.to_string());
            assert_eq!(target.as_deref(), expected, "{from} to {location}");
        }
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

    #[tokio::test]
    async fn a_redirect_loop_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = async {
            for _ in 0..=JWKS_REDIRECTS_MAX {
                let response = "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n";
                answer(&mut listener.accept().await.unwrap().0, response).await;
            }
        };

        let tls = tls::client_config(None, None).unwrap().into();
        let error = tokio::join!(download(&url, tls, None), server)
            .0
            .unwrap_err();
        assert!(error.to_string().contains("redirects more than"), "{error}");
    }

    /// One mock server acts as the proxy and, inside each tunnel, as the token issuer.
    #[tokio::test]
    async fn keys_are_fetched_through_a_proxy_and_a_redirect() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let authority = Authority::create(directory.path(), Clock::start().now().wall, 1).unwrap();
        authority
            .issue_node("c", NodeId(1), &["idp.invalid".into()])
            .unwrap();

        let key = files::read_key_pair(&path("node-1.pem"), &path("node-1.key")).unwrap();
        let issuer = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        let issuer = TlsAcceptor::from(Arc::new(issuer));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = proxy(
            &format!("http://ann:p%40ss@{}/", listener.local_addr().unwrap()),
            "",
        );

        let mock = async {
            let mut heads = String::new();
            for response in [
                "HTTP/1.1 301 Moved\r\nLocation: /new\r\nContent-Length: 0\r\n\r\n",
                "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nkeys",
            ] {
                let mut stream = listener.accept().await.unwrap().0;
                heads += &answer(&mut stream, "HTTP/1.1 200 OK\r\n\r\n").await;
                heads += &answer(&mut issuer.accept(stream).await.unwrap(), response).await;
            }

            heads
        };

        let tls = tls::client_config(Some(&path("ca.pem")), None)
            .unwrap()
            .into();
        let (body, heads) = tokio::join!(
            download("https://idp.invalid/old", tls, proxy.as_ref()),
            mock
        );
        assert_eq!(body.unwrap(), "keys");

        for expected in [
            "CONNECT idp.invalid:443 ",
            "Basic YW5uOnBAc3M=",
            "GET /old ",
            "GET /new ",
        ] {
            assert!(heads.contains(expected), "{expected}: {heads}");
        }
    }
}
