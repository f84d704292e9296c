//! Leader hints that accompany `NOT_LEADER_OR_FOLLOWER` (KIP-951) and save the client a Metadata request.

use crate::wire::FrameWriter;
use kafka_protocol::protocol::StrBytes;

/// A partition's current leader and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub id: i32,
    /// The leader's Raft term, sent as the leader epoch. It never decreases.
    pub epoch: i32,
}

/// The advertised address of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    pub id: i32,
    /// The host that the broker's Kafka listener advertises.
    pub host: StrBytes,
    /// The port that the broker's Kafka listener advertises.
    pub port: i32,
    /// The broker's rack, if configured.
    pub rack: Option<StrBytes>,
}

impl Leader {
    /// Encodes the leader as the value of a tagged field.
    pub(crate) fn encode(self) -> FrameWriter {
        FrameWriter::tag(|output| self.write(output))
    }

    pub(crate) fn write(self, output: &mut FrameWriter) {
        output.i32(self.id);
        output.i32(self.epoch);
        output.no_tags();
    }
}

impl NodeEndpoint {
    /// Encodes the endpoints as the value of a tagged field.
    pub(crate) fn encode_all(endpoints: &[Self]) -> FrameWriter {
        FrameWriter::tag(|output| Self::write_all(endpoints, output))
    }

    pub(crate) fn write_all(endpoints: &[Self], output: &mut FrameWriter) {
        output.size(Some(endpoints.len()));
        for endpoint in endpoints {
            output.i32(endpoint.id);
            output.text(&endpoint.host);
            output.i32(endpoint.port);
            output.optional_text(endpoint.rack.as_deref());
            output.no_tags();
        }
    }
}
