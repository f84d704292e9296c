//! Downloads a JWKS, following redirects.

use crate::limits::{JWKS_BYTES_MAX, JWKS_FETCH_TIMEOUT, JWKS_REDIRECTS_MAX};
use anyhow::{Context, bail, ensure};
use hyper::body::Bytes;
use hyper::{Request, header};
use raftline_http_client::{Client, Url, is_loopback};
use raftline_security::rustls::ClientConfig;

/// Downloads `url` and returns the response body. The caller must apply a timeout.
pub(super) async fn download(url: &str, tls: &ClientConfig) -> anyhow::Result<Bytes> {
    // This ends before the caller's timeout, so that the error names the server and the proxy.
    let client = Client::new(tls, JWKS_FETCH_TIMEOUT / 2);
    let mut url: Url = url.parse()?;

    for _ in 0..=JWKS_REDIRECTS_MAX {
        let request = Request::get(url.as_str())
            .header(header::USER_AGENT, "raftlined")
            .body(String::new())?;
        let mut response = client.send(request, JWKS_FETCH_TIMEOUT).await?;

        let status = response.head.status;
        if status.is_success() {
            return Ok(response.read(JWKS_BYTES_MAX).await?);
        }

        match response.head.headers.get(header::LOCATION) {
            Some(location) if status.is_redirection() => url = redirect(&url, location.to_str()?)?,
            _ => bail!("{} responded with HTTP status {status}", response.address),
        }
    }

    bail!("the URL redirects more than {JWKS_REDIRECTS_MAX} times")
}

/// Resolves the `Location` header of a redirect. The new URL must use HTTPS, unless both URLs are plain HTTP on
/// loopback. Anyone who could alter the token keys in transit could log in as any user.
fn redirect(from: &Url, location: &str) -> anyhow::Result<Url> {
    let server = from.authority();
    let target = from
        .join(location)
        .with_context(|| format!("{server} redirects to an invalid URL"))?;

    let stays_local = from.scheme() == "http"
        && target.scheme() == "http"
        && target.host_str().is_some_and(is_loopback);
    ensure!(
        target.scheme() == "https" || stays_local,
        "{server} redirects to a URL without https://"
    );

    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_common::clock::Clock;
    use raftline_proto::ids::NodeId;
    use raftline_security::rustls::{ServerConfig, sign::SingleCertAndKey};
    use raftline_security::tls::{self, Duplex};
    use raftline_security::{dev::Authority, files, tokio_rustls::TlsAcceptor};
    use std::sync::Arc;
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

        let tls = tls::client_config(None, None).unwrap();
        let error = tokio::join!(download(&url, &tls), server).0.unwrap_err();
        assert!(error.to_string().contains("redirects more than"), "{error}");
    }

    /// One mock server acts as the proxy and, inside each tunnel, as the token issuer.
    #[tokio::test]
    async fn keys_are_fetched_through_a_proxy_and_a_redirect() {
        // The proxy variables apply to a whole process, so the download runs in a child.
        if let Some(authorities) = std::env::var_os("JWKS_TEST_CA") {
            let tls = tls::client_config(Some(authorities.as_ref()), None).unwrap();
            assert_eq!(
                download("https://idp.invalid/old", &tls).await.unwrap(),
                "keys"
            );
            return;
        }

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
        let proxy_url = format!("http://ann:p%40ss@{}/", listener.local_addr().unwrap());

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

        let mut child = std::process::Command::new(std::env::current_exe().unwrap())
            .arg("keys_are_fetched_through_a_proxy_and_a_redirect")
            .env_clear()
            .env("JWKS_TEST_CA", path("ca.pem"))
            .env("HTTPS_PROXY", proxy_url)
            .spawn()
            .unwrap();
        let heads = mock.await;
        assert!(child.wait().unwrap().success());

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
