//! The address of the Redis or etcd that an import copies, from `HOST:PORT` or a URL.

use anyhow::{Context as _, ensure};
use url::Url;

/// A parsed `--from-redis` or `--from-etcd`.
#[derive(Clone, Debug)]
pub(super) struct SourceAddress {
    /// `HOST:PORT`.
    pub(super) address: String,
    /// Whether the URL's scheme asks for TLS.
    pub(super) has_tls: bool,
}

impl SourceAddress {
    pub(super) fn of_redis(text: &str) -> anyhow::Result<Self> {
        // Many applications write the default database into their URL.
        Self::parse(text.strip_suffix("/0").unwrap_or(text), "redis", 6379)
    }

    pub(super) fn of_etcd(text: &str) -> anyhow::Result<Self> {
        Self::parse(text, "http", 2379)
    }

    /// Accepts URLs with `scheme`, and with its TLS form, which ends in `s`.
    fn parse(text: &str, scheme: &str, default_port: u16) -> anyhow::Result<Self> {
        let usage = || {
            format!(
                "expected one HOST:PORT, or one URL such as {scheme}://localhost:{default_port}"
            )
        };
        let (given_scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let has_tls = given_scheme.strip_suffix('s') == Some(scheme);
        ensure!(
            given_scheme.is_empty() || given_scheme == scheme || has_tls,
            "expected HOST:PORT, or a URL that begins with {scheme}:// or {scheme}s://"
        );

        ensure!(
            !rest.contains('@'),
            "the address must not hold a login. Use --source-username and --source-password-file"
        );

        // With a scheme that it knows, the library would drop an explicit port 80 or 443.
        let url = Url::parse(&format!("tcp://{rest}"))
            .ok()
            .with_context(usage)?;
        ensure!(
            matches!(url.path(), "" | "/") && url.query().is_none(),
            "an import copies the whole server, so the URL must end after the port"
        );

        let host = url
            .host_str()
            .filter(|host| !host.contains(','))
            .with_context(usage)?;
        ensure!(url.port().is_some() || !given_scheme.is_empty(), usage());

        let address = format!("{host}:{}", url.port().unwrap_or(default_port));
        Ok(Self { address, has_tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_give_the_address_and_tls() {
        for (parsed, address, has_tls) in [
            (SourceAddress::of_redis("cache:7000"), "cache:7000", false),
            (
                SourceAddress::of_redis("redis://cache"),
                "cache:6379",
                false,
            ),
            (
                SourceAddress::of_redis("rediss://cache:1/0"),
                "cache:1",
                true,
            ),
            (SourceAddress::of_etcd("http://[::1]/"), "[::1]:2379", false),
            (SourceAddress::of_etcd("https://kv:1"), "kv:1", true),
        ] {
            let parsed = parsed.unwrap();
            assert_eq!(
                (parsed.address.as_str(), parsed.has_tls),
                (address, has_tls)
            );
        }
    }

    #[test]
    fn other_addresses_are_rejected_with_the_cause() {
        for (text, hint) in [
            ("cache", "one HOST:PORT"),
            ("redis://", "one HOST:PORT"),
            ("a:1,b:2", "one HOST:PORT"),
            ("http://cache:1", "rediss://"),
            ("redis://ann:secret@cache", "--source-password-file"),
            ("redis://cache/3", "whole server"),
        ] {
            let message = SourceAddress::of_redis(text).unwrap_err().to_string();
            assert!(message.contains(hint), "{text}: {message}");
        }
    }
}
