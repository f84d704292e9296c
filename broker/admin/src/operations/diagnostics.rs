//! ListClients, GetLogLevel and SetLogLevel. Each concerns only the broker that receives it.

use super::{Broker, errors};
use crate::limits::LISTED_CLIENTS_MAX;
use raftline_config::logging::{self, LogLevel, LogLevelError};
use raftline_proto::api::{
    ClientConnection, Error, ErrorCode, ListClientsReply, LogLevelReply, SetLogLevelRequest,
};
use raftline_services::audit::{self, changes};
use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) fn list_clients(broker: &Broker) -> ListClientsReply {
    let mut clients = broker.admission.connected_clients();
    clients.sort_by_key(|client| Reverse(client.received_bytes.saturating_add(client.sent_bytes)));
    let canonical = |address: SocketAddr| {
        SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
    };
    let listed = clients
        .iter()
        .take(LISTED_CLIENTS_MAX)
        .map(|client| ClientConnection {
            address: client.address.map(canonical).unwrap_or_default(),
            listener: client.listener.to_string(),
            protocol: client.protocol.to_owned(),
            tls: client.has_tls,
            principal: format!("{:.255}", client.principal),
            client_id: format!("{:.255}", client.client_id),
            age_ms: client.age.as_millis().try_into().unwrap_or(u64::MAX),
            received_bytes: client.received_bytes,
            sent_bytes: client.sent_bytes,
        });

    ListClientsReply {
        connections: listed.collect(),
        total: clients.len() as u64,
    }
}

pub(crate) fn log_level() -> Result<LogLevelReply, Error> {
    reply(logging::level())
}

pub(crate) async fn set_log_level(
    broker: &Broker,
    request: SetLogLevelRequest,
) -> Result<LogLevelReply, Error> {
    let SetLogLevelRequest { level, duration_ms } = request;
    let change = || {
        let details = serde_json::json!({ "level": level, "duration_ms": duration_ms });
        changes::one(
            "set-log-level",
            format!("broker:{}", broker.identity.node()),
            details,
        )
    };

    let set =
        async { logging::set_level(level.as_deref(), duration_ms.map(Duration::from_millis)) };
    reply(audit::recorded(change, set, changes::outcome).await)
}

fn reply(level: Result<LogLevel, LogLevelError>) -> Result<LogLevelReply, Error> {
    let level = level.map_err(|why| errors::error(ErrorCode::InvalidRequest, why.to_string()))?;
    Ok(LogLevelReply {
        level: level.current,
        configured_level: level.configured,
        error: None,
    })
}
