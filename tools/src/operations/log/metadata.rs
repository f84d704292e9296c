//! Describes the records of the metadata log for `log dump`.

use raftline_proto::access::AccessRecord;
use raftline_proto::backups::BackupState;
use raftline_proto::balancer::{BalancerState, MoveMark};
use raftline_proto::ids::PartitionIndex;
use raftline_proto::links::{CopyPhase, Cutover, LinkChange, LinkPhase, LinkRecord, TopicLink};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord, PartitionRecord, Schema};
use raftline_proto::topic_change::ChangeStage;
use serde_json::json;
use std::collections::BTreeMap;

/// Describes a record in words. The keys of a credential are left out.
pub(super) fn describe(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::Cluster {
            id,
            name,
            feature_level,
        } => format!("cluster {name} (id {id}) at feature level {feature_level}"),
        MetadataRecord::Broker(broker) => registration(broker),
        MetadataRecord::TopicCreated {
            id,
            name,
            partitions,
            configs,
        } => format!(
            "topic {name} (id {id}) created with partitions {} and configs {}",
            list(partitions.iter().map(placement)),
            pairs(configs)
        ),
        MetadataRecord::TopicDeleted { id } => format!("topic {id} deleted"),
        MetadataRecord::TopicConfigured { id, configs } => {
            format!("topic {id} has configs {}", pairs(configs))
        }
        MetadataRecord::PartitionsAdded { id, partitions } => format!(
            "topic {id} has new partitions {}",
            list(partitions.iter().map(placement))
        ),
        MetadataRecord::PartitionPlaced {
            id,
            index,
            partition,
        } => format!(
            "partition {index} of topic {id} is {}",
            placement(partition)
        ),
        MetadataRecord::BrokerRemoved { node, incarnation } => {
            format!("broker {node} (incarnation {incarnation}) removed")
        }
        MetadataRecord::BrokerConfigured { node, configs } => {
            format!("broker {node} has configs {}", pairs(configs))
        }
        MetadataRecord::TopicDefaults { configs } => {
            format!("topics have the defaults {}", pairs(configs))
        }
        MetadataRecord::GroupConfigured { group, configs } => {
            format!("group {group} has configs {}", pairs(configs))
        }
        MetadataRecord::TableBound(binding) => {
            let api = binding.api.name();
            match &binding.table {
                Some(table) => format!("user {} bound to {api} table {table}", binding.user),
                None => format!("{api} table binding of user {} deleted", binding.user),
            }
        }
        MetadataRecord::TopicChange(change) => {
            let stage = match change.stage {
                ChangeStage::Pending => "pending",
                ChangeStage::InForce => "in force",
                ChangeStage::Complete => "complete",
            };
            format!("the topic change of entry {} is {stage}", change.index)
        }
        MetadataRecord::Backups(state) => backups(state),
        MetadataRecord::Balancer(state) => balancer(state),
        MetadataRecord::MovesMarked { id, marks } => format!(
            "topic {id} has the balancer's moves {}",
            list(marks.iter().map(move_mark))
        ),
        MetadataRecord::Access(record) => access(record),
        MetadataRecord::Link(change) => link_change(change),
        MetadataRecord::CoordinatorVoters { voters, wanted } => {
            format!("metadata voters {}, {wanted} wanted", list(voters))
        }
        MetadataRecord::CoordinatorRecovered { epoch } => {
            format!("metadata group recovered in epoch {epoch}")
        }
        MetadataRecord::LeadersPinned {
            id,
            partitions,
            is_pinned,
        } => {
            let state = if *is_pinned { "pinned" } else { "unpinned" };
            format!(
                "leaders of partitions {} of topic {id} {state}",
                list(partitions)
            )
        }
        MetadataRecord::FeatureLevel { level } => format!("feature level {level}"),
        MetadataRecord::Groups { next, deleted } => {
            let ranges = deleted
                .iter()
                .map(|(from, up_to)| format!("{from} up to {up_to}"));
            format!("next Raft group {next}, deleted ranges {}", list(ranges))
        }
        MetadataRecord::ProducerIds { next } => format!("next producer id {next}"),
        MetadataRecord::Schema {
            context,
            id,
            schema,
        } => format!("schema {id} in context `{context}`: {}", definition(schema)),
        MetadataRecord::SubjectVersion {
            subject,
            version,
            id,
            is_deleted,
        } => {
            let state = if *is_deleted { " (soft-deleted)" } else { "" };
            format!("version {version} of subject {subject} is schema {id}{state}")
        }
        MetadataRecord::SubjectVersionRemoved { subject, version } => {
            format!("version {version} of subject {subject} removed")
        }
        MetadataRecord::SubjectConfigured { subject, configs } => {
            format!("subject `{subject}` has configs {}", pairs(configs))
        }
        MetadataRecord::SchemaIds { context, next } => {
            format!("next schema id {next} in context `{context}`")
        }
    }
}

