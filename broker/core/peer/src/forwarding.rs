//! The gRPC client with which a broker sends requests to another broker: the `Forwarding` service and
//! `Peer.Coordinate`.

use super::{controller_requests, group_requests};
use crate::limits;
use crate::machine_stream::{self, MachineStream};
use futures_util::future::BoxFuture;
use raftline_collections::CollectOrdered;
use raftline_config::security::PeerConnector;
use raftline_coordinators::consumer_groups::types::{
    Answer, GroupError, GroupListing, GroupRequest, ListGroups,
};
use raftline_engine::threads::controller::Refused;
use raftline_executor::readmission::ReplicaTerms;
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, Term};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::metadata::BrokerRecord;
use raftline_proto::peer as pb;
use raftline_proto::peer::forwarding_client::ForwardingClient;
use raftline_proto::peer::peer_client::PeerClient;
use raftline_proto::peer::transfer_leadership_reply::Outcome;
use raftline_proto::snapshot::SnapshotPart;
use raftline_shard::config::Joined;
use raftline_shard::types::{ControllerCommand, ControllerReply};
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// A broker's response to a consumer group request.
pub struct GroupAnswer {
    pub answer: Answer,
    /// The group's coordinator as far as that broker knows, if it is another broker.
    pub coordinator: Option<NodeId>,
}

/// The reason why a group's presumed coordinator gave no response.
#[derive(Debug)]
pub enum NoAnswer {
    /// The broker's version does not support the request.
    Unsupported,
    /// The broker rejected the request, with this reason, and did nothing.
    Refused(String),
    /// The call failed. The request may have been executed.
    OutcomeUnknown(Status),
}

impl From<Status> for NoAnswer {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unimplemented | Code::InvalidArgument => Self::Unsupported,
            Code::FailedPrecondition | Code::PermissionDenied => {
                Self::Refused(status.message().to_owned())
            }
            _ => Self::OutcomeUnknown(status),
        }
    }
}

/// The consumer groups that a broker coordinates.
#[derive(Debug, Default)]
pub struct CoordinatedGroups {
    pub groups: Vec<GroupListing>,
    /// The partitions of the consumer offsets topic that hold the listed consumer groups.
    pub partitions: Vec<u32>,
}

/// The facts about a cluster that a joining broker needs.
#[derive(Debug)]
pub struct Members {
    /// The cluster's initial brokers.
    pub founders: BTreeSet<NodeId>,
    /// The current brokers.
    pub brokers: Vec<BrokerRecord>,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The metadata group's current term and index. Set only if the joining node id was in the cluster before.
    pub joined: Option<Joined>,
}

/// The outcome of a request to start a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferOutcome {
    Begun,
    /// No other eligible replica is up.
    NoCandidate,
    /// This broker does not lead the partition.
    NotLeader,
    /// The broker is overloaded, and did nothing.
    Busy,
}

/// A gRPC connection to another broker.
#[derive(Clone)]
pub struct RemoteBroker {
    channel: Channel,
    /// This broker's cluster name. A broker of another cluster rejects every request.
    cluster_name: String,
}

