//! What an X.509 certificate says of its holder. Whether it is to be believed is for TLS to say.

use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// Whom a certificate is for, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// As RFC 2253 writes it, and so Kafka: `CN=alice,O=Example`.
    pub subject: String,
    pub not_after: Timestamp,
    /// Among its alternative names.
    uris: Vec<String>,
}

impl Holder {
    /// `None` if this is no certificate in DER.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let fields = certificate.tbs_certificate();
        let mut names = Vec::new();
        for name in fields.subject().iter_rdn() {
            names.push(name.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
        }
        names.reverse();
        let alternatives =
            fields.get_extension::<SubjectAltName>().ok()?.into_iter().flat_map(|(_, names)| names.0);
        let uris = alternatives.filter_map(|name| match name {
            GeneralName::UniformResourceIdentifier(uri) => Some(uri.to_string()),
            _ => None,
        });
        let not_after =
            Timestamp(fields.validity().not_after.to_unix_duration().as_millis().try_into().ok()?);
        Some(Self { subject: names.join(","), not_after, uris: uris.collect() })
    }

    /// The broker of that cluster which it names by [`node_uri`], if it names exactly one.
    #[must_use]
    pub fn node(&self, cluster: &str) -> Option<NodeId> {
        let mut nodes = self.uris.iter().filter_map(|uri| {
            let node = NodeId(uri.rsplit('/').next()?.parse().ok()?);
            (*uri == node_uri(cluster, node)).then_some(node)
        });
        nodes.next().filter(|_| nodes.next().is_none())
    }
}

/// The alternative name that binds a certificate to a broker. No wildcard matches a URI.
#[must_use]
pub fn node_uri(cluster: &str, node: NodeId) -> String {
    format!("raftline://{cluster}/node/{node}")
}

/// RFC 2253 has nine keywords. Everything else, an e-mail address too, is a number and hexadecimal digits.
fn attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let written = attribute.to_string();
    let (keyword, _) = written.split_once('=')?;
    if ["CN", "L", "ST", "O", "OU", "C", "STREET", "DC", "UID"].contains(&keyword) {
        return Some(written);
    }
    let digits: String = attribute.value.to_der().ok()?.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{digits}", attribute.oid))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    fn holder(uris: &[&str]) -> Holder {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in [
            (DnType::CountryName, "DE"),
            (DnType::StateOrProvinceName, "BY"),
            (DnType::LocalityName, "Hof"),
            (DnType::OrganizationName, "A, B"),
            (DnType::OrganizationalUnitName, "Ops"),
            (DnType::CommonName, "alice"),
            (DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]), "a@b"),
        ] {
            params.distinguished_name.push(kind, value);
        }
        params.subject_alt_names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
        Holder::of(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    }

    #[test]
    fn subjects_are_written_as_kafka_writes_them() {
        assert_eq!(
            holder(&[]).subject,
            r"1.2.840.113549.1.9.1=#0c03614062,CN=alice,OU=Ops,O=A\, B,L=Hof,ST=BY,C=DE"
        );
    }

    #[test]
    fn a_certificate_is_that_of_one_node_of_one_cluster() {
        assert_eq!(holder(&["spiffe://x/2", "raftline://c/node/7"]).node("c"), Some(NodeId(7)));
        assert_eq!(holder(&["raftline://cc/node/7", "raftline://c/node/07"]).node("c"), None);
        assert_eq!(holder(&["raftline://c/node/1", "raftline://c/node/2"]).node("c"), None);
    }
}
