//! A throwaway CA, and one certificate that all brokers of a run share.

use crate::processes::output_of;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// The paths of the PEM files, and a client configuration that trusts the CA.
pub struct Certificates {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The key followed by the certificate, as Kafka needs them.
    pub key_store: PathBuf,
    pub client: Arc<ClientConfig>,
}

impl Certificates {
    /// The DNS name in the certificate, by which Raftline's brokers recognise each other.
    pub const BROKER_NAME: &str = "broker.compare.test";

    /// Loads the files from `folder`, and creates them first if they are missing.
    pub fn in_folder(folder: &Path) -> anyhow::Result<Self> {
        let ca = folder.join("ca.pem");
        let certificate = folder.join("broker.pem");
        let key = folder.join("broker.key");
        let key_store = folder.join("broker-store.pem");

        if !key_store.exists() {
            let names = format!("subjectAltName=IP:127.0.0.1,DNS:{}", Self::BROKER_NAME);
            output_of(&mut new_certificate(folder, "ca"))?;
            output_of(
                new_certificate(folder, "broker")
                    .args(["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", &names])
                    .args(["-addext", "basicConstraints=CA:FALSE"])
                    .args(["-addext", "extendedKeyUsage=serverAuth,clientAuth"]),
            )?;
            fs::write(
                &key_store,
                [fs::read(&key)?, fs::read(&certificate)?].concat(),
            )?;
        }

        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&ca)?)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();

        Ok(Self {
            ca,
            certificate,
            key,
            key_store,
            client: Arc::new(client),
        })
    }

    /// Returns the lines of a Java properties file that make Kafka's brokers and clients trust the CA.
    pub fn java_trust_store(&self) -> String {
        format!(
            "ssl.truststore.type=PEM\nssl.truststore.location={}\n",
            self.ca.display()
        )
    }
}

/// Prepares the command that writes `NAME.key` and `NAME.pem`.
fn new_certificate(folder: &Path, name: &str) -> Command {
    let mut command = Command::new("openssl");
    command
        .current_dir(folder)
        .args(["req", "-x509", "-noenc", "-days", "30"])
        .args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"])
        .args(["-subj", &format!("/CN={name}")])
        .args(["-keyout", &format!("{name}.key")])
        .args(["-out", &format!("{name}.pem")]);
    command
}
