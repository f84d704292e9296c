//! Converts the descriptions that contain types of `raftline-model` to JSON. That crate does not depend on serde.

use raftline_client::access::{Acl, EntityName, QuotaRate};
use raftline_client::descriptions::{AclListing, Quota};
use raftline_client::{GroupDescription, GroupPartition, Offset};
use serde_json::{Value, json};

pub(super) fn acls(listing: AclListing) -> Value {
    let acls: Value = listing.acls.iter().map(acl).collect();

    json!({ "acls": acls, "enforced": listing.enforced })
}

pub(super) fn quotas(quotas: Vec<Quota>) -> Value {
    quotas.iter().map(quota).collect()
}

pub(super) fn group(described: GroupDescription) -> Value {
    json!({
        "group": described.group,
        "assignor": described.assignor,
        "group_epoch": described.group_epoch,
        "members": described.members,
        "partitions": described.partitions.iter().map(group_partition).collect::<Value>(),
    })
}

fn acl(acl: &Acl) -> Value {
    json!({
        "pattern": {
            "resource_type": acl.pattern.resource_type.name(),
            "pattern_type": acl.pattern.pattern_type.name(),
            "name": acl.pattern.name,
        },
        "principal": acl.principal,
        "hosts": acl.hosts.to_string(),
        "operation": acl.operation.name(),
        "permission": acl.permission.name(),
    })
}

fn quota(quota: &Quota) -> Value {
    let name = |name: &EntityName| match name.name() {
        None => json!("default"),
        Some(name) => json!({ "named": name }),
    };

    json!({
        "entity": {
            "user": quota.entity.user.as_ref().map(name),
            "client_id": quota.entity.client_id.as_ref().map(name),
            "ip": quota.entity.ip.as_ref().map(name),
        },
        "kind": quota.kind.name(),
        "rate": quota.rate.map(QuotaRate::get),
    })
}

fn group_partition(found: &GroupPartition) -> Value {
    json!({
        "partition": { "topic": &*found.partition.topic, "partition": found.partition.partition.get() },
        "committed": found.committed.map(Offset::get),
        "metadata": found.metadata,
        "start": found.start.map(Offset::get),
        "end": found.end.map(Offset::get),
        "member_id": found.member_id,
    })
}
