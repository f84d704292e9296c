//! Converts controller commands and their replies to and from protobuf.

mod links;
mod schemas;

use bytes::Bytes;
use prost::Message as _;
use raftline_collections::CollectOrdered;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_proto::ids::{
    Incarnation, Index, NodeId, Offset, PartitionIndex, ProducerId, SchemaId, Term, TopicId,
};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord};
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_proto::peer as pb;
use raftline_proto::peer::coordinate_reply::Outcome;
use raftline_proto::peer::coordinate_request::Command;
use raftline_shard::config::Joined;
use raftline_shard::types::{
    ControllerCommand, ControllerReply, Pinning, RebuildStep, Removal, ReplicaFate, SplitPhase,
};
use std::collections::BTreeMap;

/// Converts a broker's registration to protobuf.
pub fn encode_broker(broker: BrokerRecord) -> pb::RegisterBroker {
    pb::RegisterBroker {
        node: broker.node.0,
        incarnation: broker.incarnation.0,
        grpc_address: broker.grpc_address,
        kafka_listeners: broker.kafka,
        rack: broker.rack,
        machines: broker.machines.into_iter().collect(),
    }
}

pub(crate) fn decode_broker(broker: pb::RegisterBroker) -> BrokerRecord {
    BrokerRecord {
        node: NodeId(broker.node),
        incarnation: Incarnation(broker.incarnation),
        grpc_address: broker.grpc_address,
        kafka: broker.kafka_listeners,
        rack: broker.rack,
        machines: broker.machines.into_iter().collect_set(),
    }
}

/// Encodes a command for the stream of [machine calls](crate::machine_stream), which names the cluster itself.
pub fn encode_call(command: ControllerCommand) -> Bytes {
    encode_command(String::new(), command)
        .encode_to_vec()
        .into()
}

/// Decodes the result of [`encode_call`].
pub fn decode_call(call: Bytes) -> Option<ControllerCommand> {
    decode_command(pb::CoordinateRequest::decode(call).ok()?)
}

/// Encodes the controller's answer to a call.
pub fn encode_answer(decided: Result<ControllerReply, Refused>) -> Bytes {
    encode_reply(decided).encode_to_vec().into()
}

/// Decodes the result of [`encode_answer`].
pub fn decode_answer(answer: Bytes) -> Option<Result<ControllerReply, Refused>> {
    decode_reply(pb::CoordinateReply::decode(answer).ok()?)
}

