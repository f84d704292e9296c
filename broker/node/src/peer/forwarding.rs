//! What this broker has another one do for a client of its own, over a connection to it: the asking side of the service
//! `Forwarding`, and of `Coordinate`.

use super::{coordinate, group_requests};
use crate::engine::coordinator::Refused;
use crate::engine::readmission::ReplicaTerms;
use crate::limits;
use crate::security::PeerConnector;
use raftline_machines::consumer_groups::types::{
    Answer, GroupError, GroupListing, GroupRequest, GroupType, ListGroups,
};
use raftline_proto::api::ListConsumerGroupsRequest;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, Offset, Term};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::metadata::BrokerRecord;
use raftline_proto::peer as pb;
use raftline_proto::peer::forwarding_client::ForwardingClient;
use raftline_proto::peer::peer_client::PeerClient;
use raftline_proto::peer::transfer_leadership_reply::Outcome;
use raftline_proto::snapshot::SnapshotPart;
use raftline_shard::config::Joined;
use raftline_shard::types::{CoordinatorCommand, CoordinatorReply};
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// What a broker says of a group that it may coordinate.
pub(crate) struct GroupAnswer {
    pub(crate) answer: Answer,
    /// Who coordinates the group as far as that broker knows, if it does not.
    pub(crate) coordinator: Option<NodeId>,
}

/// Why a broker that seems to coordinate a group says nothing of it.
#[derive(Debug)]
pub(crate) enum NoAnswer {
    /// It is of a version that cannot be asked this.
    Unsupported,
    /// It refuses to be asked, and says why: nothing was done.
    Refused(String),
    /// It fell silent: what was asked may be done.
    Silent(Status),
}

impl From<Status> for NoAnswer {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unimplemented | Code::InvalidArgument => Self::Unsupported,
            Code::FailedPrecondition | Code::PermissionDenied => Self::Refused(status.message().to_owned()),
            _ => Self::Silent(status),
        }
    }
}

/// The groups that a broker coordinates.
#[derive(Debug, Default)]
pub(crate) struct CoordinatedGroups {
    pub(crate) groups: Vec<GroupListing>,
    /// The partitions of the internal topic that they belong to.
    pub(crate) partitions: Vec<u32>,
}

/// What a broker has to know that is about to join.
#[derive(Debug)]
pub(crate) struct Members {
    /// The brokers that the cluster began with.
    pub(crate) founders: BTreeSet<NodeId>,
    /// Those that there are.
    pub(crate) brokers: Vec<BrokerRecord>,
    /// What the cluster may write.
    pub(crate) feature_level: u32,
    /// If the node was part of the cluster before.
    pub(crate) joined: Option<Joined>,
}

/// How a hand-over of a leadership began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOver {
    Begun,
    /// No other replica that could lead is up.
    Nobody,
    /// The partition is led by another node, or by none.
    NotLeader,
    /// Too much waits: nothing was done.
    Busy,
}

/// Another broker, connected.
#[derive(Clone)]
pub(crate) struct OtherBroker {
    channel: Channel,
    /// This broker's own: one of another cluster refuses to do anything.
    cluster_name: String,
}

