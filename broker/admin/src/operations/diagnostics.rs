//! The operations on one broker's metrics, clients, log and clock.

use crate::OperationError;
use crate::api_errors as errors;
use crate::limits::LISTED_CLIENTS_MAX;
use crate::metrics::exposition::ExpositionFormat;
use crate::table::Call;
use raftline_collections::Order;
use raftline_config::logging::{self, LogLevel, LogLevelError};
use raftline_proto::api::{
    ClientConnection, Error, ErrorCode, GetLogLevelRequest, ListClientsReply, ListClientsRequest,
    LogLevelReply, ReadDiagnosticsReply, ReadDiagnosticsRequest, ReadMetricsReply,
    ReadMetricsRequest, SetLogLevelRequest, TrustClockReply, TrustClockRequest,
};
use raftline_services::audit::{self, changes};
use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) async fn read_metrics(
    call: Call<'_>,
    _: ReadMetricsRequest,
) -> Result<ReadMetricsReply, OperationError> {
    let text = call.admin.metrics.text(ExpositionFormat::Prometheus).await;
    Ok(ReadMetricsReply { text })
}

pub(crate) async fn read_diagnostics(
    call: Call<'_>,
    _: ReadDiagnosticsRequest,
) -> Result<ReadDiagnosticsReply, OperationError> {
    Ok(ReadDiagnosticsReply {
        config: call.broker.settings.listing(),
        log: logging::recent(),
    })
}

pub(crate) async fn trust_clock(
    call: Call<'_>,
    _: TrustClockRequest,
) -> Result<TrustClockReply, OperationError> {
    let wall = call.admin.clock_trust.restore().await;
    Ok(TrustClockReply {
        wall_time_ms: wall.0,
    })
}

pub(crate) async fn list_clients(
    Call { broker, .. }: Call<'_>,
    _: ListClientsRequest,
) -> Result<ListClientsReply, OperationError> {
    let mut clients = broker.admission.connected_clients();
    clients.order_by_key(|client| Reverse(client.received_bytes.saturating_add(client.sent_bytes)));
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

    Ok(ListClientsReply {
        connections: listed.collect(),
        total: clients.len() as u64,
    })
}

pub(crate) async fn log_level(_: Call<'_>, _: GetLogLevelRequest) -> Result<LogLevelReply, Error> {
    reply(logging::level())
}

pub(crate) async fn set_log_level(
    Call { broker, .. }: Call<'_>,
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