pub(crate) fn encode_command(
    cluster_name: String,
    command: ControllerCommand,
) -> pb::CoordinateRequest {
    let command = match command {
        ControllerCommand::RegisterBroker(broker) => Command::RegisterBroker(encode_broker(broker)),
        ControllerCommand::AdmitBroker { node } => {
            Command::AdmitBroker(pb::AdmitBroker { node: node.0 })
        }
        ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal,
        } => {
            let is_lost = removal != Removal::Drained;
            let accepts_loss = removal == Removal::LostWithRecords;
            Command::RemoveBroker(pb::RemoveBroker {
                node: node.0,
                incarnation: incarnation.0,
                is_lost,
                accepts_loss,
            })
        }
        ControllerCommand::AlterBroker { node, configs } => {
            let (set, reset) = set_and_reset(configs);
            Command::AlterBroker(pb::AlterBroker {
                node: node.0,
                set,
                reset,
            })
        }
        ControllerCommand::AlterGroup {
            group: name,
            configs,
        } => {
            let (set, reset) = set_and_reset(configs);
            Command::AlterGroup(pb::AlterTopic { name, set, reset })
        }
        ControllerCommand::AlterTopicDefaults { configs } => {
            let (set, reset) = set_and_reset(configs);
            Command::AlterTopicDefaults(pb::AlterTopic {
                name: String::new(),
                set,
                reset,
            })
        }
        ControllerCommand::SnapshotMetadata => Command::SnapshotMetadata(pb::SnapshotMetadata {}),
        // A deposed controller must change nothing, so its commands have no encoding. Peers reject the empty request.
        ControllerCommand::Balancer(_) | ControllerCommand::UpdateBackups { .. } => {
            return pb::CoordinateRequest {
                cluster_name,
                command: None,
            };
        }
        ControllerCommand::Link(command) => Command::ChangeLink(links::request(command)),
        ControllerCommand::BindTable(binding) => {
            let encoded = encode_metadata(&[MetadataRecord::TableBound(binding)]);
            Command::BindTable(encoded.unwrap_or_default().into())
        }
        ControllerCommand::ChangeAccess(changes) => {
            let records: Vec<_> = changes.into_iter().map(MetadataRecord::Access).collect();
            // A change that cannot be encoded is sent empty, and the controller rejects it.
            Command::ChangeAccess(encode_metadata(&records).unwrap_or_default().into())
        }
        ControllerCommand::SetVoterCount { wanted } => {
            Command::CountVoters(pb::CountVoters { wanted })
        }
        ControllerCommand::CreateTopic {
            id,
            name,
            partitions,
            replication,
            configs,
            assignment,
        } => Command::CreateTopic(pb::CreateTopic {
            id: id_bytes(id),
            name,
            partitions,
            replication,
            configs,
            assignment: replicas(assignment),
        }),
        ControllerCommand::DeleteTopic { name, id } => Command::DeleteTopic(pb::DeleteTopic {
            name,
            id: id.map(id_bytes).unwrap_or_default(),
        }),
        ControllerCommand::AlterTopic { name, configs } => {
            let (set, reset) = set_and_reset(configs);
            Command::AlterTopic(pb::AlterTopic { name, set, reset })
        }
        ControllerCommand::AddPartitions {
            name,
            total,
            assignment,
        } => Command::AddPartitions(pb::AddPartitions {
            name,
            total,
            assignment: replicas(assignment),
        }),
        ControllerCommand::SplitRegion {
            name,
            id,
            slot,
            phase,
        } => Command::SplitRegion(pb::SplitRegion {
            name,
            id: id_bytes(id),
            slot: slot.into(),
            commits: phase == SplitPhase::Commit,
        }),
        ControllerCommand::PlacePartition {
            name,
            index,
            replicas,
            witness,
            pinning,
        } => Command::PlacePartition(pb::PlacePartition {
            name,
            partition: index.0,
            replicas: numbers(replicas),
            witness: witness.map(NodeId::get),
            is_pinned: (pinning != Pinning::Unchanged).then_some(pinning == Pinning::Pinned),
        }),
        ControllerCommand::SettlePartition {
            id,
            index,
            voters,
            term,
            end,
            assignment_epoch,
        } => Command::SettlePartition(pb::SettlePartition {
            id: id_bytes(id),
            partition: index.0,
            voters: numbers(voters),
            term: term.0,
            assignment_epoch,
            end_offset: end.0,
        }),
        ControllerCommand::ReportReplica(report) => Command::ReportReplica(pb::ReportReplica {
            id: id_bytes(report.id),
            partition: report.index.0,
            node: report.node.0,
            assignment_epoch: report.assignment_epoch,
            is_gone: report.fate == ReplicaFate::Gone,
            is_outdated: report.fate == ReplicaFate::Outdated,
        }),
        ControllerCommand::RecoverPartition {
            name,
            index,
            survivor,
            term,
            assignment_epoch,
        } => Command::RecoverPartition(pb::RecoverPartition {
            name,
            partition: index.0,
            survivor: survivor.0,
            term: term.0,
            assignment_epoch,
        }),
        ControllerCommand::RecoverMetadata { lost } => {
            Command::RecoverCoordinator(pb::RecoverCoordinator {
                lost: lost
                    .into_iter()
                    .map(|(node, disk)| (node.0, disk.0))
                    .collect_map(),
            })
        }
        ControllerCommand::AllocateProducerIds => {
            Command::AllocateProducerIds(pb::AllocateProducerIds {})
        }
        ControllerCommand::RaiseFeatureLevel { level } => {
            Command::RaiseFeatureLevel(pb::RaiseFeatureLevel { level })
        }
        ControllerCommand::ChangeSchemas {
            expected_subjects: judged,
            change,
        } => Command::ChangeSchemas(schemas::request(judged, change)),
        ControllerCommand::ConfirmMetadata => Command::ConfirmMetadata(pb::ConfirmMetadata {}),
    };

    pb::CoordinateRequest {
        cluster_name,
        command: Some(command),
    }
}

