//! Copies the source's ACLs and quotas, and their revocations.

use crate::context::Mode;
use crate::problems::{Problem, Problems, Severity, WAIT, error, unreadable, warning};
use crate::settings::Job;
use raftline_kafka_client::{AclBinding, ErrorCode, Quota};
use raftline_proto::access::{
    AccessRecord, Acl, Operation, PatternType, Permission, QuotaEntity, QuotaRate, ResourcePattern,
    ResourceType,
};
use raftline_shard::controller::access::check;
use raftline_shard::image::links::access_changes;
use raftline_shard::limits::ACCESS_CHANGES_MAX;
use raftline_shard::types::LinkAction;

/// Copies the kinds that the link asks for. Nothing changes unless the source's complete lists were read.
pub(crate) async fn copy(job: Job<'_>, mode: Mode, problems: &mut Problems) -> Result<(), Problem> {
    let mut records = Vec::new();
    if job.link.copies_acls {
        let bindings = match job.source.acls().await {
            Err(cause) if cause.code() == Some(ErrorCode::SecurityDisabled) => {
                problems.add(warning(
                    "acls_disabled",
                    "",
                    "the source has no authorizer, so it has no ACLs",
                    "Create ACLs on this cluster if it needs them",
                ));
                Vec::new()
            }
            answer => answer.map_err(|cause| unreadable("the ACLs", "", &cause))?,
        };
        records = acl_records(&bindings, problems);
    }

    if job.link.copies_quotas {
        let quotas = job
            .source
            .quotas()
            .await
            .map_err(|cause| unreadable("the quotas", "", &cause))?;
        for quota in &quotas {
            for (kind, rate) in &quota.values {
                let record = quota_record(quota, kind, *rate).ok_or_else(|| {
                    let names: Vec<_> = quota
                        .entity
                        .iter()
                        .map(|(_, name)| name.as_deref().unwrap_or("<default>"))
                        .collect();
                    warning(
                        "quota_skipped",
                        &names.join(","),
                        format!("Raftline does not support the quota {kind}={rate}"),
                        "",
                    )
                });
                records.extend(problems.note(record));
            }
        }
    }

    if mode == Mode::Apply {
        let changes = access_changes(&job.context.broker.view.image(), job.link, records);
        for chunk in changes.chunks(ACCESS_CHANGES_MAX) {
            let action = LinkAction::ChangeAccess(chunk.to_vec());
            job.context
                .change(job.link, action, mode)
                .await
                .map_err(|refused| error("access_refused", "", refused.text, WAIT))?;
        }
    }

    Ok(())
}

/// Converts the ACLs. A skipped denial is an error, because the copied grants then allow more than the source does.
fn acl_records(bindings: &[AclBinding], problems: &mut Problems) -> Vec<AccessRecord> {
    let mut records = Vec::new();
    for binding in bindings {
        if let Some(record) = acl_record(binding) {
            records.push(record);
            continue;
        }

        let message = format!(
            "Raftline does not support an ACL on `{}` for host `{}`",
            binding.resource_name, binding.host
        );
        let mut problem = warning(
            "acl_skipped",
            &binding.principal,
            message,
            "Replace or delete the ACL on the source",
        );
        if binding.permission != Permission::Allow.code() {
            problem.severity = Severity::Error;
        }
        problems.add(problem);
    }

    records
}

fn acl_record(binding: &AclBinding) -> Option<AccessRecord> {
    let record = AccessRecord::AclCreated(Acl {
        pattern: ResourcePattern {
            resource_type: ResourceType::from_code(binding.resource_type)?,
            pattern_type: PatternType::from_code(binding.pattern_type)?,
            name: binding.resource_name.to_string(),
        },
        principal: binding.principal.clone(),
        hosts: binding.host.parse().ok()?,
        operation: Operation::from_code(binding.operation)?,
        permission: Permission::from_code(binding.permission)?,
    });

    check(&record).is_ok().then_some(record)
}

fn quota_record(quota: &Quota, kind: &str, rate: f64) -> Option<AccessRecord> {
    let parts = quota
        .entity
        .iter()
        .map(|(entity_type, name)| (entity_type.as_str(), name.as_deref()));
    let record = AccessRecord::Quota {
        entity: QuotaEntity::from_parts(parts).ok()?,
        kind: kind.parse().ok()?,
        rate: Some(QuotaRate::new(rate).ok()?),
    };

    check(&record).is_ok().then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_skipped_denial_is_an_error() {
        let binding = |host: &str, permission: Permission| AclBinding {
            resource_type: ResourceType::Topic.code(),
            resource_name: "orders".into(),
            pattern_type: PatternType::Literal.code(),
            principal: "User:ann".into(),
            host: host.into(),
            operation: Operation::Read.code(),
            permission: permission.code(),
        };
        let mut problems = Problems::default();

        let bindings = [
            binding("*", Permission::Deny),
            binding("no address", Permission::Allow),
        ];
        assert_eq!(acl_records(&bindings, &mut problems).len(), 1);
        assert!(!problems.has_errors());

        assert!(acl_records(&[binding("no address", Permission::Deny)], &mut problems).is_empty());
        assert!(problems.has_errors());
    }

    #[test]
    fn unknown_and_invalid_quotas_are_skipped() {
        let quota = Quota {
            entity: vec![("user".into(), None)],
            values: Vec::new(),
        };

        assert!(quota_record(&quota, "producer_byte_rate", 1024.0).is_some());
        assert!(quota_record(&quota, "producer_byte_rate", f64::NAN).is_none());
        assert!(quota_record(&quota, "controller_mutation_rate", 5.0).is_none());
    }
}
