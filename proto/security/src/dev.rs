//! Certificates and tokens for development and tests. The issuer's private key exists only in memory.

use crate::certificate::node_uri;
use crate::files::FileError;
use crate::random_bytes;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType,
};
use serde_json::json;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A certificate authority that writes each certificate to a directory, as `NAME.pem` and `NAME.key`. It never
/// overwrites a file.
pub struct Authority {
    directory: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The certificate parameters that all certificates of this authority share.
    template: CertificateParams,
}

impl Authority {
    /// Creates the authority and writes `ca.pem`. All certificates are valid from an hour before `now` until `days`
    /// after it.
    ///
    /// # Errors
    /// Fails if the file already exists or cannot be written.
    pub fn create(directory: &Path, now: Timestamp, days: u16) -> Result<Self, FileError> {
        std::fs::create_dir_all(directory).map_err(|error| FileError::new(directory, error))?;
        let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(now.0.unsigned_abs());
        let mut template = CertificateParams::default();
        template.not_before = now - Duration::from_hours(1);
        template.not_after = now + Duration::from_hours(24 * u64::from(days));
        template.use_authority_key_identifier_extension = true;

        let mut own = template.clone();
        // Use a random name, because a trust store cannot distinguish two CAs with the same name.
        own.distinguished_name.push(
            DnType::CommonName,
            format!(
                "Raftline development CA {:08x}",
                u32::from_le_bytes(random_bytes())
            ),
        );

        own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let path = directory.join("ca.pem");
        let issuer = KeyPair::generate().and_then(|key| CertifiedIssuer::self_signed(own, key));
        let issuer = issuer.map_err(|error| FileError::new(&path, error))?;
        write(&path, &issuer.pem(), 0o644)?;

        Ok(Self {
            directory: directory.to_owned(),
            issuer,
            template,
        })
    }

    /// Issues the certificate `node-ID` for a broker with these host names or addresses.
    ///
    /// # Errors
    /// Fails if a name is not ASCII, or a file cannot be written.
    pub fn issue_node(
        &self,
        cluster: &str,
        node: NodeId,
        hosts: &[String],
    ) -> Result<(), FileError> {
        let invalid = |error| FileError::new(&self.directory, error);
        let mut params = self.template.clone();
        params.subject_alt_names = CertificateParams::new(hosts)
            .map_err(invalid)?
            .subject_alt_names;
        params.subject_alt_names.push(SanType::URI(
            node_uri(cluster, node).try_into().map_err(invalid)?,
        ));
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
        self.issue(&format!("node-{node}"), params)
    }

    /// Issues the client certificate `NAME`, whose subject is `CN=NAME`.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn issue_client(&self, name: &str) -> Result<(), FileError> {
        self.issue(name, self.template.clone())
    }

    fn issue(&self, name: &str, mut params: CertificateParams) -> Result<(), FileError> {
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages.push(KeyUsagePurpose::DigitalSignature);
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ClientAuth);

        let path = self.directory.join(format!("{name}.pem"));
        let key = KeyPair::generate().map_err(|error| FileError::new(&path, error))?;
        let certificate = params
            .signed_by(&key, &self.issuer)
            .map_err(|error| FileError::new(&path, error))?;

        write(&path.with_extension("key"), &key.serialize_pem(), 0o600)?;
        write(&path, &certificate.pem(), 0o644)
    }
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), FileError> {
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path);

    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::AlreadyExists => FileError::new(
                path,
                "the file already exists: choose another directory or name",
            ),
            _ => FileError::new(path, error),
        })
}

/// An issuer of JWTs, which signs with Ed25519.
pub struct TokenIssuer {
    key_id: String,
    key: Ed25519KeyPair,
}

impl TokenIssuer {
    /// Creates an issuer with a random key that has this key id.
    #[must_use]
    pub fn new(key_id: &str) -> Self {
        let key = Ed25519KeyPair::from_seed_unchecked(&random_bytes::<32>())
            .expect("any 32 bytes are a seed");
        Self {
            key_id: key_id.to_owned(),
            key,
        }
    }

    /// Returns the JWKS with which brokers verify this issuer's tokens.
    #[must_use]
    pub fn jwks(&self) -> String {
        let point = URL_SAFE_NO_PAD.encode(self.key.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": self.key_id, "x": point}]})
            .to_string()
    }

    /// Returns a signed token with these claims, which are not validated.
    #[must_use]
    pub fn sign(&self, claims: &str) -> String {
        let header = json!({"alg": "EdDSA", "kid": self.key_id}).to_string();
        let signed = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header),
            URL_SAFE_NO_PAD.encode(claims)
        );
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()))
        )
    }
}
