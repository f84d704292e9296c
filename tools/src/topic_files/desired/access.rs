//! Reads ACLs and quotas.

use super::Desired;
use crate::topic_files::node::{Node, check_not_octal};
use raftline_admin::changes::access::{
    check_principal, parse_entity, parse_principal, parse_rate, parse_resource,
};
use raftline_proto::access::{
    AccessRecord, Acl, Hosts, Operation, PatternType, Permission, QuotaEntity, QuotaKind,
    QuotaRate, ResourceType,
};
use raftline_shard::controller::access;
use raftline_shard::limits::ACCESS_RECORDS_MAX;
use std::str::FromStr;

impl Desired {
    /// Adds one ACL for each combination of an entry's operations, resources and hosts.
    pub(super) fn add_acls(&mut self, entry: &Node) -> anyhow::Result<()> {
        entry.check_keys(&[
            "principal",
            "operations",
            "resources",
            "pattern",
            "permission",
            "hosts",
        ])?;
        let place = &entry.place;
        let principal = entry.required("principal")?;
        let principal =
            parse_principal(principal.text()?).map_err(|cause| principal.place.error(cause))?;

        let pattern = entry
            .get("pattern")
            .map_or(Ok(PatternType::Literal), parse)?;
        let permission = entry
            .get("permission")
            .map_or(Ok(Permission::Allow), parse)?;
        let operations: Vec<Operation> = each(entry.required("operations")?, parse)?;
        let resources = each(entry.required("resources")?, resource)?;
        let hosts: Vec<Hosts> = match entry.get("hosts") {
            Some(hosts) => each(hosts, parse)?,
            None => vec![Hosts::from_str("*").map_err(|cause| place.error(cause))?],
        };

        if operations.is_empty() != resources.is_empty() || hosts.is_empty() {
            return Err(place.error(
                "an empty list would match nothing. For a principal without ACLs, write `operations: []` and \
                 `resources: []`",
            ));
        }

        // The broker checks the principal of each new ACL, and this entry has none.
        if operations.is_empty() {
            check_principal(&principal, true).map_err(|cause| place.error(cause))?;
        }

        let count = operations
            .len()
            .saturating_mul(resources.len())
            .saturating_mul(hosts.len());
        if count.saturating_add(self.acls.len()) > ACCESS_RECORDS_MAX {
            return Err(place.error(format!(
                "the files have more than {ACCESS_RECORDS_MAX} ACLs, which is a cluster's limit: use prefixes"
            )));
        }

        for (resource_type, name) in resources {
            for operation in &operations {
                let codes = [
                    resource_type.code(),
                    pattern.code(),
                    operation.code(),
                    permission.code(),
                ];
                for host in &hosts {
                    let acl = Acl::from_parts(
                        codes.map(i32::from),
                        [&name, principal.as_str(), host.as_str()],
                    )
                    .map_err(|cause| place.error(cause))?;
                    self.acls.insert(acl, place.clone());
                }
            }
        }

        self.principals.insert(principal, place.clone());
        Ok(())
    }

    /// Adds the rates of one user, client id or address.
    pub(super) fn add_quotas(&mut self, entry: &Node) -> anyhow::Result<()> {
        let mut keys = QuotaEntity::TYPES.to_vec();
        keys.push("default");
        keys.extend(QuotaKind::ALL.iter().map(|kind| kind.name()));
        entry.check_keys(&keys)?;

        let entity = quota_entity(entry)?;
        let count_before = self.quotas.len();
        for &kind in QuotaKind::ALL {
            let Some(node) = entry.get(kind.name()) else {
                continue;
            };

            let place = &node.place;
            let rate = quota_rate(kind, node.text()?).map_err(|cause| place.error(cause))?;
            let record = AccessRecord::Quota {
                entity: entity.clone(),
                kind,
                rate: Some(rate),
            };
            access::check(&record).map_err(|cause| place.error(cause))?;

            if let Some((_, other)) = self
                .quotas
                .insert((entity.clone(), kind), (rate, place.clone()))
            {
                return Err(place.error(format!(
                    "the {kind} of {entity} is also at {other}: keep one"
                )));
            }
        }

        if self.quotas.len() == count_before {
            return Err(entry
                .place
                .error("the quota has no rate: add one, such as producer_byte_rate"));
        }

        Ok(())
    }
}

fn each<'a, T>(
    list: &'a Node,
    read: impl Fn(&'a Node) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    list.list()?.iter().map(read).collect()
}

fn parse<T: FromStr<Err = String>>(node: &Node) -> anyhow::Result<T> {
    let text = node.text()?;
    T::from_str(text).map_err(|cause| node.place.error(format!("`{text}` is not valid: {cause}")))
}

fn resource(node: &Node) -> anyhow::Result<(ResourceType, String)> {
    parse_resource(node.text()?).map_err(|cause| node.place.error(cause))
}

fn quota_entity(entry: &Node) -> anyhow::Result<QuotaEntity> {
    let mut parts: Vec<(&str, Option<&str>)> = Vec::new();
    for entity_type in QuotaEntity::TYPES {
        let Some(node) = entry.get(entity_type) else {
            continue;
        };

        parts.push((entity_type, Some(node.text()?)));
    }

    if let Some(defaults) = entry.get("default") {
        for entity_type in defaults.list()? {
            parts.push((entity_type.text()?, None));
        }
    }

    parse_entity(parts.into_iter()).map_err(|cause| entry.place.error(cause))
}

fn quota_rate(kind: QuotaKind, text: &str) -> Result<QuotaRate, String> {
    check_not_octal(text)?;
    parse_rate(kind, text)
}
