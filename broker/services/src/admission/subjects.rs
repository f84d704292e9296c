//! Maps permissions on schema subjects to permissions on topics. Kafka's tools can then grant them, and a topic's
//! producers may register its schemas.

use super::Admission;
use super::permissions::Denial;
use crate::request::RequestContext;
use raftline_config::security::AclMode;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::SchemaReference;
use raftline_shard::image::schemas::{DEFAULT_CONTEXT, context_of};

/// Returns the ACL resource whose permissions apply to a schema subject. The subjects `T-key` and `T-value` use topic
/// `T`, in any schema context (namespace). Any other subject uses the topic with the same name. A whole context uses
/// the cluster.
pub fn subject_resource(subject: &str) -> Resource<'_> {
    let subject = subject.trim_start_matches(DEFAULT_CONTEXT);
    match &subject[context_of(subject).len()..] {
        "" | "__GLOBAL" => Resource::CLUSTER,
        name => Resource::topic(
            name.strip_suffix("-value")
                .or_else(|| name.strip_suffix("-key"))
                .unwrap_or(name),
        ),
    }
}

impl Admission {
    pub fn may_see_subject(&self, request: &RequestContext, subject: &str) -> bool {
        self.may(request, Operation::Describe, subject_resource(subject))
    }

    /// Requires permission to describe at least one subject that has the schema. `ids` lists the schema's id in each
    /// schema context (namespace).
    pub fn require_schema<'a>(
        &self,
        request: &RequestContext,
        ids: impl IntoIterator<Item = (&'a str, SchemaId)>,
    ) -> Result<(), Denial> {
        if self.security.config.acls == AclMode::Off {
            return Ok(());
        }

        let image = self.view.image();
        let mut resource = Resource::CLUSTER;
        for (subject, _) in ids
            .into_iter()
            .flat_map(|(context, id)| image.schemas.versions_of(context, id))
        {
            resource = subject_resource(subject);
            if self.has_permission(request, Operation::Describe, Some(resource)) {
                break;
            }
        }

        let unnamed = |_| {
            Denial(format!(
                "{} lacks the permission `describe`, which is needed on at least one subject that uses this \
                 schema",
                request.principal
            ))
        };
        self.require(request, Operation::Describe, resource)
            .map_err(unnamed)
    }

    /// Requires permission to describe each subject that a schema references. The check is needed because a reference
    /// reveals the referenced schema in responses, and prevents its deletion.
    pub fn require_references(
        &self,
        request: &RequestContext,
        references: &[SchemaReference],
    ) -> Result<(), Denial> {
        references.iter().try_for_each(|named| {
            self.require(
                request,
                Operation::Describe,
                subject_resource(&named.subject),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_subject_maps_to_the_same_topic() {
        for subject in [
            "t",
            "t-key",
            "t-value",
            ":.:t-value",
            ":.::.:t-value",
            ":.shop:t-value",
            ":.::.shop:t-key",
        ] {
            assert_eq!(subject_resource(subject), Resource::topic("t"), "{subject}");
        }

        for subject in ["", ":.:", ":.shop:", "__GLOBAL", ":.__GLOBAL:"] {
            assert_eq!(subject_resource(subject), Resource::CLUSTER, "{subject}");
        }
    }
}
