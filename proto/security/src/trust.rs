//! Verifies certificates against a trust file, as Kafka does against a trust store.
//!
//! A certificate is accepted if a CA in the file issued it, or if the certificate itself is in the file ("pinned"). webpki verifies
//! chains. It rejects X.509 version 1 and CA certificates as end entities, so pinned certificates are checked here.

use crate::files::{self, FileError};
use crate::tls::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use std::path::Path;
use std::sync::Arc;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};
use x509_cert::{Certificate, Version};

/// The explanation for rejecting a client's version 1 certificate. It is short enough for an audit event.
pub const VERSION_1_CLIENT: &str = "X.509 version 1 certificates cannot be verified. Ask the owner of your \
    CA to reissue it with: openssl x509 -req -in client.csr -CA ca.pem -CAkey ca.key -days 365 -extfile \
    <(echo basicConstraints=CA:FALSE) -out client.pem";

/// The certificates that one end of a connection trusts.
#[derive(Debug)]
pub struct TrustStore {
    pinned: Vec<CertificateDer<'static>>,
    /// The certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// The subject names of the trusted certificates. A server sends them to clients, which use them to choose a client
    /// certificate.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TrustStore {
    /// Loads a PEM file.
    ///
    /// # Errors
    /// The file cannot be read, has no certificate, or has a malformed one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Self::of_certificates(path, files::read_certificates(path)?)
    }

    /// Trusts certificates that were already read. `path` only names them in errors.
    ///
    /// # Errors
    /// A certificate is malformed.
    pub fn of_certificates(
        path: &Path,
        pinned: Vec<CertificateDer<'static>>,
    ) -> Result<Self, FileError> {
        let mut all = RootCertStore::empty();
        let mut roots = RootCertStore::empty();
        for (number, certificate) in (1..).zip(&pinned) {
            let malformed = |error| FileError::new(path, format!("certificate {number}: {error}"));
            all.add(certificate.clone()).map_err(malformed)?;
            // webpki lets any trust anchor issue certificates. A pinned client could then issue itself one for `CN=admin`.
            if ca_flag(certificate) != Some(false) {
                roots.add(certificate.clone()).map_err(malformed)?;
            }
        }

        Ok(Self {
            pinned,
            subjects: all.subjects(),
            ..Self::of_roots(roots)
        })
    }

    /// Loads the CAs of the operating system.
    #[must_use]
    pub fn system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self::of_roots(roots)
    }

    fn of_roots(roots: RootCertStore) -> Self {
        let algorithms = provider().signature_verification_algorithms;
        Self {
            pinned: Vec::new(),
            roots: Arc::new(roots),
            subjects: Vec::new(),
            algorithms,
        }
    }

    /// Verifies a server's certificate, but not the names in it.
    ///
    /// # Errors
    /// The certificate is not trusted, has expired, or is not for servers.
    pub fn verify_server_chain(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some(pinned) = self.find_pinned(certificate) {
            return verify_pinned(&pinned, ID_KP_SERVER_AUTH, now);
        }

        if is_version_1(certificate) {
            return Err(explained(format!(
                "the server's certificate is X.509 version 1, which cannot be verified. Add that \
                 certificate itself to the trust file, or {REISSUE_SERVER}"
            )));
        }

        reject_ca(certificate, "server")?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate.try_into()?,
            &self.roots,
            chain,
            now,
            self.algorithms.all,
        )
    }

    /// Returns the verifier for a listener. With [`ClientAuth::Optional`], a client may send no certificate.
    #[must_use]
    pub fn into_client_verifier(self, auth: ClientAuth) -> Arc<dyn ClientCertVerifier> {
        // Building fails only if there are no roots.
        let chains =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider())
                .build();
        Arc::new(ClientVerifier {
            store: self,
            chains: chains.ok(),
            auth,
        })
    }

    fn find_pinned(&self, certificate: &CertificateDer<'_>) -> Option<Certificate> {
        Certificate::from_der(self.pinned.iter().find(|pinned| *pinned == certificate)?).ok()
    }
}

impl ServerCertVerifier for TrustStore {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_server_chain(certificate, chain, now)?;
        let without_names = Certificate::from_der(certificate).ok().filter(|parsed| {
            matches!(
                parsed.tbs_certificate().get_extension::<SubjectAltName>(),
                Ok(None)
            )
        });

