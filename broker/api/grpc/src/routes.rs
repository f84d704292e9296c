//! The services of the gRPC listener.

use crate::forwarding::ForwardingService;
use crate::health::HealthService;
use crate::login::LoginService;
use crate::middleware::{GatedService, Method, STANDARD_METHODS};
use crate::service::{self, BrokerService};
use crate::{client_operations, etcd, operations, queues, redis};
use raftline_admin::Admin;
use raftline_admin::table::Row;
use raftline_listener::limits::LOGIN_MESSAGE_BYTES_MAX;
use raftline_peer::PeerService;
use raftline_proto::api::authentication_server::AuthenticationServer;
use raftline_proto::api::broker_server::BrokerServer;
use raftline_proto::backup_api::backups_server::BackupsServer;
use raftline_proto::balancer_api::balancer_server::BalancerServer;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::link_api::links_server::LinksServer;
use raftline_proto::management::management_server::ManagementServer;
use raftline_proto::peer::forwarding_server::ForwardingServer;
use raftline_proto::peer::peer_server::PeerServer;
use raftline_proto::queues::queues_server::QueuesServer;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

/// Returns the services for clients and for other brokers, each behind the checks that every gRPC request passes.
pub fn routes(admin: &Arc<Admin>, peers: PeerService) -> Routes {
    let broker = &admin.broker;

    let anonymous_bytes_max = LOGIN_MESSAGE_BYTES_MAX as usize;
    let health = HealthServer::new(HealthService(Arc::clone(admin)))
        .max_decoding_message_size(anonymous_bytes_max);
    let logins = AuthenticationServer::new(LoginService(Arc::clone(broker)))
        .max_decoding_message_size(anonymous_bytes_max);
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(raftline_proto::api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::queues::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::link_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::backup_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::balancer_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::management::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the descriptors are a compiler's")
        .max_decoding_message_size(anonymous_bytes_max);

    let peers = PeerServer::new(peers).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let forwarding = ForwardingServer::new(ForwardingService(Arc::clone(admin)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(raftline_peer::limits::MACHINE_REPLY_BYTES_MAX);

    etcd::routes(broker)
        .add_service(from_table::<BackupsServer<()>>(admin, &[]))
        .add_service(from_table::<BalancerServer<()>>(admin, &[]))
        .add_service(from_table::<ManagementServer<()>>(admin, &[]))
        .add_service(from_table::<BrokerServer<()>>(admin, &service::METHODS))
        .add_service(from_table::<LinksServer<()>>(admin, &[]))
        .add_service(from_table::<QueuesServer<()>>(admin, &queues::METHODS))
        .add_service(redis::service(broker))
        .add_service(GatedService::for_clients(health, broker, &STANDARD_METHODS))
        .add_service(GatedService::for_clients(logins, broker, &STANDARD_METHODS))
        .add_service(GatedService::for_clients(
            reflection,
            broker,
            &STANDARD_METHODS,
        ))
        .add_service(GatedService::for_brokers(peers, broker))
        .add_service(GatedService::for_brokers(forwarding, broker))
}

/// Returns the rows of all tables of operations.
fn rows() -> impl Iterator<Item = &'static Row> {
    let own = client_operations::ROWS.iter().chain(queues::ROWS);
    raftline_admin::operations::rows().chain(own.copied())
}

/// Returns the service with the name of `S`, whose methods are its rows and the `special` ones of [`BrokerService`].
fn from_table<S: NamedService>(admin: &Arc<Admin>, special: &[Method]) -> GatedService<S> {
    let rows: Vec<&Row> = rows().filter(|row| row.service == S::NAME).collect();
    let mut methods = special.to_vec();
    methods.extend(
        rows.iter()
            .map(|row| (row.method, row.work, row.permission)),
    );

    let services = Arc::clone(admin);
    let handler = move |request: http::Request<Body>| {
        let uri = request.uri().clone();
        let method = uri.path().rsplit('/').next().unwrap_or_default();

        match rows.iter().find(|row| row.method == method) {
            Some(row) => operations::serve(Arc::clone(&services), row, request),
            None => BrokerService(Arc::clone(&services.broker)).serve(method, request),
        }
    };

    GatedService::new(Arc::new(handler), &admin.broker, &methods)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_method_is_served_once() {
        let files = [
            include_str!("../../../../proto/proto/api.proto"),
            include_str!("../../../../proto/proto/backups.proto"),
            include_str!("../../../../proto/proto/balancer.proto"),
            include_str!("../../../../proto/proto/links.proto"),
            include_str!("../../../../proto/proto/management.proto"),
            include_str!("../../../../proto/proto/queues.proto"),
            include_str!("../../../../proto/proto/redis.proto"),
        ];
        let described: BTreeSet<&str> = files
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next())
            .collect();

        let mut served: Vec<&str> = rows().map(|row| row.method).collect();
        served.extend(service::METHODS.map(|(name, ..)| name));
        served.extend(queues::METHODS.map(|(name, ..)| name));
        served.extend(redis::METHODS.map(|(name, ..)| name));
        served.push("Authenticate");
        served.sort_unstable();

        assert_eq!(served, Vec::from_iter(described));
    }
}
