//! The options for connecting to the Redis or etcd that an import copies.

use super::source_address::SourceAddress;
use anyhow::Context as _;
use clap::Args;
use raftline_security::rustls::ClientConfig;
use raftline_security::tls;
use std::path::PathBuf;

/// The credentials for the source. Those for the brokers are never sent there.
#[derive(Clone, Debug, Args)]
pub(super) struct SourceLogin {
    /// Log in to the source as this user [default: `default` for Redis, `root` for etcd].
    #[arg(long, value_name = "NAME", requires = "source_password_file")]
    pub(super) source_username: Option<String>,
    /// Log in to the source with the password in this file.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    source_password_file: Option<PathBuf>,
    /// Connect to the source with TLS. Its certificate options imply this.
    #[arg(long, conflicts_with = "file")]
    source_tls: bool,
    /// Trust these CA certificates for the source [default: the system's].
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    source_ca_cert: Option<PathBuf>,
    /// Present this client certificate to the source.
    #[arg(
        long,
        value_name = "FILE",
        requires = "source_client_key",
        conflicts_with = "file"
    )]
    source_client_cert: Option<PathBuf>,
    /// The private key of --source-client-cert.
    #[arg(long, value_name = "FILE", requires = "source_client_cert")]
    source_client_key: Option<PathBuf>,
}

impl SourceLogin {
    /// Returns these options, with TLS if the source's URL asks for it.
    pub(super) fn for_source(&self, source: &SourceAddress) -> Self {
        Self {
            source_tls: self.source_tls || source.has_tls,
            ..self.clone()
        }
    }

    pub(super) fn password(&self) -> anyhow::Result<Option<String>> {
        let Some(path) = &self.source_password_file else {
            return Ok(None);
        };

        let text = std::fs::read_to_string(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
    }

    pub(super) fn tls(&self) -> anyhow::Result<Option<ClientConfig>> {
        let authorities = self.source_ca_cert.as_deref();
        let own = self
            .source_client_cert
            .as_deref()
            .zip(self.source_client_key.as_deref());
        if !self.source_tls && authorities.is_none() && own.is_none() {
            return Ok(None);
        }

        Ok(Some(tls::client_config(authorities, own)?))
    }
}
