//! The server side of the `Forwarding` service: requests that other brokers send on behalf of clients they have already
//! authorised.

use crate::limits::ENDS_MAX;
use crate::middleware::context;
use crate::{ReplyStream, machine_calls};
use raftline_admin::Admin;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::types::{GroupError, ListGroups};
use raftline_peer::{controller_requests, forwarding, group_requests};
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_proto::peer::forwarding_server::Forwarding;
use raftline_proto::peer::read_ends_reply::End;
use raftline_proto::peer::{
    AppendAuditReply, AppendAuditRequest, ConsumerGroupReply, ConsumerGroupRequest,
    DescribeMembersReply, DescribeMembersRequest, Electorate, EntryId, InspectReply,
    InspectRequest, ListConsumerGroupsReply, ListConsumerGroupsRequest, MachineCalls,
    MachineReplies, MetadataPart, OperationReply, OperationRequest, ReadEndsReply, ReadEndsRequest,
    ReadMetadataRequest, ReadTermsReply, ReadTermsRequest, TransferLeadershipReply,
    TransferLeadershipRequest,
};
use raftline_proto::released_texts::UNSUPPORTED_INQUIRY;
use raftline_services::audit::{self, changes};
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::image::access::UserGroups;
use raftline_shard::types::{ControllerCommand, ControllerReply};
use std::sync::Arc;
use tokio_stream::Iter;
use tonic::{Request, Response, Status, Streaming};

/// The `Forwarding` service. tonic clones it for every connection.
#[derive(Clone)]
pub struct ForwardingService(pub Arc<Admin>);

impl ForwardingService {
    /// Rejects requests from brokers of another cluster.
    fn check(&self, cluster_name: &str) -> Result<(), Status> {
        self.0
            .broker
            .identity
            .check_cluster(cluster_name)
            .map_err(|error| Status::failed_precondition(error.to_string()))
    }
}

impl Forwarding for ForwardingService {
    type ReadMetadataStream = Iter<std::vec::IntoIter<Result<MetadataPart, Status>>>;

    type AskMachinesStream = ReplyStream<MachineReplies>;

    async fn ask_machines(
        &self,
        request: Request<Streaming<MachineCalls>>,
    ) -> Result<Response<Self::AskMachinesStream>, Status> {
        Ok(Response::new(machine_calls::replies(
            Arc::clone(&self.0.broker),
            request.into_inner(),
        )))
    }

    async fn ask_consumer_group(
        &self,
        request: Request<ConsumerGroupRequest>,
    ) -> Result<Response<ConsumerGroupReply>, Status> {
        let request = request.into_inner();
        self.check(&request.cluster_name)?;
        let asked = group_requests::decode_request(request, |client, address| {
            let (groups, principal) = UserGroups::split_from(client);
            self.0
                .broker
                .admission
                .topic_filter(principal, &groups, address)
        })
        .ok_or_else(|| {
            Status::invalid_argument(
                "this broker's version does not support the forwarded group request",
            )
        })?;

        let partition = asked
            .group()
            .and_then(|group| self.0.broker.groups.partition_of(group));
        let answer = match partition {
            Some(_) => self.0.broker.groups.ask(asked).await,
            // This broker does not know of the offsets topic yet, so the request had no effect.
            None => Err(GroupError::NotCoordinator),
        };
        let coordinator = match answer {
            Err(GroupError::NotCoordinator) => {
                partition.and_then(|one| self.0.broker.groups.leader_of(&one))
            }
            _ => None,
        };
        let reply = group_requests::encode_reply(answer, coordinator);

        reply.map(Response::new).ok_or_else(|| {
            Status::internal(
                "internal error: the group coordinator's response does not match the request",
            )
        })
    }

