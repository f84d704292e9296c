//! Plans the changes to quotas and ACLs.

use super::{Action, Plan};
use crate::topic_files::cluster_state::ClusterState;
use crate::topic_files::desired::Desired;
use raftline_client::descriptions::Quota;
use raftline_proto::access::Permission;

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
    pub(super) fn add_acls(&mut self, desired: &Desired, cluster: &ClusterState) {
        for permission in [Permission::Deny, Permission::Allow] {
            for (acl, place) in &desired.acls {
                if acl.permission == permission && !cluster.acls.contains(acl) {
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
    }
}
