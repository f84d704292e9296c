//! Plans the changes to quotas and ACLs.

use super::{Action, Plan};
use crate::access::acl_mistakes::{PrincipalMistake, has_partial_wildcard, principal_mistake};
use crate::topic_files::cluster_state::ClusterState;
use crate::topic_files::desired::Desired;
use raftline_client::descriptions::Quota;
use raftline_proto::access::{Acl, Permission, ResourceType};

impl Plan {
    pub(super) fn add_quotas(&mut self, desired: &Desired, cluster: &ClusterState) {
        for (key, (rate, place)) in &desired.quotas {
            if cluster.quotas.get(key) == Some(rate) {
                continue;
            }

            let (entity, kind) = key;
            let quota = Quota {
                entity: entity.clone(),
                kind: *kind,
                rate: Some(*rate),
            };
            let description = format!("set quota of {entity}: {kind}={}", rate.get());
            self.push(place, Action::SetQuota(quota), description);
        }
    }

    /// Adds ACLs before it removes any, so that no client loses a permission that it keeps in the end. Denials come
    /// first and go last, so that an interrupted run allows nothing that both the old and the new ACLs deny.
    pub(super) fn add_acls(
        &mut self,
        desired: &Desired,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
        for permission in [Permission::Deny, Permission::Allow] {
            for (acl, place) in &desired.acls {
                if acl.permission == permission && !cluster.acls.contains(acl) {
                    check_effective(acl, cluster).map_err(|cause| place.error(cause))?;
                    self.push(
                        place,
                        Action::CreateAcl(acl.clone()),
                        format!("create ACL: {acl}"),
                    );
                }
            }
        }

        for permission in [Permission::Allow, Permission::Deny] {
            for acl in &cluster.acls {
                if acl.permission == permission
                    && !desired.acls.contains_key(acl)
                    && let Some(place) = desired.principals.get(&acl.principal)
                {
                    self.push(
                        place,
                        Action::RemoveAcl(acl.clone()),
                        format!("remove ACL: {acl}"),
                    );
                }
            }
        }

        Ok(())
    }
}

/// Rejects a new ACL that would match nothing. Kafka's tools can store such ACLs, so an export may list existing ones.
fn check_effective(acl: &Acl, cluster: &ClusterState) -> Result<(), String> {
    if cluster.refuses_acls {
        return Err(
            "ACLs are off, so this one would have no effect: start the brokers with `--acls enforce` or `--acls log`"
                .to_owned(),
        );
    }

    let principal = &acl.principal;
    if let Some(mistake) = principal_mistake(principal, cluster.reads_groups) {
        let advice = match mistake {
            PrincipalMistake::GroupsNotRead => "start the brokers with --oauth-groups-claim",
            PrincipalMistake::GroupWildcard | PrincipalMistake::UnknownType => {
                "write User:NAME, Group:NAME, or User:* for all users"
            }
        };
        return Err(format!("`{principal}` would match no client: {advice}"));
    }

    let name = &acl.pattern.name;
    if has_partial_wildcard(acl) {
        return Err(format!(
            "`{name}` would be matched literally, because * is a wildcard only on its own. To match a prefix, leave \
             out the * and add `pattern: prefixed`"
        ));
    }

    // YAML joins list items into one text if a comma is missing or an item is indented too far.
    if name.split([' ', ',']).skip(1).any(is_resource) {
        return Err(format!(
            "`{name}` would be matched as one name: make each resource an item of the list"
        ));
    }

    Ok(())
}

fn is_resource(text: &str) -> bool {
    match text.split_once(':') {
        Some((resource_type, _)) => resource_type.parse::<ResourceType>().is_ok(),
        None => text == ResourceType::Cluster.name(),
    }
}
