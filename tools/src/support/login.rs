//! The TLS and authentication options of every command. No flag takes a secret, because other users could see it in the
//! process list.

use crate::support::failure::{Code, OrCode as _};
use anyhow::Context;
use clap::Args;
use raftline_client::{AttemptKind, Attempts, ClientConfig, Credentials, Secret, TlsConfig};
use raftline_proto::access::ScramMechanism;
use raftline_security::files::{read_certificates, read_secret};
use raftline_security::trust;
use std::path::PathBuf;
use std::sync::Arc;

/// The TLS settings and credentials.
#[derive(Clone, Debug, Args)]
pub struct LoginArgs {
    /// Connect with TLS, trusting the system's CA certificates.
    #[arg(long, global = true, help_heading = HEADING, env = "RAFTLINE_TLS")]
    tls: bool,
    /// Connect with TLS, using this PEM file as the trust file (CAs, or the broker's own certificate).
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = "RAFTLINE_CA_CERT")]
    ca_cert: Option<PathBuf>,
    /// Connect with TLS, and authenticate with this certificate.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = "RAFTLINE_CLIENT_CERT")]
    client_cert: Option<PathBuf>,
    /// Private key for --client-cert [default: that file's path, with the extension replaced by .key].
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = "RAFTLINE_CLIENT_KEY", hide_env_values = true)]
    client_key: Option<PathBuf>,
    /// Log in as this user, with the password in RAFTLINE_PASSWORD or in --password-file.
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", env = "RAFTLINE_USERNAME")]
    pub(crate) username: Option<String>,
    /// File that contains the password for --username.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = "RAFTLINE_PASSWORD_FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// SCRAM-SHA-256 or SCRAM-SHA-512.
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", env = "RAFTLINE_SASL_MECHANISM", default_value = "SCRAM-SHA-256")]
    sasl_mechanism: ScramMechanism,
    /// Log in with the JWT in this file, which may be renewed while in use. Alternatively, set RAFTLINE_TOKEN.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = "RAFTLINE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// True if the broker addresses come from a saved connection profile (a context). A token in the environment is
    /// then ignored, because it may belong to another cluster.
    #[arg(skip)]
    pub(crate) is_from_context: bool,
}

const HEADING: &str = "Security";

impl LoginArgs {
    /// Returns the default client config with these TLS settings and credentials.
    ///
    /// # Errors
    /// A file cannot be used, or the user has no password.
    pub fn client_config(&self) -> anyhow::Result<ClientConfig> {
        let key = self
            .client_key
            .clone()
            .or_else(|| Some(self.client_cert.as_ref()?.with_extension("key")));
        let own = self.client_cert.as_deref().zip(key.as_deref());
        let tls = (self.tls || self.ca_cert.is_some() || key.is_some())
            .then(|| TlsConfig::from_files(self.ca_cert.as_deref(), own));

        Ok(ClientConfig::default()
            .tls(tls.transpose()?)
            .credentials(self.credentials()?)
            .client_id("raftline"))
    }

    /// Returns the reason why a broker would reject the client certificate, if one can be found locally. This is needed
    /// because the broker's TLS alert gives no reason.
    pub(crate) fn certificate_problem(&self) -> Option<String> {
        let file = self.client_cert.as_ref()?;
        trust::is_version_1(read_certificates(file).ok()?.first()?)
            .then(|| format!("{}: {}", file.display(), trust::VERSION_1_CLIENT))
    }

    /// Describes an authentication failure, and names the option that fixes it if one is known.
    pub(crate) fn explain(&self, tried: &Attempts) -> String {
        let hint = if tried.has(AttemptKind::LoginRequired) {
            "\nLog in with --username, --token-file or --client-cert"
        } else if tried.has(AttemptKind::ClientCertificateRequired) {
            if self.client_cert.is_none() {
                "\nGive a client certificate with --client-cert"
            } else {
                ""
            }
        } else if tried.has(AttemptKind::UnknownIssuer) {
            "\n--ca-cert must name a file with the broker's certificate, or with the CA that issued it"
        } else {
            ""
        };

        format!("{tried}{hint}")
    }

    fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        let variable = |name| std::env::var(name).ok().map(Secret::new);
        if let Some(user) = self.username.clone() {
            let password = self
                .password_file
                .as_deref()
                .map(read_secret)
                .transpose()?
                .or_else(|| variable("RAFTLINE_PASSWORD"));
            let password = password
                .context(
                    "--username needs a password: set RAFTLINE_PASSWORD, or give --password-file",
                )
                .or_code(Code::InvalidArgument)?;

            return Ok(Some(Credentials::Scram {
                user,
                password,
                mechanism: self.sasl_mechanism,
            }));
        }

        if let Some(file) = self.token_file.clone() {
            read_secret(&file)?;
            return Ok(Some(Credentials::Token(Arc::new(move || {
                read_secret(&file).map_err(|error| error.to_string())
            }))));
        }

        Ok(variable("RAFTLINE_TOKEN")
            .filter(|_| !self.is_from_context)
            .map(|token| Credentials::Token(Arc::new(move || Ok(token.clone())))))
    }
}
