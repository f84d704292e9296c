//! Chooses `ring`'s ciphers on the processors where they are faster than AWS-LC's.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::ALL_CIPHER_SUITES;

/// Returns whether the processor has AES instructions for 256 bits, but no AVX-512, as AMD's Zen 3 does. `ring` uses
/// those instructions for AES-GCM, and AWS-LC only together with AVX-512.
pub(crate) fn are_faster() -> bool {
    is_x86_feature_detected!("vaes")
        && is_x86_feature_detected!("vpclmulqdq")
        && !is_x86_feature_detected!("avx512f")
}

/// Replaces the implementation of each cipher suite. The list of suites, the key exchanges and the signatures stay.
pub(crate) fn install(provider: &mut CryptoProvider) {
    for suite in &mut provider.cipher_suites {
        let name = suite.suite();
        if let Some(same) = ALL_CIPHER_SUITES.iter().find(|it| it.suite() == name) {
            *suite = *same;
        }
    }
}

#[cfg(all(test, feature = "broker"))]
mod tests {
    use super::*;
    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{ClientConfig, RootCertStore, ServerConfig};
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    #[tokio::test]
    async fn each_suite_exchanges_records_with_aws_lc() {
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();

        let mut provider = default_provider();
        install(&mut provider);
        let server = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(server));

        let mut suites = default_provider().cipher_suites;
        suites.retain(|suite| {
            suite.usable_for_signature_algorithm(rustls::SignatureAlgorithm::ECDSA)
        });
        assert_eq!(suites.len(), 6);

        for suite in suites {
            let provider = CryptoProvider {
                cipher_suites: vec![suite],
                ..default_provider()
            };
            let client = ClientConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(&[suite.version()])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            let connector = TlsConnector::from(Arc::new(client));

            let (near, far) = tokio::io::duplex(1 << 20);
            let (client, server) = tokio::join!(
                connector.connect("localhost".try_into().unwrap(), near),
                acceptor.accept(far)
            );
            let (mut client, mut server) = (client.unwrap(), server.unwrap());
            let chosen = server.get_ref().1.negotiated_cipher_suite().unwrap();
            assert_eq!(chosen.suite(), suite.suite());

            let sent = vec![7; 40_000];
            let mut received = vec![0; sent.len()];
            client.write_all(&sent).await.unwrap();
            server.read_exact(&mut received).await.unwrap();
            server.write_all(&received).await.unwrap();
            received.fill(0);
            client.read_exact(&mut received).await.unwrap();
            assert_eq!(received, sent, "{suite:?}");
        }
    }
}
