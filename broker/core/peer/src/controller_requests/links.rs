//! Converts the commands of cluster links to and from protobuf.

use super::{id_bytes, topic_id};
use bytes::Bytes;
use raftline_collections::CollectOrdered;
use raftline_proto::access::AccessRecord;
use raftline_proto::ids::Offset;
use raftline_proto::links::{Cutover, LinkChange, LinkRecord, TopicLink};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_proto::peer as pb;
use raftline_proto::peer::change_link::Action;
use raftline_proto::time::Timestamp;
use raftline_shard::types::{Adoption, LinkAction, LinkCommand, LinkedTopic, Resumption};
use std::sync::Arc;

pub(super) fn request(command: LinkCommand) -> pb::ChangeLink {
    let mut listed = Vec::new();
    let action = match command.action {
        LinkAction::Create { record, adopted } => {
            listed.extend(adopted.into_iter().map(encode_adoption));
            Action::Create(encode_link(*record))
        }
        LinkAction::Update { previous, record } => Action::Update(pb::UpdateLink {
            previous: encode_link(*previous),
            record: encode_link(*record),
        }),
        LinkAction::Pause => Action::Pause(pb::Done {}),
        LinkAction::Resume { topics } => {
            listed.extend(topics.iter().map(encode_resumption));
            Action::Resume(pb::Done {})
        }
        LinkAction::Delete => Action::Delete(pb::Done {}),
        LinkAction::CreateTopic {
            id,
            name,
            source_id,
            partitions,
            replication,
            configs,
        } => Action::CreateTopic(pb::CreateLinkedTopic {
            id: id_bytes(id),
            name,
            source_id: source_id.map(id_bytes).unwrap_or_default(),
            partitions,
            replication,
            configs,
        }),
        LinkAction::RestoreTopic {
            id,
            name,
            replication,
            configs,
            restore,
        } => {
            let link = Arc::new(TopicLink::restoring(restore));
            let record = encode_records(&[MetadataRecord::Link(LinkChange::Topic { id, link })]);
            Action::RestoreTopic(pb::CreateRestoredTopic {
                name,
                replication,
                configs,
                record,
            })
        }
        LinkAction::AddPartitions { topic, total } => {
            listed.push(encode_topic(topic));
            Action::PartitionTotal(total)
        }
        LinkAction::Configure { topic, configs } => {
            listed.push(encode_topic(topic));
            Action::Configure(pb::LinkedConfigs { configs })
        }
        LinkAction::BeginCutover {
            cutover,
            topics,
            ends_link,
        } => {
            listed.extend(topics.into_iter().map(encode_topic));
            Action::BeginCutover(pb::BeginCutover {
                is_failover: cutover == Cutover::Failover,
                ends_link,
            })
        }
        LinkAction::FinishCutover { topics } => {
            listed.extend(topics.into_iter().map(|(topic, ends)| pb::LinkedTopic {
                end_offsets: ends.iter().map(|end| end.0).collect(),
                ..encode_topic(topic)
            }));
            Action::FinishCutover(pb::Done {})
        }
        LinkAction::ChangeAccess(changes) => {
            let records: Vec<_> = changes.into_iter().map(MetadataRecord::Access).collect();
            Action::ChangeAccess(encode_records(&records))
        }
    };

    pb::ChangeLink {
        link: command.link,
        source_cluster: command.source_cluster,
        topics: listed,
        action: Some(action),
    }
}

/// Decodes a link command. Returns `None` if it is invalid or unknown to this version.
pub(super) fn command(request: pb::ChangeLink) -> Option<LinkCommand> {
    let listed = request.topics;
    let action = match request.action? {
        Action::Create(record) => LinkAction::Create {
            record: decode_link(&record)?.into(),
            adopted: listed.iter().map(decode_adoption).collect::<Option<_>>()?,
        },
        Action::Update(update) => LinkAction::Update {
            previous: decode_link(&update.previous)?.into(),
            record: decode_link(&update.record)?.into(),
        },
        Action::Pause(_) => LinkAction::Pause,
        Action::Resume(_) => LinkAction::Resume {
            topics: listed
                .iter()
                .map(decode_resumption)
                .collect::<Option<_>>()?,
        },
        Action::Delete(_) => LinkAction::Delete,
        Action::CreateTopic(topic) => LinkAction::CreateTopic {
            id: topic_id(&topic.id)?,
            name: topic.name,
            source_id: topic_id(&topic.source_id),
            partitions: topic.partitions,
            replication: topic.replication,
            configs: topic.configs,
        },
        Action::RestoreTopic(topic) => decode_restore(topic)?,
        Action::PartitionTotal(total) => LinkAction::AddPartitions {
            topic: decode_topic(listed.first()?)?,
            total,
        },
        Action::Configure(pb::LinkedConfigs { configs }) => LinkAction::Configure {
            topic: decode_topic(listed.first()?)?,
            configs,
        },
        Action::BeginCutover(begin) => LinkAction::BeginCutover {
            cutover: if begin.is_failover {
                Cutover::Failover
            } else {
                Cutover::Promotion
            },
            topics: listed.iter().map(decode_topic).collect::<Option<_>>()?,
            ends_link: begin.ends_link,
        },
        Action::FinishCutover(_) => LinkAction::FinishCutover {
            topics: listed.iter().map(decode_ends).collect::<Option<_>>()?,
        },
        Action::ChangeAccess(encoded) => LinkAction::ChangeAccess(decode_access(&encoded)?),
    };

    Some(LinkCommand {
        link: request.link,
        source_cluster: request.source_cluster,
        action,
    })
}