        match without_names {
            None => verify_server_name(&certificate.try_into()?, name)?,
            // Java and OpenSSL fall back to the common name. That is safe for a pinned certificate, which no name constraint binds.
            Some(parsed)
                if self.find_pinned(certificate).is_some() && has_common_name(&parsed, name) => {}
            Some(_) => {
                return Err(explained(format!(
                    "the server's certificate is not valid for {}, because it has no subjectAltName. To fix \
                     this, {REISSUE_SERVER}",
                    name.to_str()
                )));
            }
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(pinned) = self
            .find_pinned(certificate)
            .filter(|_| is_version_1(certificate))
        else {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };

        // rustls has no function for a bare public key in TLS 1.2, where a scheme may stand for several key types.
        let key = pinned.tbs_certificate().subject_public_key_info();
        let key_type = key
            .algorithm
            .to_der()
            .map_err(|_| CertificateError::BadEncoding)?;

        let of_scheme = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = of_scheme
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| {
                // webpki's identifiers lack the two bytes of the DER header.
                key_type.get(2..) == Some(algorithm.public_key_alg_id().as_ref())
                    && algorithm
                        .verify_signature(
                            key.subject_public_key.raw_bytes(),
                            message,
                            signed.signature(),
                        )
                        .is_ok()
            });

        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self
            .find_pinned(certificate)
            .and_then(|_| version_1_public_key(certificate))
        {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(
                message,
                &key.into(),
                signed,
                &self.algorithms,
            ),
            None => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a listener's clients must send a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    Optional,
    Required,
}

#[derive(Debug)]
struct ClientVerifier {
    store: TrustStore,
    /// The chain verifier; `None` if the trust file has no CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.store.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(pinned) = self.store.find_pinned(certificate) {
            return verify_pinned(&pinned, ID_KP_CLIENT_AUTH, now)
                .map(|()| ClientCertVerified::assertion());
        }
        if is_version_1(certificate) {
            return Err(explained(VERSION_1_CLIENT.to_owned()));
        }

        reject_ca(certificate, "client")?;
        self.chains
            .as_ref()
            .ok_or(CertificateError::UnknownIssuer)?
            .verify_client_cert(certificate, chain, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.store
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.store
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.store.supported_verify_schemes()
    }
}

/// Returns true for a certificate without extensions, as `openssl x509 -req` of OpenSSL 3.0 creates by default.
#[must_use]
pub fn is_version_1(certificate: &[u8]) -> bool {
    version_1_public_key(certificate).is_some()
}

/// Returns the DER `SubjectPublicKeyInfo` of a version 1 certificate, which rustls cannot parse. `None` for other versions.
pub(crate) fn version_1_public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let fields = parsed.tbs_certificate();
    (fields.version() == Version::V1).then(|| fields.subject_public_key_info().to_der().ok())?
}

fn verify_pinned(
    certificate: &Certificate,
    purpose: ObjectIdentifier,
    now: UnixTime,
) -> Result<(), Error> {
    let fields = certificate.tbs_certificate();
    let usage = fields
        .get_extension::<ExtendedKeyUsage>()
        .map_err(|_| CertificateError::BadEncoding)?;

    if now.as_secs() < fields.validity().not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet.into())
    } else if now.as_secs() > fields.validity().not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired.into())
    } else if usage.is_some_and(|(_, usage)| !usage.0.contains(&purpose)) {
        Err(CertificateError::InvalidPurpose.into())
    } else {
        Ok(())
    }
}

/// Rejects a CA certificate that is presented as a server's or client's own, with a clearer message than webpki's
/// `CaUsedAsEndEntity`. This is common, because `openssl req -x509` marks every certificate as a CA.
fn reject_ca(certificate: &[u8], side: &str) -> Result<(), Error> {
    if ca_flag(certificate) != Some(true) {
        return Ok(());
    }
    Err(explained(format!(
        "the {side}'s certificate is self-signed or marked as a CA (CA:TRUE), and it is not in the trust \
         file. Add that certificate itself to the file, or have a trusted CA reissue it with CA:FALSE"
    )))
}

/// Returns whether the certificate is marked as a CA, or `None` if it has no basic constraints extension.
fn ca_flag(certificate: &[u8]) -> Option<bool> {
    let parsed = Certificate::from_der(certificate).ok()?;
    Some(
        parsed
            .tbs_certificate()
            .get_extension::<BasicConstraints>()
            .ok()??
            .1
            .ca,
    )
}

fn has_common_name(certificate: &Certificate, name: &ServerName<'_>) -> bool {
    let attributes = certificate.tbs_certificate().subject().iter();
    let common = attributes
        .filter(|attribute| attribute.oid == x509_cert::der::oid::db::rfc4519::CN)
        .last();
    common.is_some_and(|common| {
        common
            .value
            .value()
            .eq_ignore_ascii_case(name.to_str().as_bytes())
    })
}

fn explained(message: String) -> Error {
    Error::Other(OtherError(Arc::new(std::io::Error::other(message))))
}

/// The end of a message about a server certificate that lacks extensions.
pub const REISSUE_SERVER: &str = "reissue it with: openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 365 \
     -extfile <(echo subjectAltName=DNS:HOST,IP:ADDRESS) -out server.pem";