/// Decodes a command. Returns `None` if it is invalid or unknown to this version.
pub(crate) fn decode_command(asked: pb::CoordinateRequest) -> Option<ControllerCommand> {
    Some(match asked.command? {
        Command::RegisterBroker(broker) => ControllerCommand::RegisterBroker(decode_broker(broker)),
        Command::AdmitBroker(admit) => ControllerCommand::AdmitBroker {
            node: NodeId(admit.node),
        },
        Command::RemoveBroker(pb::RemoveBroker {
            node,
            incarnation,
            is_lost,
            accepts_loss,
        }) => {
            let node = NodeId(node);
            let incarnation = Incarnation(incarnation);
            ControllerCommand::RemoveBroker {
                node,
                incarnation,
                removal: Removal::from_flags(is_lost, accepts_loss),
            }
        }
        Command::AlterBroker(pb::AlterBroker { node, set, reset }) => {
            ControllerCommand::AlterBroker {
                node: NodeId(node),
                configs: changes(set, reset),
            }
        }
        Command::SnapshotMetadata(_) => ControllerCommand::SnapshotMetadata,
        Command::ChangeLink(request) => ControllerCommand::Link(links::command(request)?),
        Command::BindTable(encoded) => match &decode_metadata(&encoded).ok()?[..] {
            [MetadataRecord::TableBound(binding)] => ControllerCommand::BindTable(binding.clone()),
            _ => return None,
        },
        Command::ChangeAccess(encoded) => {
            let changes = decode_metadata(&encoded)
                .ok()?
                .into_iter()
                .map(|record| match record {
                    MetadataRecord::Access(change) => Some(change),
                    _ => None,
                });
            ControllerCommand::ChangeAccess(changes.collect::<Option<_>>()?)
        }
        Command::CountVoters(pb::CountVoters { wanted }) => {
            ControllerCommand::SetVoterCount { wanted }
        }
        Command::CreateTopic(topic) => ControllerCommand::CreateTopic {
            id: topic_id(&topic.id)?,
            name: topic.name,
            partitions: topic.partitions,
            replication: topic.replication,
            configs: topic.configs,
            assignment: nodes(topic.assignment),
        },
        Command::DeleteTopic(topic) => {
            let id = if topic.id.is_empty() {
                None
            } else {
                Some(topic_id(&topic.id)?)
            };
            ControllerCommand::DeleteTopic {
                name: topic.name,
                id,
            }
        }
        Command::AlterGroup(pb::AlterTopic { name, set, reset }) => ControllerCommand::AlterGroup {
            group: name,
            configs: changes(set, reset),
        },
        Command::AlterTopicDefaults(defaults) => ControllerCommand::AlterTopicDefaults {
            configs: changes(defaults.set, defaults.reset),
        },
        Command::AlterTopic(topic) => ControllerCommand::AlterTopic {
            name: topic.name,
            configs: changes(topic.set, topic.reset),
        },
        Command::AddPartitions(topic) => ControllerCommand::AddPartitions {
            name: topic.name,
            total: topic.total,
            assignment: nodes(topic.assignment),
        },
        Command::SplitRegion(split) => ControllerCommand::SplitRegion {
            id: topic_id(&split.id)?,
            name: split.name,
            slot: split.slot.try_into().unwrap_or(u16::MAX),
            phase: if split.commits {
                SplitPhase::Commit
            } else {
                SplitPhase::Begin
            },
        },
        Command::PlacePartition(placed) => ControllerCommand::PlacePartition {
            name: placed.name,
            witness: placed.witness.map(NodeId),
            pinning: match placed.is_pinned {
                Some(true) => Pinning::Pinned,
                Some(false) => Pinning::Unpinned,
                None => Pinning::Unchanged,
            },
            index: PartitionIndex(placed.partition),
            replicas: placed.replicas.into_iter().map(NodeId).collect(),
        },
        Command::SettlePartition(settled) => ControllerCommand::SettlePartition {
            id: topic_id(&settled.id)?,
            index: PartitionIndex(settled.partition),
            voters: settled.voters.into_iter().map(NodeId).collect(),
            term: Term(settled.term),
            end: Offset(settled.end_offset),
            assignment_epoch: settled.assignment_epoch,
        },
        Command::ReportReplica(report) => ControllerCommand::ReportReplica(RebuildStep {
            id: topic_id(&report.id)?,
            index: PartitionIndex(report.partition),
            node: NodeId(report.node),
            assignment_epoch: report.assignment_epoch,
            fate: match (report.is_gone, report.is_outdated) {
                (true, _) => ReplicaFate::Gone,
                (false, true) => ReplicaFate::Outdated,
                (false, false) => ReplicaFate::Damaged,
            },
        }),
        Command::RecoverPartition(asked) => ControllerCommand::RecoverPartition {
            name: asked.name,
            index: PartitionIndex(asked.partition),
            survivor: NodeId(asked.survivor),
            term: Term(asked.term),
            assignment_epoch: asked.assignment_epoch,
        },
        Command::RecoverCoordinator(asked) => ControllerCommand::RecoverMetadata {
            lost: asked
                .lost
                .into_iter()
                .map(|(node, disk)| (NodeId(node), Incarnation(disk)))
                .collect(),
        },
        Command::AllocateProducerIds(_) => ControllerCommand::AllocateProducerIds,
        Command::RaiseFeatureLevel(raise) => {
            ControllerCommand::RaiseFeatureLevel { level: raise.level }
        }
        Command::ChangeSchemas(asked) => schemas::command(asked)?,
        Command::ConfirmMetadata(_) => ControllerCommand::ConfirmMetadata,
    })
}

