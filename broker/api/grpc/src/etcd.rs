//! etcd's v3 API, for tables. The etcd listener serves it for the caller's table, and the gRPC listener for the table
//! that a request header names.
//!
//! `call` authorises a request and passes it to the table. `keys`, `leases`, `watch`, `coordination` (locks and
//! elections), `maintenance` and `transfer` implement the services, and `errors` has etcd's error texts.
//! `gateway` serves the same calls as JSON, and `unserved` names the replacements of all other calls.

mod call;
mod coordination;
pub(crate) mod errors;
pub mod gateway;
mod keys;
mod leases;
mod maintenance;
mod pages;
mod responses;
mod transfer;
pub(crate) mod unserved;
mod watch;

use crate::limits::LOGIN_BYTES_MAX;
use crate::method_rules::ETCD_IMPORT;
use crate::middleware::{GatedService, GeneratedServer};
use futures_util::StreamExt;
use raftline_config::security::ListenerSecurity;
use raftline_listener::acceptor::Incoming;
use raftline_listener::connection_security::{SecuredConnection, secure};
use raftline_proto::etcdserverpb::{
    auth_server, cluster_server, kv_server, lease_server, maintenance_server, watch_server,
};
use raftline_proto::v3electionpb::election_server::ElectionServer;
use raftline_proto::v3lockpb::lock_server::LockServer;
use raftline_services::admission::permissions::RequiredPermission::{self, ByName, Public};
use raftline_services::broker::Broker;
use raftline_services::request::{ETCD, Work};
use std::sync::Arc;
use tokio_stream::Stream;
use tonic::service::Routes;

/// The implementation of all of etcd's services. tonic clones it for every connection.
#[derive(Clone)]
struct EtcdService(Arc<Broker>);

/// Returns the services of etcd's API, each behind the checks that every gRPC request passes.
pub(crate) fn routes(broker: &Arc<Broker>) -> Routes {
    fn gated<S: GeneratedServer>(service: S, broker: &Arc<Broker>) -> GatedService<S> {
        GatedService::for_clients(service, broker, &METHODS)
    }

    let service = || EtcdService(Arc::clone(broker));
    let auth = auth_server::AuthServer::new(service()).max_decoding_message_size(LOGIN_BYTES_MAX);
    Routes::new(gated(kv_server::KvServer::new(service()), broker))
        .add_service(gated(watch_server::WatchServer::new(service()), broker))
        .add_service(gated(lease_server::LeaseServer::new(service()), broker))
        .add_service(gated(cluster_server::ClusterServer::new(service()), broker))
        .add_service(gated(
            maintenance_server::MaintenanceServer::new(service()),
            broker,
        ))
        .add_service(gated(auth, broker))
        .add_service(gated(LockServer::new(service()), broker))
        .add_service(gated(ElectionServer::new(service()), broker))
}

/// Returns the etcd listener's connections, after the connection limits and any TLS handshake.
pub fn connections(
    incoming: Incoming,
    broker: Arc<Broker>,
    policy: ListenerSecurity,
) -> impl Stream<Item = std::io::Result<SecuredConnection>> {
    let handshakes = incoming.map(move |connection| {
        let broker = Arc::clone(&broker);
        tokio::spawn(async move { secure(&broker, ETCD.into(), policy, connection.ok()?).await })
    });
    // The listener's connection limit bounds the number of handshakes.
    handshakes
        .buffer_unordered(usize::MAX)
        .filter_map(|secured| std::future::ready(secured.ok().flatten().map(Ok)))
}

/// The methods that are served, each with its kind of work. The handlers check the permissions on the table.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 26] = [
    ("EtcdRange", Work::Fetch, ByName),
    ("EtcdPut", Work::Produce, ByName),
    ("EtcdDeleteRange", Work::Produce, ByName),
    ("EtcdTxn", Work::Produce, ByName),
    ("EtcdCompact", Work::Produce, ByName),
    ("EtcdWatch", Work::Fetch, ByName),
    ("EtcdLeaseGrant", Work::Produce, ByName),
    ("EtcdLeaseRevoke", Work::Produce, ByName),
    ("EtcdLeaseKeepAlive", Work::Produce, ByName),
    ("EtcdLeaseTimeToLive", Work::Fetch, ByName),
    ("EtcdLeaseLeases", Work::Fetch, ByName),
    ("EtcdMemberList", Work::Describe, ByName),
    ("EtcdAlarm", Work::Describe, ByName),
    ("EtcdStatus", Work::Describe, ByName),
    ("EtcdDefragment", Work::Describe, ByName),
    ("EtcdSnapshot", Work::Fetch, ByName),
    (ETCD_IMPORT, Work::Produce, ByName),
    ("EtcdAuthStatus", Work::Describe, Public),
    ("EtcdAuthenticate", Work::Describe, Public),
    ("EtcdLock", Work::Produce, ByName),
    ("EtcdUnlock", Work::Produce, ByName),
    ("EtcdCampaign", Work::Produce, ByName),
    ("EtcdProclaim", Work::Produce, ByName),
    ("EtcdLeader", Work::Fetch, ByName),
    ("EtcdObserve", Work::Fetch, ByName),
    ("EtcdResign", Work::Produce, ByName),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method_rules::ETCD_PREFIX;

    #[test]
    fn the_method_table_matches_the_proto_files() {
        let files = [
            include_str!("../../../../proto/proto/etcdserverpb.proto"),
            include_str!("../../../../proto/proto/v3lockpb.proto"),
            include_str!("../../../../proto/proto/v3electionpb.proto"),
        ];
        let lines = files.iter().flat_map(|file| file.lines());
        let described =
            lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
        assert!(
            described.eq(METHODS
                .iter()
                .filter_map(|(name, ..)| name.strip_prefix(ETCD_PREFIX)))
        );
    }
}
