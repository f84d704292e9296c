//! The state that the files ask for, with the line of each part. Reading it makes every check that needs no cluster.

mod access;
mod groups;
mod schemas;
mod topics;

pub(super) use groups::Group;
pub(super) use schemas::{Schema, referenced_subject};
pub(super) use topics::{Topic, normal_value};

use super::node::{Node, Place};
use raftline_proto::access::{Acl, QuotaEntity, QuotaKind, QuotaRate};
use raftline_shard::controller::internal_topics::is_internal;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

/// The contents of all files.
#[derive(Debug, Default)]
pub(super) struct Desired {
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) acls: BTreeMap<Acl, Place>,
    /// The principals that the files name, even with no ACL.
    pub(super) principals: HashMap<String, Place>,
    pub(super) quotas: BTreeMap<(QuotaEntity, QuotaKind), (QuotaRate, Place)>,
    /// The schemas, by subject.
    pub(super) schemas: BTreeMap<String, Schema>,
    /// A note on each resource that is left out.
    pub(super) skipped: Vec<String>,
}

impl Desired {
    /// Adds one document. The paths in it are relative to `folder`.
    pub(super) fn add_document(&mut self, document: &Node, folder: &Path) -> anyhow::Result<()> {
        if document.get("kind").is_some() {
            return self.add_kubernetes_resource(document);
        }

        document.check_keys(&["topics", "groups", "acls", "quotas", "schemas"])?;
        for entry in section(document, "topics")? {
            entry.check_keys(&["name", "partitions", "replicas", "config", "inherited"])?;
            self.add_topic(entry.required("name")?, Some(entry))?;
        }

        for entry in section(document, "groups")? {
            self.add_group(entry)?;
        }

        for entry in section(document, "acls")? {
            self.add_acls(entry)?;
        }

        for entry in section(document, "quotas")? {
            self.add_quotas(entry)?;
        }

        for entry in section(document, "schemas")? {
            self.add_schema(entry, folder)?;
        }

        Ok(())
    }

    /// Adds a Strimzi `KafkaTopic`, or a list of them as `kubectl get` prints it.
    fn add_kubernetes_resource(&mut self, resource: &Node) -> anyhow::Result<()> {
        let kind = resource.required("kind")?;
        match kind.text()? {
            "KafkaTopic" => self.add_kafka_topic(resource),
            "List" | "KafkaTopicList" => {
                for item in resource.required("items")?.list()? {
                    self.add_kubernetes_resource(item)?;
                }
                Ok(())
            }
            // Skipping a `KafkaUser` would report success without its ACLs.
            other => Err(kind.place.error(format!(
                "the kind {other} is not supported, only KafkaTopic: move this resource to another file"
            ))),
        }
    }

    fn add_kafka_topic(&mut self, resource: &Node) -> anyhow::Result<()> {
        resource.check_keys(&["apiVersion", "kind", "metadata", "spec", "status"])?;

        let spec = resource.get("spec").filter(|spec| !spec.is_null());
        if let Some(spec) = spec {
            spec.check_keys(&["topicName", "partitions", "replicas", "config"])?;
        }

        let name = match spec.and_then(|spec| spec.get("topicName")) {
            Some(name) => name,
            None => resource.required("metadata")?.required("name")?,
        };
        let annotations = resource
            .get("metadata")
            .and_then(|metadata| metadata.get("annotations"));
        let managed = annotations.and_then(|annotations| annotations.get("strimzi.io/managed"));

        // Strimzi's operator used to create a resource for each of Kafka's own topics.
        let cause = if is_internal(name.text()?) {
            "it is internal"
        } else if managed.is_some_and(|value| value.text().is_ok_and(|text| text == "false")) {
            "it has strimzi.io/managed: \"false\""
        } else {
            return self.add_topic(name, spec);
        };

        self.skipped.push(format!(
            "{}: topic {} is skipped, because {cause}",
            name.place,
            name.text()?
        ));
        Ok(())
    }
}

/// Returns the entries of a section, which may be missing or have no value.
fn section<'a>(document: &'a Node, name: &str) -> anyhow::Result<&'a [Node]> {
    match document.get(name) {
        Some(section) if !section.is_null() => section.list(),
        _ => Ok(&[]),
    }
}

#[cfg(test)]
pub(super) mod tests;
