//! Builds a TLS configuration from the `ssl.*` properties.

use super::directory::SecretsDirectory;
use super::properties::Properties;
use raftline_security::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use raftline_security::rustls::pki_types::pem::PemObject;
use raftline_security::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use raftline_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use raftline_security::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use raftline_security::trust::TrustStore;
use raftline_security::{files, tls};
use raftline_text as text;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// Reads the properties that start with `prefix`.
pub(super) fn config(
    properties: &Properties,
    prefix: &str,
    directory: &mut SecretsDirectory,
) -> Result<Arc<ClientConfig>, String> {
    let mut find = |names: &[&str]| Pem::find(properties, prefix, names, directory);
    let authorities = find(&[
        "truststore.certificates",
        "truststore.location",
        "ca.pem",
        "ca.location",
    ])?;
    let chain = find(&[
        "keystore.certificate.chain",
        "keystore.location",
        "certificate.pem",
        "certificate.location",
    ])?;
    let key = find(&[
        "keystore.key",
        "keystore.location",
        "key.pem",
        "key.location",
    ])?;

    let trusted = match authorities {
        Some(pem) => {
            let store =
                TrustStore::of_certificates(Path::new(&pem.property), pem.sections("certificate")?);
            Arc::new(store.map_err(|error| error.to_string())?)
        }
        None => Arc::clone(&SYSTEM),
    };

    let property = format!("{prefix}endpoint.identification.algorithm");
    let algorithm = properties
        .get_even_empty(&property)
        .map(str::to_ascii_lowercase);
    let verifier: Arc<dyn ServerCertVerifier> = match algorithm.as_deref() {
        None | Some("https") => trusted,
        Some("" | "\"\"" | "none") => Arc::new(AnyHostName(trusted)),
        Some(_) => {
            return Err(format!(
                "{property} must be https, or empty to accept any host name"
            ));
        }
    };

    let own = match (chain, key) {
        (Some(chain), Some(key)) => Some(key_pair(&chain, &key)?),
        (Some(chain), None) => {
            return Err(format!(
                "{} also needs {prefix}keystore.key",
                chain.property
            ));
        }
        (None, Some(key)) => {
            return Err(format!(
                "{} also needs {prefix}keystore.certificate.chain",
                key.property
            ));
        }
        (None, None) => None,
    };
    Ok(build(verifier, own))
}

/// Returns a configuration that trusts the operating system's CAs.
pub(crate) fn system_config() -> Arc<ClientConfig> {
    build(Arc::<TrustStore>::clone(&SYSTEM), None)
}

fn build(verifier: Arc<dyn ServerCertVerifier>, own: Option<CertifiedKey>) -> Arc<ClientConfig> {
    let builder = tls::client_builder()
        .dangerous()
        .with_custom_certificate_verifier(verifier);

    Arc::new(match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    })
}

fn key_pair(chain: &Pem, key: &Pem) -> Result<CertifiedKey, String> {
    if key.text.contains("BEGIN ENCRYPTED") || key.text.contains(",ENCRYPTED") {
        return Err(format!(
            "the key in {} is encrypted. Decrypt it with `openssl pkey -in KEY -out plain.pem`",
            key.property
        ));
    }

    let private = key.sections("private key")?.swap_remove(0);
    files::key_pair(chain.sections("certificate")?, private).map_err(|error| {
        format!(
            "{} is not a usable key for {}: {error}",
            key.property, chain.property
        )
    })
}

/// The PEM text that a property holds or points to.
struct Pem {
    property: String,
    text: String,
}

impl Pem {
    /// Reads the first of the properties `names` that is set. The contents decide the format, whatever the store's type says.
    fn find(
        properties: &Properties,
        prefix: &str,
        names: &[&str],
        directory: &mut SecretsDirectory,
    ) -> Result<Option<Self>, String> {
        for name in names {
            let property = format!("{prefix}{name}");
            let Some(value) = properties.get(&property) else {
                continue;
            };
            if !name.ends_with(".location") {
                return Ok(Some(Self {
                    property,
                    text: value.to_owned(),
                }));
            }

            let extension = Path::new(value).extension().unwrap_or_default();
            let is_java_store = ["jks", "p12", "pfx"]
                .iter()
                .any(|known| extension.eq_ignore_ascii_case(known));
            return match directory.read(value).map(|bytes| text::decode(&bytes)) {
                Ok(Ok(text)) if text.contains(BEGIN) => Ok(Some(Self { property, text })),
                Ok(Err(cause)) if !is_java_store => {
                    Err(format!("{property}: {cause}. The setting {CONVERSION}"))
                }
                Err(cause) if !is_java_store => Err(format!("{property}: {cause}")),
                _ => Err(format!("{property} {CONVERSION}")),
            };
        }

        Ok(None)
    }

    /// Returns at least one section. Restores the line breaks, which continuation lines remove.
    fn sections<T: PemObject>(&self, kind: &str) -> Result<Vec<T>, String> {
        let lines: Vec<_> = self
            .text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'))
            .collect();
        let missing = || {
            format!(
                "{} has no valid {kind} in PEM. In an inline value, end each line but the last with a backslash",
                self.property
            )
        };

        let mut restored = String::new();
        for section in lines.join("\n").split(BEGIN).skip(1) {
            let (label, rest) = section.split_once("-----").ok_or_else(missing)?;
            let (body, _) = rest.split_once("-----END ").ok_or_else(missing)?;
            let body: String = body.split_whitespace().collect();
            restored.push_str(&format!(
                "{BEGIN}{label}-----\n{body}\n-----END {label}-----\n"
            ));
        }

        let sections: Result<Vec<T>, _> = T::pem_slice_iter(restored.as_bytes()).collect();
        sections
            .ok()
            .filter(|sections| !sections.is_empty())
            .ok_or_else(missing)
    }
}

/// A verifier that checks the certificate's chain, but not its names.
#[derive(Debug)]
struct AnyHostName(Arc<TrustStore>);

impl ServerCertVerifier for AnyHostName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.verify_server_chain(certificate, chain, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The operating system's CAs. They are read once, whereas credentials are read again to notice edits.
static SYSTEM: LazyLock<Arc<TrustStore>> = LazyLock::new(|| Arc::new(TrustStore::system()));

const BEGIN: &str = "-----BEGIN ";

const CONVERSION: &str = "must name a PEM file inside --link-secrets-dir. Convert a JKS store with `keytool \
    -importkeystore -srckeystore STORE.jks -destkeystore STORE.p12 -deststoretype PKCS12`, and then the PKCS #12 store \
    with `openssl pkcs12 -in STORE.p12 -nodes -out STORE.pem`";