/// Encodes records as in a log entry. Invalid records are sent empty, and the controller rejects them.
fn encode_records(records: &[MetadataRecord]) -> Bytes {
    encode_metadata(records).unwrap_or_default().into()
}

fn decode_access(encoded: &[u8]) -> Option<Vec<AccessRecord>> {
    let records = decode_metadata(encoded).ok()?;
    let changes = records.into_iter().map(|record| match record {
        MetadataRecord::Access(change) => Some(change),
        _ => None,
    });
    changes.collect()
}

fn encode_link(link: LinkRecord) -> Bytes {
    encode_records(&[MetadataRecord::Link(LinkChange::Set(Arc::new(link)))])
}

fn decode_link(encoded: &[u8]) -> Option<LinkRecord> {
    match decode_metadata(encoded).ok()?.pop()? {
        MetadataRecord::Link(LinkChange::Set(link)) => Some(Arc::unwrap_or_clone(link)),
        _ => None,
    }
}

fn decode_restore(topic: pb::CreateRestoredTopic) -> Option<LinkAction> {
    let record = decode_metadata(&topic.record).ok()?.pop()?;
    let MetadataRecord::Link(LinkChange::Topic { id, link }) = record else {
        return None;
    };

    Some(LinkAction::RestoreTopic {
        id,
        name: topic.name,
        replication: topic.replication,
        configs: topic.configs,
        restore: link.restore.clone()?,
    })
}

fn encode_topic(topic: LinkedTopic) -> pb::LinkedTopic {
    pb::LinkedTopic {
        id: id_bytes(topic.id),
        generation: topic.generation,
        ..pb::LinkedTopic::default()
    }
}

fn decode_topic(topic: &pb::LinkedTopic) -> Option<LinkedTopic> {
    Some(LinkedTopic {
        id: topic_id(&topic.id)?,
        generation: topic.generation,
    })
}

fn encode_adoption(adoption: Adoption) -> pb::LinkedTopic {
    pb::LinkedTopic {
        source_id: adoption.source_id.map(id_bytes).unwrap_or_default(),
        synced_at_ms: adoption.synced_at.map(Timestamp::get),
        ..encode_topic(adoption.topic)
    }
}

fn decode_adoption(topic: &pb::LinkedTopic) -> Option<Adoption> {
    Some(Adoption {
        topic: decode_topic(topic)?,
        source_id: topic_id(&topic.source_id),
        synced_at: topic.synced_at_ms.map(Timestamp),
    })
}

fn encode_resumption(resumption: &Resumption) -> pb::LinkedTopic {
    let gaps = resumption.accepted_gaps.iter();
    pb::LinkedTopic {
        resumptions: resumption.resumptions,
        accepted_gaps: gaps.map(|(index, offset)| (*index, offset.0)).collect_map(),
        ..encode_topic(resumption.topic)
    }
}

fn decode_resumption(topic: &pb::LinkedTopic) -> Option<Resumption> {
    let gaps = topic.accepted_gaps.iter();
    Some(Resumption {
        topic: decode_topic(topic)?,
        resumptions: topic.resumptions,
        accepted_gaps: gaps
            .map(|(index, offset)| (*index, Offset(*offset)))
            .collect(),
    })
}

fn decode_ends(topic: &pb::LinkedTopic) -> Option<(LinkedTopic, Vec<Offset>)> {
    let ends = topic.end_offsets.iter().copied().map(Offset).collect();
    Some((decode_topic(topic)?, ends))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::access::Acl;
    use raftline_proto::ids::TopicId;
    use std::collections::BTreeMap;

    #[test]
    fn link_commands_round_trip() {
        let link = LinkRecord {
            name: "old".into(),
            source_cluster: "kafka".into(),
            ..LinkRecord::default()
        };
        let topic = LinkedTopic {
            id: TopicId(7),
            generation: 2,
        };
        let configs = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        let acl = Acl::from_parts([2, 3, 3, 3], ["orders", "User:ann", "*"]).unwrap();

        for action in [
            LinkAction::Create {
                record: link.clone().into(),
                adopted: vec![Adoption {
                    topic,
                    source_id: Some(TopicId(9)),
                    synced_at: Some(Timestamp(5)),
                }],
            },
            LinkAction::Update {
                previous: Box::default(),
                record: link.clone().into(),
            },
            LinkAction::Pause,
            LinkAction::Resume {
                topics: vec![Resumption {
                    topic,
                    resumptions: 3,
                    accepted_gaps: vec![(1, Offset(8))],
                }],
            },
            LinkAction::Delete,
            LinkAction::CreateTopic {
                id: topic.id,
                name: "orders".into(),
                source_id: None,
                partitions: 4,
                replication: 3,
                configs: configs.clone(),
            },
            LinkAction::AddPartitions { topic, total: 5 },
            LinkAction::Configure { topic, configs },
            LinkAction::BeginCutover {
                cutover: Cutover::Failover,
                topics: vec![topic],
                ends_link: true,
            },
            LinkAction::FinishCutover {
                topics: vec![(topic, vec![Offset(1 << 40)])],
            },
            LinkAction::ChangeAccess(vec![AccessRecord::AclCreated(acl)]),
        ] {
            let sent = LinkCommand::new(&link, action);
            assert_eq!(command(request(sent.clone())), Some(sent));
        }
    }
}
