//! The services of the gRPC listener.

use crate::forwarding::ForwardingService;
use crate::health::HealthService;
use crate::login::LoginService;
use crate::middleware::{GatedService, METHODS};
use crate::service::BrokerService;
use crate::{backups, balancer, etcd, links, queues, redis};
use raftline_listener::limits::LOGIN_MESSAGE_BYTES_MAX;
use raftline_peer::PeerService;
use raftline_proto::api::authentication_server::AuthenticationServer;
use raftline_proto::api::broker_server::BrokerServer;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::peer::forwarding_server::ForwardingServer;
use raftline_proto::peer::peer_server::PeerServer;
use raftline_services::broker::Broker;
use std::sync::Arc;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

/// Returns the services for clients and for other brokers, each behind the checks that every gRPC request passes.
pub fn routes(broker: &Arc<Broker>, peers: PeerService) -> Routes {
    let native = BrokerServer::new(BrokerService(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    let anonymous_bytes_max = LOGIN_MESSAGE_BYTES_MAX as usize;
    let health = HealthServer::new(HealthService(Arc::clone(broker)))
        .max_decoding_message_size(anonymous_bytes_max);
    let logins = AuthenticationServer::new(LoginService(Arc::clone(broker)))
        .max_decoding_message_size(anonymous_bytes_max);
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(raftline_proto::api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::queues::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::link_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::backup_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(raftline_proto::balancer_api::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the descriptors are a compiler's")
        .max_decoding_message_size(anonymous_bytes_max);

    let peers = PeerServer::new(peers).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let forwarding = ForwardingServer::new(ForwardingService(Arc::clone(broker)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(raftline_peer::limits::MACHINE_REPLY_BYTES_MAX);

    etcd::routes(broker)
        .add_service(backups::service(broker))
        .add_service(balancer::service(broker))
        .add_service(links::service(broker))
        .add_service(queues::service(broker))
        .add_service(redis::service(broker))
        .add_service(GatedService::for_clients(native, broker, &METHODS))
        .add_service(GatedService::for_clients(health, broker, &METHODS))
        .add_service(GatedService::for_clients(logins, broker, &METHODS))
        .add_service(GatedService::for_clients(reflection, broker, &METHODS))
        .add_service(GatedService::for_brokers(peers, broker))
        .add_service(GatedService::for_brokers(forwarding, broker))
}