fn backups(state: &BackupState) -> String {
    let settings = state.settings();
    let bucket = state.bucket.map_or("none".to_owned(), |id| id.to_string());
    let selection = if settings.all_topics {
        "all"
    } else {
        "selected"
    };
    let mut text = format!(
        "bucket {bucket}, backups of {selection} topics every {} ms, kept for {} ms",
        settings.interval.as_millis(),
        settings.retention.as_millis()
    );

    if !state.excluded.is_empty() {
        text += &format!(", not on brokers {}", list(&state.excluded));
    }
    text
}

fn balancer(state: &BalancerState) -> String {
    let settings = &state.settings;
    let time = |time: Option<i64>| time.map_or_else(|| "none".to_owned(), |ms| format!("at {ms}"));

    format!(
        "balancer {}, report interval {:?}, replace after {:?}, cooldown {:?}, usage limit {}%, minimum traffic \
         {} B/s, {} copies per broker, drained {}, request {}, cancellation {}",
        if settings.is_automatic {
            "automatic"
        } else {
            "manual"
        },
        settings.report_interval,
        settings.replace_after,
        settings.cooldown,
        settings.usage_percent_max,
        settings.traffic_min,
        settings.copies_per_broker,
        list(&state.drained),
        time(state.requested_at),
        time(state.cancelled_at)
    )
}

fn move_mark((index, mark): (&PartitionIndex, &MoveMark)) -> String {
    let counted = mark
        .counted_leader
        .map(|node| format!(" counted on broker {node}"));

    format!(
        "partition {index} for {} at {} in assignment epoch {}{}",
        mark.reason.name(),
        mark.at,
        mark.assignment_epoch,
        counted.unwrap_or_default()
    )
}

/// Returns an item of the JSON field `records`, which is kept for existing scripts. `descriptions` supersedes it.
pub(super) fn released_form(record: &MetadataRecord) -> String {
    format!("{record:?}")
}

fn registration(broker: &BrokerRecord) -> String {
    let mut text = format!(
        "broker {} (incarnation {}) registered with gRPC address {}, Kafka listeners {}, rack {}",
        broker.node,
        broker.incarnation,
        broker.grpc_address,
        pairs(&broker.kafka),
        broker.rack.as_deref().unwrap_or("-")
    );

    if !broker.machines.is_empty() {
        let names: Vec<&str> = broker.machines.iter().map(String::as_str).collect();
        text += &format!(", state machines {}", names.join(", "));
    }
    text
}

fn placement(partition: &PartitionRecord) -> String {
    let place = format!(
        "Raft group {} on brokers {}",
        partition.group,
        list(&partition.replicas)
    );
    let Some(changes) = &partition.changes else {
        return place;
    };

    let mut details = vec![
        format!("assignment epoch {}", changes.assignment_epoch),
        format!("settled in term {}", changes.settled),
    ];
    for (role, nodes) in [
        ("initial", &changes.first),
        ("previous", &changes.before),
        ("leaving", &changes.leaving),
        ("lost", &changes.lost),
        ("returning", &changes.returning),
        ("former", &changes.former),
        ("witnesses", &changes.witnesses),
    ] {
        if !nodes.is_empty() {
            details.push(format!("{role} {}", list(nodes)));
        }
    }

    if let Some(recovery) = changes.recovery {
        let source = match recovery.survivor {
            Some(node) => format!("from broker {node}"),
            None => "without a surviving copy".to_owned(),
        };
        details.push(format!(
            "recovery {} in term {} {source}",
            recovery.epoch, recovery.term
        ));
    }

    format!("{place} ({})", details.join(", "))
}