    async fn list_consumer_groups(
        &self,
        request: Request<ListConsumerGroupsRequest>,
    ) -> Result<Response<ListConsumerGroupsReply>, Status> {
        let ListConsumerGroupsRequest {
            cluster_name,
            states,
            types,
        } = request.into_inner();
        self.check(&cluster_name)?;

        let (found, _) = self
            .0
            .broker
            .groups
            .list(&ListGroups { states, types })
            .await;
        let groups = found
            .groups
            .into_iter()
            .map(group_requests::encode_listing)
            .collect();

        Ok(Response::new(ListConsumerGroupsReply {
            groups,
            partitions: found.partitions,
        }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipReply>, Status> {
        let TransferLeadershipRequest {
            cluster_name,
            group,
            to,
        } = request.into_inner();
        self.check(&cluster_name)?;

        let done = self
            .0
            .broker
            .leadership
            .transfer_local(GroupId(group), to.map(NodeId))
            .await;
        Ok(Response::new(forwarding::encode_transfer_outcome(done)))
    }

    async fn append_audit(
        &self,
        request: Request<AppendAuditRequest>,
    ) -> Result<Response<AppendAuditReply>, Status> {
        let AppendAuditRequest {
            cluster_name,
            batch,
        } = request.into_inner();
        self.check(&cluster_name)?;
        self.0.broker.audit_writer.append_audit(batch).await.ok_or_else(|| {
            Status::unavailable(
                "the forwarded audit events were not committed: the receiving broker may no longer lead the \
                 audit topic",
            )
        })?;

        Ok(Response::new(AppendAuditReply {}))
    }

    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<InspectReply>, Status> {
        let InspectRequest {
            cluster_name,
            inquiry,
        } = request.into_inner();
        self.check(&cluster_name)?;
        let inquiry = serde_json::from_str(&inquiry)
            .map_err(|_| Status::invalid_argument(UNSUPPORTED_INQUIRY))?;
        let (answer, batches) = self.0.inspection.answer_inquiry(inquiry).await;
        Ok(Response::new(InspectReply { answer, batches }))
    }

    async fn run_operation(
        &self,
        request: Request<OperationRequest>,
    ) -> Result<Response<OperationReply>, Status> {
        let sender = context(&request)?;
        let request = request.into_inner();
        self.check(&request.cluster_name)?;

        let name = (request.service.as_str(), request.method.as_str());
        let reply = match self.0.run_forwarded(&sender, name, request.request).await {
            Ok(response) => OperationReply {
                response,
                ..<_>::default()
            },
            Err(error) => OperationReply {
                error_code: error.code().into(),
                error_message: error.to_string(),
                ..<_>::default()
            },
        };

        Ok(Response::new(reply))
    }

    /// Only brokers of 0.4.0 send this, for the lag of their groups.
    async fn read_ends(
        &self,
        request: Request<ReadEndsRequest>,
    ) -> Result<Response<ReadEndsReply>, Status> {
        let ReadEndsRequest {
            cluster_name,
            groups,
        } = request.into_inner();
        self.check(&cluster_name)?;

        if groups.len() > ENDS_MAX {
            return Err(Status::invalid_argument(format!(
                "the request names {} partitions, but the limit is {ENDS_MAX}",
                groups.len()
            )));
        }

        let ends = self
            .0
            .broker
            .replicas
            .ends_here(groups.into_iter().map(GroupId))
            .await;
        let ends = ends.into_iter().map(|(group, end)| End {
            group: group.0,
            high_watermark: end.0,
        });
        Ok(Response::new(ReadEndsReply {
            ends: ends.collect(),
        }))
    }

    async fn read_terms(
        &self,
        request: Request<ReadTermsRequest>,
    ) -> Result<Response<ReadTermsReply>, Status> {
        let ReadTermsRequest {
            cluster_name,
            applied,
        } = request.into_inner();
        self.check(&cluster_name)?;

        let told = self.0.broker.replicas.terms_here(Index(applied)).await.ok_or_else(|| {
            Status::unavailable(
                "this broker has not yet applied the metadata changes that the request depends on",
            )
        })?;
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let unready_machines = self.0.health.unready_machines();

        Ok(Response::new(ReadTermsReply {
            unready_machines: unready_machines.iter().map(|group| group.0).collect(),
            led: told
                .led
                .iter()
                .map(|(group, it)| {
                    (
                        group.0,
                        Electorate {
                            voters: ids(&it.voters),
                            outgoing: ids(&it.outgoing),
                        },
                    )
                })
                .collect_map(),
            partners: told
                .partners
                .into_iter()
                .map(|(group, node)| (group.0, node.0))
                .collect_map(),
            ends: told
                .ends
                .into_iter()
                .map(|(group, end)| {
                    (
                        group.0,
                        EntryId {
                            term: end.term.0,
                            index: end.index.0,
                        },
                    )
                })
                .collect_map(),
            voteless: told.voteless.into_iter().map(|group| group.0).collect(),
            abstaining: told.abstaining.into_iter().map(|group| group.0).collect(),
            terms: told
                .terms
                .into_iter()
                .map(|(group, term)| (group.0, term.0))
                .collect_map(),
        }))
    }

    async fn describe_members(
        &self,
        request: Request<DescribeMembersRequest>,
    ) -> Result<Response<DescribeMembersReply>, Status> {
        let DescribeMembersRequest { cluster_name, node } = request.into_inner();
        self.check(&cluster_name)?;
        let image = self.0.broker.view.image();

        // A broker that joined before any founder had registered would reject the founders as unknown peers.
        if image.cluster.is_none() || image.brokers.is_empty() {
            return Err(Status::unavailable(
                "the cluster has not formed yet: start a majority of its founding brokers first",
            ));
        }

        let node = NodeId(node);
        let is_new = !image.brokers.contains_key(&node)
            && (image.was_removed(node) || !self.0.broker.identity.members().contains(&node));
        let change = || {
            if is_new {
                changes::one(
                    "admit-broker",
                    format!("broker:{node}"),
                    serde_json::json!({}),
                )
            } else {
                Vec::new()
            }
        };

        let admit = self
            .0
            .broker
            .cluster
            .execute(ControllerCommand::AdmitBroker { node }, None);
        let joined = match audit::recorded(change, admit, changes::command_outcome).await {
            Ok(ControllerReply::Admitted(joined)) => joined,
            Ok(_) => {
                return Err(Status::internal(
                    "internal error: the controller sent the wrong kind of response. If retries keep \
                     failing, please report it with `raftline debug bundle`",
                ));
            }
            Err(refused) => return Err(Status::unavailable(refused.text)),
        };

        let mut changes = self.0.broker.view.changes();
        while joined.is_some_and(|joined| self.0.broker.view.image().applied < joined.applied) {
            changes
                .changed()
                .await
                .map_err(|_| Status::unavailable("the contacted broker is stopping"))?;
        }

        let image = self.0.broker.view.image();
        let founders = self
            .0
            .broker
            .identity
            .members()
            .iter()
            .map(|node| node.0)
            .collect();

        let brokers = image
            .brokers
            .values()
            .map(|broker| controller_requests::encode_broker(broker.clone()))
            .collect();

        Ok(Response::new(DescribeMembersReply {
            founders,
            brokers,
            feature_level: image.feature_level,
            joined: joined.map(controller_requests::put_joined),
        }))
    }

    async fn read_metadata(
        &self,
        request: Request<ReadMetadataRequest>,
    ) -> Result<Response<Self::ReadMetadataStream>, Status> {
        self.check(&request.into_inner().cluster_name)?;
        Ok(Response::new(tokio_stream::iter(metadata(
            &self.0.broker.view.image(),
        ))))
    }
}

fn metadata(image: &MetadataImage) -> Vec<Result<MetadataPart, Status>> {
    let part = |part: &raftline_proto::snapshot::SnapshotPart| {
        let encoded = part
            .encode()
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(MetadataPart {
            applied: image.applied.0,
            part: encoded.into(),
        })
    };
    snapshots::parts(image).iter().map(part).collect()
}
