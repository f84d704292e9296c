//! Decides which broker a verified certificate identifies.

use crate::template::{Placeholders, Template};
use raftline_proto::ids::NodeId;
use raftline_security::certificate::Holder;

/// The DNS name that marks a certificate as a broker's (`--peer-tls-name`). It may contain the node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerName(Template);

/// The broker that a certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertifiedPeer {
    Node(NodeId),
    /// Any broker of the cluster, because they all share the certificate.
    AnyNode,
}

impl PeerName {
    /// Parses a DNS name with at most one `{id}`, `{id+N}` or `{id-N}`.
    pub fn parse(text: &str) -> Option<Self> {
        Template::parse_host_pattern(text)
            .filter(|pattern| !pattern.has_rack())
            .map(Self)
    }

    pub(super) fn of_node(&self, node: NodeId) -> String {
        self.0
            .fill(&Placeholders {
                id: Some(node),
                ..Placeholders::default()
            })
            .unwrap_or_default()
    }

    /// Compares the names literally, so that a wildcard certificate for the same domain does not identify a broker.
    /// Names of several brokers identify none, as with URIs.
    fn identify(&self, names: &[String]) -> Option<CertifiedPeer> {
        let mut ids: Vec<_> = names
            .iter()
            .filter_map(|name| Some(self.0.capture(name)?.id))
            .collect();
        ids.dedup();

        let only = ids.first().filter(|_| ids.len() == 1)?;
        Some(only.map_or(CertifiedPeer::AnyNode, CertifiedPeer::Node))
    }
}

impl CertifiedPeer {
    /// Identifies a certificate's holder by its `raftline://` URI, or else by its DNS names.
    pub fn of(holder: &Holder, cluster: &str, name: Option<&PeerName>) -> Option<Self> {
        holder
            .node(cluster)
            .map(Self::Node)
            .or_else(|| name?.identify(holder.dns_names()))
    }

    pub(super) fn may_be(self, node: NodeId) -> bool {
        self == Self::AnyNode || self == Self::Node(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_configured_name_identifies_a_broker() {
        let third = Some(CertifiedPeer::Node(NodeId(3)));
        for (pattern, names, expected) in [
            ("b-{id-1}.lan", "lan B-2.lan b-2.lan", third),
            ("b-{id-1}.lan", "b-1.lan b-2.lan", None),
            ("b-{id-1}.lan", "*.lan", None),
            ("b-{id-1}.lan", "b-2.lan.example ab-2.lan b-2", None),
            ("*.lan", "*.lan", Some(CertifiedPeer::AnyNode)),
            ("*.lan", "client.lan", None),
            (
                "brokers.lan",
                "a.lan brokers.lan",
                Some(CertifiedPeer::AnyNode),
            ),
            ("brokers.lan", "*.lan", None),
        ] {
            let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
            assert_eq!(
                PeerName::parse(pattern).unwrap().identify(&names),
                expected,
                "{pattern}: {names:?}"
            );
        }

        assert_eq!(PeerName::parse("{rack}.lan"), None);
    }
}
