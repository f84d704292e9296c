//! TLS handshakes with the certificates that common guides create: self-signed, marked as a CA, or X.509 version 1.
#![cfg(feature = "broker")]
#![allow(clippy::unwrap_used, reason = "a test that cannot continue has failed")]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use raftline_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use raftline_security::rustls::{self, ServerConfig};
use raftline_security::trust::{ClientAuth, TrustStore};
use raftline_security::{files, tls, tokio_rustls::TlsAcceptor};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    SigningKey,
};
use std::io::Write as _;
use std::sync::Arc;
use tempfile::NamedTempFile;
use x509_cert::der::asn1::{Any, BitString};
use x509_cert::der::{Decode, Encode};

struct Identity {
    params: CertificateParams,
    key: KeyPair,
    der: Vec<u8>,
}

impl Identity {
    /// Creates a certificate for `localhost`, marked as a CA as by `openssl req -x509`. It is self-signed without an issuer.
    fn new(issuer: Option<&Self>, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, "localhost");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);

        let key = KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => {
                params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key))
            }
            None => params.self_signed(&key),
        };

        Self {
            der: certificate.unwrap().der().to_vec(),
            params,
            key,
        }
    }

    fn leaf(issuer: Option<&Self>) -> Self {
        Self::new(issuer, |params| params.is_ca = IsCa::ExplicitNoCa)
    }

    /// Removes the version and the extensions from a new certificate, and signs it again.
    fn version_1(issuer: Option<&Self>) -> Self {
        let mut identity = Self::leaf(issuer);
        let mut parts = Vec::<Any>::from_der(&identity.der).unwrap();
        let fields = parts[0].decode_as::<Vec<Any>>().unwrap()[1..7]
            .to_vec()
            .to_der()
            .unwrap();
        let signature = issuer.unwrap_or(&identity).key.sign(&fields).unwrap();

        parts[0] = Any::from_der(&fields).unwrap();
        parts[2] = Any::encode_from(&BitString::from_bytes(&signature).unwrap()).unwrap();
        identity.der = parts.to_der().unwrap();
        identity
    }

    fn certificate_file(&self) -> NamedTempFile {
        let base64 = BASE64_STANDARD.encode(&self.der);
        saved(&format!(
            "-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n"
        ))
    }

    fn load(&self) -> CertifiedKey {
        files::read_key_pair(
            self.certificate_file().path(),
            saved(&self.key.serialize_pem()).path(),
        )
        .unwrap()
    }

    fn as_trust_store(&self) -> TrustStore {
        TrustStore::read(self.certificate_file().path()).unwrap()
    }
}

fn saved(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// One end of a connection: what it sends, and the content of its trust file.
type End<'a> = (&'a CertifiedKey, &'a Identity);

/// Returns the errors of both ends in TLS 1.2 and 1.3, with an empty string for success.
async fn handshakes(host: &str, client: End<'_>, server: End<'_>) -> [String; 2] {
    let mut outcomes = [String::new(), String::new()];
    for (outcome, version) in outcomes
        .iter_mut()
        .zip([&rustls::version::TLS12, &rustls::version::TLS13])
    {
        let server = ServerConfig::builder_with_provider(tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(
                server
                    .1
                    .as_trust_store()
                    .into_client_verifier(ClientAuth::Required),
            )
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(server.0.clone())));

        let mut config =
            tls::client_config(Some(client.1.certificate_file().path()), None).unwrap();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(client.0.clone()));

        let (near, far) = tokio::io::duplex(1 << 16);
        let address = format!("{host}:1");
        let (client, server) = tokio::join!(
            tls::handshake(near, &address, config.into()),
            TlsAcceptor::from(Arc::new(server)).accept(far)
        );

        outcome.extend(
            client
                .err()
                .into_iter()
                .chain(server.err())
                .map(|error| format!("{error}\n")),
        );
    }

    outcomes
}

/// Presents a certificate as the client's and as the server's. An empty `expected` means success.
async fn check(presented: &CertifiedKey, trusted: &Identity, expected: &str) {
    let other = Identity::leaf(None);
    let other_key = other.load();
    let as_client = handshakes("localhost", (presented, &other), (&other_key, trusted)).await;
    let as_server = handshakes("localhost", (&other_key, trusted), (presented, &other)).await;
    for outcome in as_client.iter().chain(&as_server) {
        assert!(
            outcome.contains(expected) && outcome.is_empty() == expected.is_empty(),
            "{expected}: {outcome}"
        );
    }
}

#[tokio::test]
async fn a_certificate_in_the_trust_file_is_accepted() {
    let ca = Identity::new(None, |params| {
        params.distinguished_name.push(DnType::CommonName, "CA")
    });
    for identity in [
        Identity::new(None, |_| {}),
        Identity::new(None, |params| params.subject_alt_names.clear()),
        Identity::leaf(None),
        Identity::leaf(Some(&ca)),
        Identity::version_1(None),
        Identity::version_1(Some(&ca)),
    ] {
        let key = identity.load();
        check(&key, &identity, "").await;
        for outcome in handshakes("elsewhere", (&key, &identity), (&key, &identity)).await {
            assert!(outcome.contains("not valid for"), "{outcome}");
        }
        let without_its_key = CertifiedKey::new(key.cert.clone(), ca.load().key);
        check(&without_its_key, &identity, "BadSignature").await;
    }

    check(&Identity::leaf(Some(&ca)).load(), &ca, "").await;
}

#[tokio::test]
async fn a_certificate_in_the_trust_file_is_still_checked_for_validity_and_purpose() {
    let expired = Identity::new(None, |params| {
        params.not_after = rcgen::date_time_ymd(2001, 1, 1)
    });
    check(&expired.load(), &expired, "Expired").await;

    let early = Identity::new(None, |params| {
        params.not_before = rcgen::date_time_ymd(4000, 1, 1)
    });
    check(&early.load(), &early, "NotValidYet").await;

    let for_code = Identity::new(None, |params| {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::CodeSigning)
    });
    check(&for_code.load(), &for_code, "InvalidPurpose").await;

    let no_ca = Identity::leaf(None);
    check(
        &Identity::leaf(Some(&no_ca)).load(),
        &no_ca,
        "UnknownIssuer",
    )
    .await;
}

#[tokio::test]
async fn a_rejected_certificate_is_explained() {
    let ca = Identity::new(None, |params| {
        params.distinguished_name.push(DnType::CommonName, "CA")
    });
    check(
        &Identity::version_1(Some(&ca)).load(),
        &ca,
        "openssl x509 -req -in",
    )
    .await;

    check(
        &Identity::new(None, |_| {}).load(),
        &ca,
        "it is not in the trust file",
    )
    .await;
}

#[test]
fn a_version_1_certificate_must_match_its_key() {
    let certificate = Identity::version_1(None);
    let key = Identity::leaf(None).key.serialize_pem();
    let error = files::read_key_pair(certificate.certificate_file().path(), saved(&key).path())
        .unwrap_err();
    assert!(
        error.reason.contains("does not belong to that certificate"),
        "{error}"
    );
}