pub(crate) fn encode_reply(decided: Result<ControllerReply, Refused>) -> pb::CoordinateReply {
    let outcome = match decided {
        Ok(ControllerReply::Done) => Outcome::Done(pb::Done {}),
        Ok(ControllerReply::Admitted(joined)) => Outcome::Admitted(pb::Admitted {
            joined: joined.map(put_joined),
        }),
        Ok(ControllerReply::TopicCreated { id, partitions }) => {
            Outcome::TopicCreated(pb::TopicCreated {
                id: id_bytes(id),
                partitions,
            })
        }
        Ok(ControllerReply::ProducerId(first)) => Outcome::ProducerId(first.0),
        Ok(ControllerReply::FeatureLevel(level)) => Outcome::FeatureLevel(level),
        Ok(ControllerReply::SchemaRegistered(id)) => Outcome::SchemaId(id.0),
        Ok(ControllerReply::Through(index)) => Outcome::Through(index.0),
        Err(Refused {
            reason,
            text,
            leader,
        }) => {
            let told = REASONS
                .iter()
                .find(|(known, _)| *known == reason)
                .map(|(_, told)| *told);
            Outcome::Refused(pb::Refused {
                reason: told.unwrap_or_default().into(),
                text,
                leader: leader.map(|node| node.0),
            })
        }
    };

    pb::CoordinateReply {
        outcome: Some(outcome),
    }
}

/// Decodes a reply. Returns `None` if it is invalid or unknown to this version.
pub(crate) fn decode_reply(reply: pb::CoordinateReply) -> Option<Result<ControllerReply, Refused>> {
    Some(Ok(match reply.outcome? {
        Outcome::Done(_) => ControllerReply::Done,
        Outcome::Admitted(admitted) => ControllerReply::Admitted(admitted.joined.map(get_joined)),
        Outcome::TopicCreated(topic) => ControllerReply::TopicCreated {
            id: topic_id(&topic.id)?,
            partitions: topic.partitions,
        },
        Outcome::ProducerId(first) => ControllerReply::ProducerId(ProducerId(first)),
        Outcome::FeatureLevel(level) => ControllerReply::FeatureLevel(level),
        Outcome::SchemaId(id) => ControllerReply::SchemaRegistered(SchemaId(id)),
        Outcome::Through(index) => ControllerReply::Through(Index(index)),
        Outcome::Refused(refused) => {
            let (reason, _) = *REASONS.iter().find(|(_, told)| *told == refused.reason())?;
            let leader = refused.leader.map(NodeId);
            return Some(Err(Refused {
                reason,
                text: refused.text,
                leader,
            }));
        }
    }))
}

