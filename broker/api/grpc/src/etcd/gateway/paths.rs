//! The paths of the JSON gateway, and the gRPC methods that serve them.

use crate::etcd::unserved;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use raftline_proto::etcdserverpb::FILE_DESCRIPTOR_SET;
use std::sync::LazyLock;
use tonic::Status;
use tonic::codegen::http::Uri;

/// Returns the URI and the descriptor of the gRPC method that serves a path.
pub(super) fn find(path: &str) -> Result<(Uri, MethodDescriptor), Status> {
    let not_found = || Status::not_found("Not Found");
    let call = path
        .strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))
        .ok_or_else(not_found)?;

    let Some((_, grpc_path)) = PATHS.iter().find(|(known, _)| *known == call) else {
        return Err(unserved::of_json_call(call).unwrap_or_else(not_found));
    };

    let method = descriptor(grpc_path).ok_or_else(not_found)?;
    Ok((Uri::from_static(grpc_path), method))
}

fn descriptor(grpc_path: &str) -> Option<MethodDescriptor> {
    let (service, name) = grpc_path.strip_prefix('/')?.split_once('/')?;
    let service = DESCRIPTORS.get_service_by_name(service)?;
    service.methods().find(|method| method.name() == name)
}

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("the descriptors are a compiler's")
});

const PATHS: &[(&str, &str)] = &[
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    (
        "maintenance/defragment",
        "/etcdserverpb.Maintenance/Defragment",
    ),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/import", "/etcdserverpb.Maintenance/Import"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_has_a_path() {
        let served: Vec<_> = PATHS
            .iter()
            .map(|(_, path)| descriptor(path).unwrap())
            .collect();

        for service in DESCRIPTORS.services() {
            for method in service.methods() {
                assert!(served.contains(&method), "{}", method.full_name());
            }
        }
    }
}
