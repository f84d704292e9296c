//! Compares the files with a cluster, and lists the changes in the order in which to make them. The broker then checks each
//! change, and says what it deletes.

mod access;
mod groups;
mod schemas;
mod topics;

use super::cluster_state::ClusterState;
use super::desired::Desired;
use super::node::Place;
use raftline_admin::changes::access::{acl_text, quota_text};
use raftline_client::NewTopic;
use raftline_client::descriptions::{Quota, SchemaText, SubjectChange};
use raftline_proto::access::Acl;
use raftline_proto::management::{self as pb, change::Kind};
use std::collections::{BTreeMap, BTreeSet};

/// The changes that make a cluster match the files.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
}

/// One change, with the line that asks for it.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) place: Place,
    pub(super) action: Action,
    pub(super) description: String,
    /// The broker's plan. A schema has none.
    pub(super) plan: Option<pb::Plan>,
}

/// The request that makes a change. None deletes a topic, a partition, a quota or a schema.
#[derive(Debug)]
pub(super) enum Action {
    SetCompatibility(SubjectChange),
    RegisterSchema {
        subject: String,
        schema: SchemaText,
        /// False if the schema depends on an earlier change, which the registry's own check cannot see yet.
        can_registry_check: bool,
    },
    CreateTopic {
        topic: NewTopic,
        /// The configs to reset afterwards if the cluster's default has the same value.
        inherited: BTreeSet<String>,
    },
    AlterTopic {
        name: String,
        configs: BTreeMap<String, String>,
        /// The configs that return to a default with the same value.
        reset: Vec<String>,
    },
    AddPartitions {
        name: String,
        total: u32,
    },
    AlterGroup {
        name: String,
        configs: BTreeMap<String, String>,
    },
    SetQuota(Quota),
    CreateAcl(Acl),
    RemoveAcl(Acl),
}

impl Plan {
    /// Plans the changes, or fails with the line that the cluster cannot match. The plan includes the changes that need
    /// a flag.
    ///
    /// Schemas come first, so that a topic that validates records has its schema from the start. ACLs come last,
    /// because they can take permissions from the user who applies them.
    pub(super) fn new(desired: &Desired, cluster: &ClusterState) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        plan.add_schemas(desired, cluster)?;

        for (name, topic) in &desired.topics {
            plan.add_topic(name, topic, cluster)?;
        }

        for (name, group) in &desired.groups {
            plan.add_group(name, group, cluster);
        }

        plan.add_quotas(desired, cluster);
        plan.add_acls(desired, cluster);
        Ok(plan)
    }

    fn push(&mut self, place: &Place, action: Action, description: String) {
        self.changes.push(Change {
            place: place.clone(),
            action,
            description,
            plan: None,
        });
    }
}

impl Change {
    pub(super) fn deletes_records(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.deletes_records)
    }
}

impl Action {
    /// Returns the change that the broker plans. The schema registry has its own check.
    pub(super) fn request(&self) -> Option<Kind> {
        let configs =
            |name: &String, set: &BTreeMap<String, String>, reset: &[String]| pb::ChangeConfigs {
                name: name.clone(),
                set: set.clone(),
                reset: reset.to_vec(),
            };

        Some(match self {
            Self::SetCompatibility(_) | Self::RegisterSchema { .. } => return None,
            Self::CreateTopic { topic, .. } => Kind::CreateTopic(pb::CreateTopic {
                name: topic.name.clone(),
                partitions: topic.partitions,
                replication: topic.replication,
                configs: topic.configs.clone(),
                if_not_exists: false,
            }),
            Self::AlterTopic {
                name,
                configs: set,
                reset,
            } => Kind::AlterTopic(configs(name, set, reset)),
            Self::AddPartitions { name, total } => Kind::AddPartitions(pb::AddPartitions {
                name: name.clone(),
                total: *total,
            }),
            Self::AlterGroup { name, configs: set } => Kind::AlterGroup(configs(name, set, &[])),
            Self::SetQuota(quota) => {
                Kind::SetQuota(quota_text(&quota.entity, quota.kind, quota.rate))
            }
            Self::CreateAcl(acl) => Kind::CreateAcl(acl_text(acl)),
            Self::RemoveAcl(acl) => Kind::DeleteAcl(acl_text(acl)),
        })
    }

    /// Returns the name that scripts see in the JSON output.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::SetCompatibility(_) => "set_compatibility",
            Self::RegisterSchema { .. } => "register_schema",
            Self::CreateTopic { .. } => "create_topic",
            Self::AlterTopic { .. } => "alter_topic",
            Self::AddPartitions { .. } => "add_partitions",
            Self::AlterGroup { .. } => "alter_group",
            Self::SetQuota(_) => "set_quota",
            Self::CreateAcl(_) => "create_acl",
            Self::RemoveAcl(_) => "remove_acl",
        }
    }

    /// Returns the subject, topic, group, quota entity or principal that changes.
    pub(super) fn target(&self) -> String {
        match self {
            Self::SetCompatibility(change) => change.subject.clone(),
            Self::RegisterSchema { subject, .. } => subject.clone(),
            Self::CreateTopic { topic, .. } => topic.name.clone(),
            Self::AlterTopic { name, .. }
            | Self::AddPartitions { name, .. }
            | Self::AlterGroup { name, .. } => name.clone(),
            Self::SetQuota(quota) => quota.entity.to_string(),
            Self::CreateAcl(acl) | Self::RemoveAcl(acl) => acl.principal.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