fn set_and_reset(
    configs: BTreeMap<String, Option<String>>,
) -> (BTreeMap<String, String>, Vec<String>) {
    let mut set = BTreeMap::new();
    let mut reset = Vec::new();
    for (name, value) in configs {
        match value {
            Some(value) => drop(set.insert(name, value)),
            None => reset.push(name),
        }
    }
    (set, reset)
}

fn changes(set: BTreeMap<String, String>, reset: Vec<String>) -> BTreeMap<String, Option<String>> {
    let set = set.into_iter().map(|(name, value)| (name, Some(value)));
    set.chain(reset.into_iter().map(|name| (name, None)))
        .collect_map()
}

/// Converts the metadata group's term and index at which a broker joined to protobuf.
pub fn put_joined(joined: Joined) -> pb::Joined {
    pb::Joined {
        term: joined.term.0,
        applied: joined.applied.0,
    }
}

pub(crate) fn get_joined(joined: pb::Joined) -> Joined {
    Joined {
        term: Term(joined.term),
        applied: Index(joined.applied),
    }
}

const REASONS: [(Reason, pb::RefusedReason); 17] = [
    (Reason::NotLeader, pb::RefusedReason::NotLeader),
    (Reason::OutcomeUnknown, pb::RefusedReason::OutcomeUnknown),
    (Reason::Busy, pb::RefusedReason::Busy),
    (Reason::TopicExists, pb::RefusedReason::TopicExists),
    (Reason::UnknownTopic, pb::RefusedReason::UnknownTopic),
    (
        Reason::InvalidTopicName,
        pb::RefusedReason::InvalidTopicName,
    ),
    (Reason::InternalTopic, pb::RefusedReason::InternalTopic),
    (
        Reason::InvalidPartitions,
        pb::RefusedReason::InvalidPartitions,
    ),
    (
        Reason::InvalidReplication,
        pb::RefusedReason::InvalidReplication,
    ),
    (Reason::InvalidConfig, pb::RefusedReason::InvalidConfig),
    (Reason::InvalidRequest, pb::RefusedReason::InvalidRequest),
    (Reason::LimitExceeded, pb::RefusedReason::LimitExceeded),
    (Reason::SchemasChanged, pb::RefusedReason::SchemasChanged),
    (
        Reason::SchemaReferenced,
        pb::RefusedReason::SchemaReferenced,
    ),
    (
        Reason::UnknownReference,
        pb::RefusedReason::UnknownReference,
    ),
    (Reason::SchemaIdTaken, pb::RefusedReason::SchemaIdTaken),
    (Reason::NothingMoves, pb::RefusedReason::NothingMoves),
];

fn id_bytes(id: TopicId) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&id.0.to_be_bytes())
}

fn topic_id(bytes: &[u8]) -> Option<TopicId> {
    bytes
        .try_into()
        .ok()
        .map(|bytes| TopicId(u128::from_be_bytes(bytes)))
}

fn replicas(assignment: Vec<Vec<NodeId>>) -> Vec<pb::Replicas> {
    assignment
        .into_iter()
        .map(|nodes| pb::Replicas {
            nodes: numbers(nodes),
        })
        .collect()
}

fn numbers(nodes: Vec<NodeId>) -> Vec<u32> {
    nodes.into_iter().map(|node| node.0).collect()
}

