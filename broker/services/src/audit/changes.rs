//! Describes controller commands and consumer group requests as audit events. The match on commands is exhaustive, so a
//! new command does not compile until it is listed as audited or not.

use super::{AuditedChange, Outcome};
use raftline_coordinators::consumer_groups::types::GroupRequest;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_proto::access::{AccessRecord, Acl, QuotaRate};
use raftline_proto::ids::NodeId;
use raftline_proto::links::{Cutover, LinkRecord};
use raftline_shard::controller::broker_configs::BROKER_CONFIG_KEYS;
use raftline_shard::controller::group_configs::authors::is_author;
use raftline_shard::controller::group_configs::known_keys;
use raftline_shard::topic_configs::ConfigKey;
use raftline_shard::topic_configs::defaults::topic_key;
use raftline_shard::types::{ControllerCommand, LinkAction, LinkCommand, Removal, SchemaChange};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Builds the list of audited changes for a request that makes a single change.
pub fn one(
    action: &'static str,
    resource: impl Into<String>,
    details: Value,
) -> Vec<AuditedChange> {
    vec![AuditedChange {
        action,
        resource: resource.into(),
        details,
    }]
}

/// Describes the changes that a command to the controller makes.
pub fn of_command(command: &ControllerCommand) -> Vec<AuditedChange> {
    use ControllerCommand as Command;

    let topic = |name| format!("topic:{name}");
    let broker = |node| format!("broker:{node}");
    match command {
        Command::CreateTopic {
            name,
            partitions,
            replication,
            configs,
            ..
        } => {
            let details = json!({ "partitions": partitions, "replication": replication, "configs": redacted(configs) });
            one("create-topic", topic(name), details)
        }
        Command::DeleteTopic { name, .. } => one("delete-topic", topic(name), json!({})),
        Command::AlterTopic { name, configs } => {
            one("alter-configs", topic(name), redacted(configs))
        }
        Command::AlterBroker { node, configs } => {
            one("alter-configs", broker(node), redacted(configs))
        }
        Command::AlterTopicDefaults { configs } => {
            one("alter-configs", "cluster", redacted(configs))
        }
        Command::AlterGroup { group, configs } => {
            let mut configs = configs.clone();
            configs.retain(|name, _| !is_author(name));
            one(
                "alter-configs",
                format!("group:{group}"),
                redacted(&configs),
            )
        }
        Command::AddPartitions { name, total, .. } => {
            one("add-partitions", topic(name), json!({ "total": total }))
        }
        Command::SplitRegion { name, slot, .. } => {
            one("split-region", topic(name), json!({ "slot": slot }))
        }
        Command::PlacePartition {
            name,
            index,
            replicas,
            witness,
            ..
        } => {
            let details = json!({ "partition": index.0, "replicas": ids(replicas), "witnesses": ids(witness) });
            one("move-partition", topic(name), details)
        }

        Command::RemoveBroker { node, removal, .. } => {
            let removal = match removal {
                Removal::Drained => "Drained",
                Removal::Lost => "Lost",
                Removal::LostWithRecords => "LostWithRecords",
            };
            one("remove-broker", broker(node), json!({ "removal": removal }))
        }
        Command::SetVoterCount { wanted } => {
            one("count-voters", "cluster", json!({ "wanted": wanted }))
        }
        Command::RecoverPartition {
            name,
            index,
            survivor,
            ..
        } => one(
            "unsafe-recovery",
            topic(name),
            json!({ "partition": index.0, "survivor": survivor.0 }),
        ),
        Command::RecoverMetadata { lost } => one(
            "unsafe-recovery",
            "cluster",
            json!({ "lost": ids(lost.iter().map(|(node, _)| node)) }),
        ),
        Command::SnapshotMetadata => one("snapshot-metadata", "cluster", json!({})),
        Command::RaiseFeatureLevel { level } => {
            one("finalize-upgrade", "cluster", json!({ "level": level }))
        }
        Command::ChangeSchemas { change, .. } => of_schemas(change),
        Command::Link(command) => of_link(command),
        Command::BindTable(binding) => one(
            "bind-table",
            format!("user:{}", binding.user),
            json!({ "api": binding.api.name(), "table": binding.table.as_deref() }),
        ),
        Command::ChangeAccess(changes) => changes.iter().flat_map(of_access).collect(),
        // Existing members also send `AdmitBroker`. The forwarding service audits it only for new brokers.
        // The services of the balancer and of backups audit their own commands, with their reasons.
        Command::AdmitBroker { .. }
        | Command::UpdateBackups { .. }
        | Command::Balancer(_)
        | Command::RegisterBroker(_)
        | Command::SettlePartition { .. }
        | Command::ReportReplica(_)
        | Command::AllocateProducerIds
        | Command::ConfirmMetadata => Vec::new(),
    }
}

/// Returns the changes to audit for a consumer group request. Only requests that delete offsets are audited, because
/// joins, leaves and commits are too frequent.
pub fn of_group(request: &GroupRequest) -> Vec<AuditedChange> {
    match request {
        GroupRequest::DeleteGroup { group } => {
            one("delete-group", format!("group:{group}"), json!({}))
        }
        GroupRequest::OffsetDelete(deletion) => {
            let partitions: Vec<_> = deletion
                .partitions
                .iter()
                .map(|it| format!("{}/{}", it.topic, it.partition))
                .collect();

            one(
                "delete-offsets",
                format!("group:{}", deletion.group),
                json!({ "partitions": partitions }),
            )
        }
        _ => Vec::new(),
    }
}

