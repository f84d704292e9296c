//! Extracts the holder's identity from an X.509 certificate. Verifying the certificate is left to TLS.

use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

/// The subject and expiry of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The subject in the format of Java's `X500Principal::getName`, which Kafka uses: `CN=alice,O=Example`.
    pub subject: String,
    pub not_after: Timestamp,
    /// The URIs among the subject alternative names.
    uris: Vec<String>,
    dns_names: Vec<String>,
}

impl Holder {
    /// Parses a certificate. Returns `None` if it is not valid DER.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let fields = certificate.tbs_certificate();
        let alternatives = fields
            .get_extension::<SubjectAltName>()
            .ok()?
            .into_iter()
            .flat_map(|(_, names)| names.0);

        let mut uris = Vec::new();
        let mut dns_names = Vec::new();
        for name in alternatives {
            match name {
                GeneralName::UniformResourceIdentifier(uri) => uris.push(uri.to_string()),
                GeneralName::DnsName(name) => dns_names.push(name.to_string()),
                _ => {}
            }
        }

        let not_after = Timestamp(
            fields
                .validity()
                .not_after
                .to_unix_duration()
                .as_millis()
                .try_into()
                .ok()?,
        );

        Some(Self {
            subject: distinguished_name(fields.subject())?,
            not_after,
            uris,
            dns_names,
        })
    }

    /// Returns the DNS names among the subject alternative names, as written.
    #[must_use]
    pub fn dns_names(&self) -> &[String] {
        &self.dns_names
    }

    /// Returns the broker of `cluster` that the certificate names with a [`node_uri`], if it names exactly one.
    #[must_use]
    pub fn node(&self, cluster: &str) -> Option<NodeId> {
        let mut nodes = self.uris.iter().filter_map(|uri| {
            let node = NodeId(uri.rsplit('/').next()?.parse().ok()?);
            (*uri == node_uri(cluster, node)).then_some(node)
        });
        nodes.next().filter(|_| nodes.next().is_none())
    }
}

/// Returns the subject alternative name that binds a certificate to a broker. It is a URI, which no wildcard can match.
#[must_use]
pub fn node_uri(cluster: &str, node: NodeId) -> String {
    format!("raftline://{cluster}/node/{node}")
}

fn distinguished_name(name: &Name) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter_rdn() {
        parts.push(
            part.iter()
                .map(attribute)
                .collect::<Option<Vec<_>>>()?
                .join("+"),
        );
    }

    parts.reverse();
    Some(parts.join(","))
}

/// Writes `KEYWORD=text`. Other attributes, including e-mail addresses, become `OID=#hex`, and other values `KEYWORD=#hex`.
fn attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS
        .iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(attribute)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }

    let digits = const_hex::encode(attribute.value.to_der().ok()?);
    Some(format!("{}=#{digits}", keyword.unwrap_or(&oid)))
}

/// Decodes a certificate's string value without loss, as Java 25 does. Java 17 reads `BMPString` and `TeletexString` as
/// UTF-8 and replaces invalid bytes, which can give different subjects the same name.
fn text(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    let utf8 = str::from_utf8(bytes).ok().map(str::to_owned);
    match attribute.value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => utf8,
        Tag::TeletexString => {
            utf8.or_else(|| Some(bytes.iter().copied().map(char::from).collect()))
        }
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else {
                return None;
            };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .collect::<Result<_, _>>()
                .ok()
        }
        _ => None,
    }
}

/// Escapes an attribute value as Java does, which escapes more than RFC 2253 requires. Mapping rules rely on that: with
/// an unescaped `=`, the value in `OU=CN=admin` would look like a common name.
fn escape(text: &str) -> String {
    const PADDING: [char; 2] = [' ', '\r'];

    let inner =
        text.len() - text.trim_start_matches(PADDING).len()..text.trim_end_matches(PADDING).len();
    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str(r"\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => {
                escaped.extend(['\\', character])
            }
            _ if !inner.contains(&position) => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }

    escaped
}

/// The attribute types that RFC 2253 has names for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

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
            (
                DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]),
                "a@b",
            ),
        ] {
            params.distinguished_name.push(kind, value);
        }

        params.subject_alt_names = uris
            .iter()
            .map(|uri| SanType::URI((*uri).try_into().unwrap()))
            .collect();

        Holder::of(
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .der(),
        )
        .unwrap()
    }

    #[test]
    fn subjects_are_formatted_as_in_kafka() {
        assert_eq!(
            holder(&[]).subject,
            r"1.2.840.113549.1.9.1=#0c03614062,CN=alice,OU=Ops,O=A\, B,L=Hof,ST=BY,C=DE"
        );
    }

    /// Each row holds a generated name in DER, and the result of `new X500Principal(der).getName()` on Java 25. Java 17 gives the
    /// same results, except that it does not decode `BMPString`.
    #[test]
    fn subjects_are_formatted_as_by_the_jdk() {
        for row in include_str!("../tests/jdk/subjects.jsonl").lines() {
            let (hex, expected): (String, String) = serde_json::from_str(row).unwrap();
            let der = const_hex::decode(&hex).unwrap();
            assert_eq!(
                distinguished_name(&Name::from_der(&der).unwrap()).unwrap(),
                expected,
                "{hex}"
            );
        }
    }

    #[test]
    fn subjects_that_are_not_utf8_stay_distinct() {
        let name = |tag, byte| {
            let der = [0x30, 12, 0x31, 10, 0x30, 8, 6, 3, 0x55, 4, 3, tag, 1, byte];
            distinguished_name(&Name::from_der(&der).unwrap()).unwrap()
        };
        assert_eq!(
            [name(0x14, 0xf6), name(0x14, 0xfc), name(0x0c, 0xfc)],
            ["CN=ö", "CN=ü", "CN=#0c01fc"]
        );
    }

    #[test]
    fn a_certificate_identifies_exactly_one_node_of_one_cluster() {
        assert_eq!(
            holder(&["spiffe://x/2", "raftline://c/node/7"]).node("c"),
            Some(NodeId(7))
        );
        assert_eq!(
            holder(&["raftline://cc/node/7", "raftline://c/node/07"]).node("c"),
            None
        );
        assert_eq!(
            holder(&["raftline://c/node/1", "raftline://c/node/2"]).node("c"),
            None
        );
    }
}