impl OtherBroker {
    /// Connects before anything is asked: a call that fails afterwards may have been heard.
    ///
    /// # Errors
    /// Nobody answers at the address, or it is none.
    pub(super) async fn connect(
        connector: &PeerConnector,
        address: &str,
        cluster_name: String,
    ) -> Result<Self, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let channel = connector.channel(endpoint.connect_timeout(CONNECT_TIMEOUT), None).await?;
        Ok(Self { channel, cluster_name })
    }

    /// Has it decide, if it leads the coordinator group.
    ///
    /// # Errors
    /// It did not answer: whether it was done is unknown.
    pub(crate) async fn coordinate(
        self,
        command: CoordinatorCommand,
    ) -> Result<Result<CoordinatorReply, Refused>, Status> {
        let request = coordinate::request(self.cluster_name, command);
        let mut client = PeerClient::new(self.channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let reply = client.coordinate(timed(request)).await?.into_inner();
        coordinate::decided(reply).ok_or_else(unknown)
    }

    /// Asks it about a group that it seems to coordinate.
    ///
    /// # Errors
    /// [`NoAnswer`] says whether it may be done.
    pub(crate) async fn ask_group(self, request: GroupRequest) -> Result<GroupAnswer, NoAnswer> {
        let Some(request) = group_requests::request(self.cluster_name, request) else {
            return Ok(GroupAnswer { answer: Err(GroupError::NotCoordinator), coordinator: None });
        };
        let reply = client(self.channel).ask_consumer_group(timed(request)).await?.into_inner();
        let coordinator = reply.coordinator.map(NodeId);
        let answer = group_requests::answer(reply).ok_or_else(unknown)?;
        Ok(GroupAnswer { answer, coordinator })
    }

    /// Has it append a batch to the audit topic, which it seems to lead.
    pub(crate) async fn append_audit(self, batch: bytes::Bytes) -> Result<(), Status> {
        let request = pb::AppendAuditRequest { cluster_name: self.cluster_name, batch };
        client(self.channel).append_audit(timed(request)).await.map(drop)
    }

    /// Asks it for what the console shows, in JSON both ways.
    pub(crate) async fn inspect(self, inquiry: String) -> Result<(String, Vec<bytes::Bytes>), Status> {
        let request = pb::InspectRequest { cluster_name: self.cluster_name, inquiry };
        let reply = client(self.channel).inspect(timed(request)).await?.into_inner();
        Ok((reply.answer, reply.batches))
    }

    /// Asks it which groups it coordinates.
    ///
    /// # Errors
    /// It did not answer.
    pub(crate) async fn list_groups(self, list: ListGroups) -> Result<CoordinatedGroups, Status> {
        let Self { channel, cluster_name } = self;
        let ListGroups { states, types } = list;
        let request =
            pb::ListConsumerGroupsRequest { cluster_name, states: states.clone(), types: types.clone() };
        let reply = match client(channel.clone()).list_consumer_groups(timed(request)).await {
            Err(status) if status.code() == Code::Unimplemented => {
                return list_groups_of_older(channel, ListGroups { states, types }).await;
            }
            reply => reply?.into_inner(),
        };
        let groups = reply.groups.into_iter().map(group_requests::listed).collect();
        Ok(CoordinatedGroups { groups, partitions: reply.partitions })
    }

    /// Has it hand a leadership over.
    ///
    /// # Errors
    /// It did not answer: it may have begun.
    pub(crate) async fn transfer_leadership(
        self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> Result<HandOver, Status> {
        let (cluster_name, to) = (self.cluster_name, to.map(|node| node.0));
        let request = pb::TransferLeadershipRequest { cluster_name, group: group.0, to };
        let reply = client(self.channel).transfer_leadership(timed(request)).await?.into_inner();
        Ok(match reply.outcome.ok_or_else(unknown)? {
            Outcome::Begun(_) => HandOver::Begun,
            Outcome::Nobody(_) => HandOver::Nobody,
            Outcome::NotLeader(_) => HandOver::NotLeader,
            Outcome::Busy(_) => HandOver::Busy,
        })
    }

    /// Asks it how far partitions are committed. Those that have no open replica there are left out.
    ///
    /// # Errors
    /// It did not answer.
    pub(crate) async fn read_ends(self, partitions: &[GroupId]) -> Result<Vec<(GroupId, Offset)>, Status> {
        let groups = partitions.iter().map(|group| group.0).collect();
        let request = pb::ReadEndsRequest { cluster_name: self.cluster_name, groups };
        let reply = client(self.channel).read_ends(timed(request)).await?.into_inner();
        Ok(reply.ends.into_iter().map(|end| (GroupId(end.group), Offset(end.high_watermark))).collect())
    }

    /// The terms of its replicas, by metadata that are at least that far.
    pub(crate) async fn read_terms(self, applied: Index) -> Result<ReplicaTerms, Status> {
        let request = pb::ReadTermsRequest { cluster_name: self.cluster_name, applied: applied.0 };
        let reply = client(self.channel).read_terms(timed(request)).await?.into_inner();
        let nodes = |ids: Vec<u32>| ids.into_iter().map(NodeId).collect();
        let voting = |told: pb::Electorate| Membership {
            outgoing: nodes(told.outgoing),
            ..Membership::of_voters(nodes(told.voters))
        };
        Ok(ReplicaTerms {
            led: reply.led.into_iter().map(|(group, told)| (GroupId(group), voting(told))).collect(),
            terms: reply.terms.into_iter().map(|(group, term)| (GroupId(group), Term(term))).collect(),
            ends: reply
                .ends
                .into_iter()
                .map(|(group, end)| (GroupId(group), EntryId::new(Term(end.term), Index(end.index))))
                .collect(),
            voteless: reply.voteless.into_iter().map(GroupId).collect(),
            abstaining: reply.abstaining.into_iter().map(GroupId).collect(),
            partners: reply
                .partners
                .into_iter()
                .map(|(group, node)| (GroupId(group), NodeId(node)))
                .collect(),
        })
    }

    /// Asks it for what this node has to know that is about to join.
    ///
    /// # Errors
    /// It did not answer, or nobody can join yet (FAILED_PRECONDITION).
    pub(crate) async fn describe_members(self, node: NodeId) -> Result<Members, Status> {
        let request = pb::DescribeMembersRequest { cluster_name: self.cluster_name, node: node.0 };
        let reply = client(self.channel).describe_members(timed(request)).await?.into_inner();
        Ok(Members {
            founders: reply.founders.into_iter().map(NodeId).collect(),
            brokers: reply.brokers.into_iter().map(coordinate::registered).collect(),
            feature_level: reply.feature_level,
            joined: reply.joined.map(coordinate::get_joined),
        })
    }

    /// Reads the cluster's metadata as it knows it: all parts of a snapshot, and the last entry that is in it.
    ///
    /// # Errors
    /// It did not answer, or what it says cannot be read.
    pub(crate) async fn read_metadata(self) -> Result<(Index, Vec<SnapshotPart>), Status> {
        let request = pb::ReadMetadataRequest { cluster_name: self.cluster_name };
        let mut told = client(self.channel).read_metadata(timed(request)).await?.into_inner();
        let (mut applied, mut parts) = (Index::ZERO, Vec::new());
        while let Some(part) = told.message().await? {
            applied = Index(part.applied);
            parts.push(SnapshotPart::decode(&part.part).map_err(|error| Status::unknown(error.to_string()))?);
        }
        if parts.last().is_none_or(|last| !last.is_last) {
            return Err(Status::data_loss("the end is missing"));
        }
        Ok((applied, parts))
    }
}

/// Returns true if a broker of the first release answers at `address`. That release has neither TLS nor the `Forwarding` service.
pub(crate) async fn runs_first_release(address: &str, cluster_name: String) -> bool {
    let ask = async {
        let broker = OtherBroker::connect(&PeerConnector::default(), address, cluster_name).await.ok()?;
        broker.read_ends(&[]).await.err()
    };
    let refusal = tokio::time::timeout(CONNECT_TIMEOUT, ask).await;
    refusal.is_ok_and(|status| status.is_some_and(|status| status.code() == Code::Unimplemented))
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The same of a broker that does not know the service, for as long as a cluster is upgraded: by the public API, marked so that
/// it does not ask others in turn.
async fn list_groups_of_older(broker: Channel, list: ListGroups) -> Result<CoordinatedGroups, Status> {
    let ListGroups { states, types } = list;
    let mut request = timed(ListConsumerGroupsRequest { states, types });
    request.metadata_mut().insert(PASSED_ON, MetadataValue::from_static("1"));
    let mut client = BrokerClient::new(broker).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let reply = client.list_consumer_groups(request).await?.into_inner();
    let groups = reply.groups.into_iter().map(|group| GroupListing {
        group: group.group,
        protocol_type: group.protocol_type,
        state: group.state,
        members: 0,
        group_type: if group.r#type == GroupType::Consumer.name() {
            GroupType::Consumer
        } else {
            GroupType::Classic
        },
    });
    Ok(CoordinatedGroups { groups: groups.collect(), partitions: reply.partitions })
}

/// Marks a request of the public API that an older broker passed on, or is to answer from what it has itself.
pub(crate) const PASSED_ON: &str = "raftline-passed-on";

/// Beside [`PASSED_ON`]: the host that the client itself connected from.
pub(crate) const CLIENT_HOST: &str = "raftline-client-host";

/// How a hand-over began, as it goes back.
pub(crate) fn hand_over(done: HandOver) -> pb::TransferLeadershipReply {
    let outcome = match done {
        HandOver::Begun => Outcome::Begun(pb::Done {}),
        HandOver::Nobody => Outcome::Nobody(pb::Done {}),
        HandOver::NotLeader => Outcome::NotLeader(pb::Done {}),
        HandOver::Busy => Outcome::Busy(pb::Done {}),
    };
    pb::TransferLeadershipReply { outcome: Some(outcome) }
}

fn client(broker: Channel) -> ForwardingClient<Channel> {
    ForwardingClient::new(broker)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn timed<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(limits::FORWARD_TIMEOUT);
    request
}

fn unknown() -> Status {
    Status::unknown("an answer that this version does not know")
}