fn link_change(change: &LinkChange) -> String {
    match change {
        LinkChange::Set(link) => link_settings(link),
        LinkChange::Deleted { name } => format!("link {name} deleted"),
        LinkChange::Topic { id, link } => format!("topic {id} {}", topic_link(link)),
        LinkChange::Access { link, change } => format!("{} by link {link}", access(change)),
    }
}

fn link_settings(link: &LinkRecord) -> String {
    let phase = match link.phase {
        LinkPhase::Active => "is active",
        LinkPhase::Paused => "is paused",
        LinkPhase::Ended => "has ended",
    };

    format!(
        "link {} from cluster {} at {} {phase}, with topics {} except {} and groups {}",
        link.name,
        link.source_cluster,
        list(&link.source),
        list(&link.topics),
        list(&link.excluded_topics),
        list(&link.groups)
    )
}

fn topic_link(link: &TopicLink) -> String {
    if let Some(restore) = &link.restore {
        let verb = if link.is_read_only() {
            "is being"
        } else {
            "was"
        };
        return format!(
            "{verb} restored from topic {} in backup {}",
            restore.source, restore.backup
        );
    }

    let phase = match link.phase {
        CopyPhase::Copying => "is copied by",
        CopyPhase::Ending(Cutover::Promotion) => "is being promoted from",
        CopyPhase::Ending(Cutover::Failover) => "is failing over from",
        CopyPhase::Ended(Cutover::Promotion) => "was promoted from",
        CopyPhase::Ended(Cutover::Failover) => "failed over from",
    };
    let gaps = link
        .accepted_gaps
        .iter()
        .map(|(partition, offset)| format!("partition {partition} at {offset}"));

    format!(
        "{phase} link {} (generation {}, {} resumptions, accepted gaps {}, end offsets {})",
        link.link,
        link.generation,
        link.resumptions,
        list(gaps),
        list(&link.end_offsets)
    )
}

fn access(record: &AccessRecord) -> String {
    match record {
        AccessRecord::AclCreated(acl) => format!("ACL `{acl}` created"),
        AccessRecord::AclDeleted(acl) => format!("ACL `{acl}` deleted"),
        AccessRecord::Credential {
            user,
            mechanism,
            credential,
        } => {
            let change = if credential.is_some() {
                "set"
            } else {
                "deleted"
            };
            format!("{mechanism} credential of user {user} {change}")
        }
        AccessRecord::Quota { entity, kind, rate } => match rate {
            Some(rate) => format!("quota {kind} of {entity} set to {}", rate.get()),
            None => format!("quota {kind} of {entity} deleted"),
        },
    }
}

/// Quotes the schema's text as a JSON string, which keeps it on one line.
fn definition(schema: &Schema) -> String {
    let references = schema
        .references
        .iter()
        .map(|reference| format!("{} version {}", reference.subject, reference.version));

    format!(
        "{} {} with references {}",
        schema.language,
        json!(schema.text),
        list(references)
    )
}

fn pairs(values: &BTreeMap<String, String>) -> String {
    list(values.iter().map(|(name, value)| format!("{name}={value}")))
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::NodeId;

    #[test]
    fn record_is_described_in_words_and_keeps_its_json_form() {
        let record = MetadataRecord::CoordinatorVoters {
            voters: vec![NodeId(1), NodeId(2)],
            wanted: 3,
        };

        assert_eq!(describe(&record), "metadata voters [1, 2], 3 wanted");
        assert_eq!(
            released_form(&record),
            "CoordinatorVoters { voters: [NodeId(1), NodeId(2)], wanted: 3 }"
        );
    }
}
