//! The calls of etcd's API that are not served, and the commands that replace them.

use tonic::Status;

/// A family of calls, identified by the start of their gRPC and JSON paths.
struct Replacement {
    grpc: &'static str,
    json: &'static str,
    advice: &'static str,
}

/// Returns the error for a gRPC path, if a command replaces its method.
pub(crate) fn of_grpc_path(path: &str) -> Option<Status> {
    let call = path.strip_prefix("/etcdserverpb.")?;
    REPLACEMENTS
        .iter()
        .find(|replacement| call.starts_with(replacement.grpc))
        .map(Replacement::status)
}

/// Returns the error for the part of a JSON path after `/v3/`, if a command replaces that call.
pub(super) fn of_json_call(call: &str) -> Option<Status> {
    REPLACEMENTS
        .iter()
        .find(|replacement| call.starts_with(replacement.json))
        .map(Replacement::status)
}

impl Replacement {
    fn status(&self) -> Status {
        Status::unimplemented(format!(
            "Raftline does not serve this etcd call: {}",
            self.advice
        ))
    }
}

/// The first match applies.
const REPLACEMENTS: &[Replacement] = &[
    Replacement {
        grpc: "Auth/UserGrantRole",
        json: "auth/user/grant",
        advice: "grant permissions with `raftline acl create`",
    },
    Replacement {
        grpc: "Auth/UserRevokeRole",
        json: "auth/user/revoke",
        advice: "remove permissions with `raftline acl delete`",
    },
    Replacement {
        grpc: "Auth/User",
        json: "auth/user/",
        advice: "manage users with `raftline user`",
    },
    Replacement {
        grpc: "Auth/Role",
        json: "auth/role/",
        advice: "manage permissions with `raftline acl`, and give a user its own keys with `raftline table bind`",
    },
    Replacement {
        grpc: "Auth/AuthEnable",
        json: "auth/enable",
        advice: "run `raftline user create`, and start the brokers with --etcd sasl+tls://HOST:PORT",
    },
    Replacement {
        grpc: "Auth/AuthDisable",
        json: "auth/disable",
        advice: "start the broker without sasl in its --etcd flag",
    },
    Replacement {
        grpc: "Cluster/MemberAdd",
        json: "cluster/member/add",
        advice: "start the new broker, and run `raftline cluster add`",
    },
    Replacement {
        grpc: "Cluster/MemberPromote",
        json: "cluster/member/promote",
        advice: "give a new broker its replicas with `raftline cluster add`",
    },
    Replacement {
        grpc: "Cluster/MemberRemove",
        json: "cluster/member/remove",
        advice: "use `raftline cluster remove`",
    },
    Replacement {
        grpc: "Cluster/MemberUpdate",
        json: "cluster/member/update",
        advice: "restart the broker with its new address, and check it with `raftline cluster nodes`",
    },
    Replacement {
        grpc: "Maintenance/MoveLeader",
        json: "maintenance/transfer-leadership",
        advice: "use `raftline partition transfer` on the table's topic",
    },
    Replacement {
        grpc: "Maintenance/Hash",
        json: "maintenance/hash",
        advice: "compare replicas with `raftline log diff`",
    },
    Replacement {
        grpc: "Maintenance/Downgrade",
        json: "maintenance/downgrade",
        advice: "manage versions with `raftline cluster upgrade`",
    },
];