impl RemoteBroker {
    /// Connects eagerly. A failure here means that no request was sent, whereas a call that fails later may have been
    /// executed.
    ///
    /// # Errors
    /// Fails if the address is invalid or unreachable.
    pub(crate) fn connect<'a>(
        connector: &'a PeerConnector,
        address: &'a str,
        cluster_name: String,
    ) -> BoxFuture<'a, Result<Self, tonic::transport::Error>> {
        Box::pin(async move {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
            let channel = connector
                .channel(endpoint.connect_timeout(CONNECT_TIMEOUT), None)
                .await?;
            Ok(Self {
                channel,
                cluster_name,
            })
        })
    }

    /// Sends a command to the broker, which executes it if it is the controller.
    ///
    /// # Errors
    /// Fails if there is no response. The outcome is then unknown.
    pub fn send_command(
        self,
        command: ControllerCommand,
    ) -> BoxFuture<'static, Result<Result<ControllerReply, Refused>, Status>> {
        Box::pin(async move {
            let request = controller_requests::encode_command(self.cluster_name, command);
            let mut client =
                PeerClient::new(self.channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let reply = client.coordinate(timed(request)).await?.into_inner();
            controller_requests::decode_reply(reply).ok_or_else(unknown)
        })
    }

    /// Sends a consumer group request to the group's presumed coordinator.
    ///
    /// # Errors
    /// [`NoAnswer`] says whether the request may have been executed.
    pub fn ask_group(
        self,
        request: GroupRequest,
    ) -> BoxFuture<'static, Result<GroupAnswer, NoAnswer>> {
        Box::pin(async move {
            let Some(request) = group_requests::encode_request(self.cluster_name, request) else {
                return Ok(GroupAnswer {
                    answer: Err(GroupError::NotCoordinator),
                    coordinator: None,
                });
            };

            let reply = client(self.channel)
                .ask_consumer_group(timed(request))
                .await?
                .into_inner();
            let coordinator = reply.coordinator.map(NodeId);
            let answer = group_requests::decode_reply(reply).ok_or_else(unknown)?;

            Ok(GroupAnswer {
                answer,
                coordinator,
            })
        })
    }

    /// Opens a stream to the broker's state machines. The stream works for as long as the returned future is polled.
    ///
    /// # Errors
    /// Fails if the broker does not accept the stream. No request was sent then.
    pub async fn open_machine_stream(
        self,
    ) -> Result<(MachineStream, impl Future<Output = ()>), Status> {
        machine_stream::open(client(self.channel), self.cluster_name).await
    }

    /// Appends a batch to the audit topic on its presumed leader.
    pub fn append_audit(self, batch: bytes::Bytes) -> BoxFuture<'static, Result<(), Status>> {
        Box::pin(async move {
            let request = pb::AppendAuditRequest {
                cluster_name: self.cluster_name,
                batch,
            };
            client(self.channel)
                .append_audit(timed(request))
                .await
                .map(drop)
        })
    }

    /// Sends a query about the broker's state, for the console. The query and the answer are JSON; record batches may
    /// accompany the answer.
    pub fn inspect(
        self,
        inquiry: String,
    ) -> BoxFuture<'static, Result<(String, Vec<bytes::Bytes>), Status>> {
        Box::pin(async move {
            let request = pb::InspectRequest {
                cluster_name: self.cluster_name,
                inquiry,
            };
            let reply = client(self.channel)
                .inspect(timed(request))
                .await?
                .into_inner();
            Ok((reply.answer, reply.batches))
        })
    }

    /// Sends the encoded request of a management operation, which is named by its gRPC service and method.
    pub fn run_operation(
        self,
        (service, method): (&str, &str),
        request: bytes::Bytes,
    ) -> BoxFuture<'static, Result<pb::OperationReply, Status>> {
        let request = pb::OperationRequest {
            cluster_name: self.cluster_name,
            service: service.to_owned(),
            method: method.to_owned(),
            request,
        };

        Box::pin(async move {
            let reply = client(self.channel).run_operation(timed(request)).await?;
            Ok(reply.into_inner())
        })
    }

    /// Lists the consumer groups that the broker coordinates.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub fn list_groups(
        self,
        list: ListGroups,
    ) -> BoxFuture<'static, Result<CoordinatedGroups, Status>> {
        Box::pin(async move {
            let Self {
                channel,
                cluster_name,
            } = self;
            let ListGroups { states, types } = list;
            let request = pb::ListConsumerGroupsRequest {
                cluster_name,
                states,
                types,
            };

            let reply = client(channel)
                .list_consumer_groups(timed(request))
                .await?
                .into_inner();

            let groups = reply
                .groups
                .into_iter()
                .map(group_requests::decode_listing)
                .collect();

            Ok(CoordinatedGroups {
                groups,
                partitions: reply.partitions,
            })
        })
    }

    /// Asks the broker to transfer its leadership of a group.
    ///
    /// # Errors
    /// Fails if there is no response. The transfer may have started.
    pub fn transfer_leadership(
        self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> BoxFuture<'static, Result<TransferOutcome, Status>> {
        Box::pin(async move {
            let cluster_name = self.cluster_name;
            let to = to.map(|node| node.0);
            let request = pb::TransferLeadershipRequest {
                cluster_name,
                group: group.0,
                to,
            };
            let reply = client(self.channel)
                .transfer_leadership(timed(request))
                .await?
                .into_inner();

            Ok(match reply.outcome.ok_or_else(unknown)? {
                Outcome::Begun(_) => TransferOutcome::Begun,
                Outcome::Nobody(_) => TransferOutcome::NoCandidate,
                Outcome::NotLeader(_) => TransferOutcome::NotLeader,
                Outcome::Busy(_) => TransferOutcome::Busy,
            })
        })
    }

    /// Returns the terms of the broker's replicas, once it has applied the metadata through `applied`.
    pub fn read_terms(self, applied: Index) -> BoxFuture<'static, Result<ReplicaTerms, Status>> {
        Box::pin(async move {
            let request = pb::ReadTermsRequest {
                cluster_name: self.cluster_name,
                applied: applied.0,
            };
            let reply = client(self.channel)
                .read_terms(timed(request))
                .await?
                .into_inner();

            let nodes = |ids: Vec<u32>| ids.into_iter().map(NodeId).collect();
            let voting = |told: pb::Electorate| Membership {
                outgoing: nodes(told.outgoing),
                ..Membership::of_voters(nodes(told.voters))
            };

            Ok(ReplicaTerms {
                led: reply
                    .led
                    .into_iter()
                    .map(|(group, told)| (GroupId(group), voting(told)))
                    .collect(),
                terms: reply
                    .terms
                    .into_iter()
                    .map(|(group, term)| (GroupId(group), Term(term)))
                    .collect(),
                ends: reply
                    .ends
                    .into_iter()
                    .map(|(group, end)| {
                        (
                            GroupId(group),
                            EntryId::new(Term(end.term), Index(end.index)),
                        )
                    })
                    .collect(),
                voteless: reply.voteless.into_iter().map(GroupId).collect(),
                abstaining: reply.abstaining.into_iter().map(GroupId).collect(),
                unready_machines: reply.unready_machines.into_iter().map(GroupId).collect(),
                partners: reply
                    .partners
                    .into_iter()
                    .map(|(group, node)| (GroupId(group), NodeId(node)))
                    .collect(),
            })
        })
    }

    /// Returns the facts that `node` needs to join the cluster.
    ///
    /// # Errors
    /// Fails if there is no response, or with `FAILED_PRECONDITION` if the cluster does not accept new brokers yet.
    pub fn describe_members(self, node: NodeId) -> BoxFuture<'static, Result<Members, Status>> {
        Box::pin(async move {
            let request = pb::DescribeMembersRequest {
                cluster_name: self.cluster_name,
                node: node.0,
            };
            let reply = client(self.channel)
                .describe_members(timed(request))
                .await?
                .into_inner();

            Ok(Members {
                founders: reply.founders.into_iter().map(NodeId).collect_set(),
                brokers: reply
                    .brokers
                    .into_iter()
                    .map(controller_requests::decode_broker)
                    .collect(),
                feature_level: reply.feature_level,
                joined: reply.joined.map(controller_requests::get_joined),
            })
        })
    }

    /// Returns the broker's metadata as the parts of a snapshot, with the index of the last entry that it includes.
    ///
    /// # Errors
    /// Fails if there is no response, or the snapshot is invalid or incomplete.
    pub fn read_metadata(self) -> BoxFuture<'static, Result<(Index, Vec<SnapshotPart>), Status>> {
        Box::pin(async move {
            let request = pb::ReadMetadataRequest {
                cluster_name: self.cluster_name,
            };
            let mut told = client(self.channel)
                .read_metadata(timed(request))
                .await?
                .into_inner();

            let mut applied = Index::ZERO;
            let mut parts = Vec::new();
            while let Some(part) = told.message().await? {
                applied = Index(part.applied);
                parts.push(
                    SnapshotPart::decode(&part.part)
                        .map_err(|error| Status::unknown(error.to_string()))?,
                );
            }

            if parts.last().is_none_or(|last| !last.is_last) {
                return Err(Status::data_loss(
                    "the other broker's response ended before it had sent all of the \
                    cluster's metadata",
                ));
            }

            Ok((applied, parts))
        })
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Converts the outcome of a leadership transfer request to its reply.
pub fn encode_transfer_outcome(done: TransferOutcome) -> pb::TransferLeadershipReply {
    let outcome = match done {
        TransferOutcome::Begun => Outcome::Begun(pb::Done {}),
        TransferOutcome::NoCandidate => Outcome::Nobody(pb::Done {}),
        TransferOutcome::NotLeader => Outcome::NotLeader(pb::Done {}),
        TransferOutcome::Busy => Outcome::Busy(pb::Done {}),
    };
    pb::TransferLeadershipReply {
        outcome: Some(outcome),
    }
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
    Status::unknown(
        "the other broker sent a response that this version cannot decode: run the same \
        version of Raftline on all brokers",
    )
}