fn nodes(assignment: Vec<pb::Replicas>) -> Vec<Vec<NodeId>> {
    assignment
        .into_iter()
        .map(|replicas| replicas.nodes.into_iter().map(NodeId).collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_shard::types::ControllerError;

    #[test]
    fn controller_commands_round_trip() {
        let configs = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        let assignment = vec![vec![NodeId(1), NodeId(3)], vec![NodeId(2), NodeId(1)]];
        let name = || "orders".to_owned();
        let commands = [
            ControllerCommand::RegisterBroker(BrokerRecord {
                node: NodeId(2),
                incarnation: Incarnation(7),
                grpc_address: "a:1".into(),
                rack: Some(name()),
                machines: [name()].into(),
                kafka: BTreeMap::from([("PLAINTEXT".to_owned(), "a:2".to_owned())]),
            }),
            ControllerCommand::CreateTopic {
                id: TopicId(u128::MAX - 1),
                name: name(),
                partitions: None,
                replication: Some(3),
                configs,
                assignment: assignment.clone(),
            },
            ControllerCommand::AdmitBroker { node: NodeId(4) },
            ControllerCommand::RemoveBroker {
                node: NodeId(4),
                incarnation: Incarnation(7),
                removal: Removal::LostWithRecords,
            },
            ControllerCommand::ReportReplica(RebuildStep {
                id: TopicId(5),
                index: PartitionIndex(1),
                node: NodeId(2),
                assignment_epoch: 3,
                fate: ReplicaFate::Gone,
            }),
            ControllerCommand::AlterGroup {
                group: name(),
                configs: [(name(), None)].into(),
            },
            ControllerCommand::AlterBroker {
                node: NodeId(4),
                configs: [(name(), None)].into(),
            },
            ControllerCommand::AlterTopicDefaults {
                configs: [(name(), None)].into(),
            },
            ControllerCommand::SetVoterCount { wanted: 5 },
            ControllerCommand::SnapshotMetadata,
            ControllerCommand::DeleteTopic {
                name: name(),
                id: None,
            },
            ControllerCommand::DeleteTopic {
                name: name(),
                id: Some(TopicId(0)),
            },
            ControllerCommand::AlterTopic {
                name: name(),
                configs: BTreeMap::from([
                    ("a".to_owned(), None),
                    ("b".to_owned(), Some(String::new())),
                ]),
            },
            ControllerCommand::AddPartitions {
                name: name(),
                total: 9,
                assignment,
            },
            ControllerCommand::SplitRegion {
                name: name(),
                id: TopicId(3),
                slot: 77,
                phase: SplitPhase::Commit,
            },
            ControllerCommand::PlacePartition {
                pinning: Pinning::Unpinned,
                name: name(),
                index: PartitionIndex(4),
                replicas: vec![NodeId(2), NodeId(1)],
                witness: None,
            },
            ControllerCommand::SettlePartition {
                id: TopicId(u128::MAX - 1),
                index: PartitionIndex(4),
                voters: vec![NodeId(1), NodeId(2)],
                term: Term(9),
                end: Offset(17),
                assignment_epoch: 3,
            },
            ControllerCommand::AllocateProducerIds,
            ControllerCommand::RaiseFeatureLevel { level: 2 },
            ControllerCommand::ConfirmMetadata,
        ];

        for sent in commands.into_iter().chain(schemas::tests::commands()) {
            let asked = encode_command("test".into(), sent.clone());
            assert_eq!(
                (asked.cluster_name.as_str(), decode_command(asked.clone())),
                ("test", Some(sent))
            );
        }
    }

    #[test]
    fn controller_replies_round_trip() {
        let refusals = [
            ControllerError::NotLeader {
                leader: Some(NodeId(3)),
            },
            ControllerError::OutcomeUnknown,
            ControllerError::UnknownTopic {
                name: "orders".into(),
            },
            ControllerError::InvalidPartitions {
                asked: 0,
                min: 1,
                max: 9,
            },
        ];

        let answers = [
            ControllerReply::Done,
            ControllerReply::Admitted(None),
            ControllerReply::Admitted(Some(Joined {
                term: Term(3),
                applied: Index(77),
            })),
            ControllerReply::TopicCreated {
                id: TopicId(5),
                partitions: 6,
            },
            ControllerReply::ProducerId(ProducerId(4000)),
            ControllerReply::FeatureLevel(2),
            ControllerReply::SchemaRegistered(SchemaId(7)),
            ControllerReply::Through(Index(9)),
        ];

        let all = answers
            .into_iter()
            .map(Ok)
            .chain(refusals.map(|refusal| Err(refusal.into())));
        for given in all {
            assert_eq!(decode_reply(encode_reply(given.clone())), Some(given));
        }
    }

    #[test]
    fn unknown_or_invalid_messages_decode_to_none() {
        assert_eq!(decode_command(pb::CoordinateRequest::default()), None);
        let short = pb::DeleteTopic {
            name: "t".into(),
            id: bytes::Bytes::from_static(&[1, 2]),
        };
        let asked = pb::CoordinateRequest {
            command: Some(Command::DeleteTopic(short)),
            ..Default::default()
        };
        assert_eq!(decode_command(asked), None);
        assert_eq!(decode_reply(pb::CoordinateReply::default()), None);
    }
}