/// Returns the outcome to audit for a result: `Done` for a success and `Failed` for any error.
pub fn outcome<T, E>(done: &Result<T, E>) -> Outcome {
    if done.is_ok() {
        Outcome::Done
    } else {
        Outcome::Failed
    }
}

/// Returns the outcome of a controller command. The error text is not audited, because it quotes the client's input.
pub fn command_outcome<T>(decided: &Result<T, Refused>) -> Outcome {
    match decided {
        Err(Refused {
            reason: Reason::OutcomeUnknown,
            ..
        }) => Outcome::Unknown,
        decided => outcome(decided),
    }
}

fn of_link(command: &LinkCommand) -> Vec<AuditedChange> {
    let (action, details) = match &command.action {
        LinkAction::Create { record, adopted } => {
            let mut details = link_settings(record);
            details["adopted_topics"] = json!(adopted.len());
            ("create-link", details)
        }
        LinkAction::Update { record, .. } => ("alter-link", link_settings(record)),
        LinkAction::Pause => ("pause-link", json!({})),
        LinkAction::Resume { topics } => {
            let gaps: usize = topics.iter().map(|topic| topic.accepted_gaps.len()).sum();
            ("resume-link", json!({ "accepted_gaps": gaps }))
        }
        LinkAction::Delete => ("delete-link", json!({})),
        LinkAction::BeginCutover {
            cutover,
            topics,
            ends_link,
        } => {
            let action = match cutover {
                Cutover::Promotion => "promote-link",
                Cutover::Failover => "fail-over-link",
            };
            (
                action,
                json!({ "topics": topics.len(), "ends_link": ends_link }),
            )
        }
        LinkAction::RestoreTopic { name, restore, .. } => {
            let details =
                json!({ "backup": restore.backup, "source_id": restore.source.to_string() });
            return one("restore-topic", format!("topic:{name}"), details);
        }
        LinkAction::ChangeAccess(changes) => return changes.iter().flat_map(of_access).collect(),
        // The brokers send these to carry out an audited command.
        LinkAction::CreateTopic { .. }
        | LinkAction::AddPartitions { .. }
        | LinkAction::Configure { .. }
        | LinkAction::FinishCutover { .. } => return Vec::new(),
    };

    one(action, format!("link:{}", command.link), details)
}

/// Describes a link without its registry's URL, which a client may have sent with a password.
fn link_settings(link: &LinkRecord) -> Value {
    json!({
        "source": link.source,
        "credentials": link.credentials,
        "topics": link.topics,
        "excluded_topics": link.excluded_topics,
        "groups": link.groups,
        "bytes_per_second": link.bytes_per_second,
        "follows_deletions": link.follows_deletions,
        "copies_acls": link.copies_acls,
        "copies_quotas": link.copies_quotas,
    })
}

fn of_schemas(change: &SchemaChange) -> Vec<AuditedChange> {
    let (action, subject, details) = match change {
        SchemaChange::Register {
            subject, version, ..
        } => ("register-schema", subject, json!({ "version": version })),
        SchemaChange::Delete { subject, versions } => {
            ("delete-schema", subject, json!({ "versions": versions }))
        }
        SchemaChange::Remove { subject, versions } => {
            ("remove-schema", subject, json!({ "versions": versions }))
        }
        SchemaChange::Configure { subject, configs } => ("alter-configs", subject, json!(configs)),
    };

    one(action, format!("subject:{subject}"), details)
}

fn of_access(change: &AccessRecord) -> Vec<AuditedChange> {
    let of_acl = |action, acl: &Acl| {
        one(
            action,
            format!("{}:{}", acl.pattern.resource_type, acl.pattern.name),
            json!({ "acl": acl.to_string() }),
        )
    };

    match change {
        AccessRecord::AclCreated(acl) => of_acl("create-acl", acl),
        AccessRecord::AclDeleted(acl) => of_acl("delete-acl", acl),
        AccessRecord::Credential {
            user,
            mechanism,
            credential,
        } => {
            let action = if credential.is_some() {
                "set-credential"
            } else {
                "delete-credential"
            };

            one(
                action,
                format!("user:{user}"),
                json!({ "mechanism": mechanism.name() }),
            )
        }
        AccessRecord::Quota { entity, kind, rate } => one(
            "alter-quota",
            format!("quota:{entity}"),
            json!({ kind.name(): rate.map(QuotaRate::get) }),
        ),
    }
}

/// Hides the values of unknown configs in an audit event. No Raftline config is a secret, but a client may send one of
/// Kafka's password configs.
fn redacted(configs: &BTreeMap<String, impl Serialize>) -> Value {
    let is_ours = |name: &str| {
        ConfigKey::find(name).is_some()
            || topic_key(name).is_some()
            || BROKER_CONFIG_KEYS
                .iter()
                .chain(known_keys())
                .any(|key| key.name == name)
    };

    let mut shown = serde_json::Map::new();
    for (name, value) in configs {
        let value = if is_ours(name) {
            json!(value)
        } else {
            json!("(hidden)")
        };
        shown.insert(name.clone(), value);
    }

    Value::Object(shown)
}

fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u32> {
    nodes.into_iter().map(|node| node.0).collect()
}
