//! The sockets that clients and peers come in by, and the files that say where they are.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use raftline_security::resolver::Resolver;
use tokio::net::TcpListener;

use super::{Ready, ServeError, io};
use crate::config::{Config, KafkaListener};
use crate::doors::kafka;
use crate::security::{AclMode, ListenerSecurity, SecurityConfig};

/// The listeners' sockets.
pub(super) struct Listeners {
    pub(super) grpc: TcpListener,
    /// Where gRPC's is bound.
    pub(super) bound: SocketAddr,
    /// Where clients and peers are told to reach it.
    advertised: String,
    pub(super) kafka: Vec<kafka::Listener>,
    /// That of HTTP, and where clients are told to reach it.
    pub(super) http: Option<(TcpListener, String)>,
}

impl Listeners {
    pub(super) fn told(&self) -> Ready {
        let kafka = self.kafka.iter().map(|one| (one.name.clone(), one.advertised.clone())).collect();
        let http = self.http.as_ref().map(|(_, advertised)| advertised.clone());
        Ready { grpc: self.advertised.clone(), kafka, http }
    }
}

/// Refuses to let strangers in beyond loopback, unless that is asked for. Says in one line how things stand.
pub(super) async fn check_exposure(config: &Config) -> Result<(), ServeError> {
    let security = &config.security;
    let kafka = config.kafka.iter().map(|listener| ("kafka", &listener.bind, listener.security));
    let http = config.http.iter().map(|bind| ("http", bind, security.http));
    let binds_strangers = security.acls == AclMode::Enforce
        && !security.allows_without_acl
        && !security.super_users.iter().any(|user| user == crate::services::request::ANONYMOUS);
    let is_guarded =
        |listener: ListenerSecurity| listener.authenticates() || (listener.needs_tls() && binds_strangers);
    let (mut local, mut exposed) = (Vec::new(), Vec::new());
    for (key, address, _) in [("grpc", &config.grpc, security.grpc)]
        .into_iter()
        .chain(kafka)
        .chain(http)
        .filter(|(.., listener)| !is_guarded(*listener))
    {
        // A name that has no address is refused when it is bound.
        let mut found = Resolver::system().resolve(address).await.into_iter().flatten();
        match found.all(|found| found.ip().to_canonical().is_loopback()) {
            true => local.push(key),
            false if security.insecure_listen => exposed.push((key, address.as_str())),
            false => return Err(ServeError::Exposed { key, address: address.clone() }),
        }
    }
    local.dedup();
    if !exposed.is_empty() {
        tracing::warn!("{}", exposure_warning(&exposed, security));
    } else if !local.is_empty() {
        tracing::info!(
            "no login is needed for {}, which is why they listen on loopback only (see --insecure-listen)",
            local.join(", ")
        );
    }
    Ok(())
}

/// Describes the risk of the listeners, given by key and address, that need no login beyond loopback.
fn exposure_warning(exposed: &[(&str, &str)], security: &SecurityConfig) -> String {
    let addresses: Vec<&str> = exposed.iter().map(|(_, address)| *address).collect();
    let mut warning = format!(
        "--insecure-listen: anyone who can reach {} is accepted without a login",
        addresses.join(", ")
    );
    if let Some((_, grpc)) = exposed.iter().find(|(key, _)| *key == "grpc") {
        let extent = match security.acls {
            AclMode::Enforce => "as far as the ACLs allow User:ANONYMOUS",
            AclMode::Off | AclMode::Log => "which includes deleting topics and removing brokers",
        };
        warning += &format!(". Through the gRPC port {grpc}, anyone can administer the cluster, {extent}");
    }
    warning
}

async fn bind_socket(address: &str) -> std::io::Result<TcpListener> {
    TcpListener::bind(&*Resolver::system().resolve(address).await?).await
}

/// Binds them all.
pub(super) async fn listen(config: &Config) -> Result<Listeners, ServeError> {
    let grpc = bind_socket(&config.grpc)
        .await
        .map_err(|error| ServeError::Listen { address: config.grpc.clone(), error })?;
    let bound = grpc.local_addr().map_err(|error| io("ask the listener for its address", error))?;
    let advertised = config.advertise_grpc.clone().unwrap_or_else(|| advertised(config, bound));
    let (kafka, http) = (listen_for_kafka(config).await?, listen_for_http(config).await?);
    Ok(Listeners { grpc, bound, advertised, kafka, http })
}

async fn listen_for_http(config: &Config) -> Result<Option<(TcpListener, String)>, ServeError> {
    let Some(bind) = &config.http else { return Ok(None) };
    let socket = bind_socket(bind)
        .await
        .map_err(|error| ServeError::ListenForHttp { address: bind.clone(), error })?;
    let bound = socket.local_addr().map_err(|error| io("ask the HTTP listener for its address", error))?;
    let advertised = config.advertise_http.clone().unwrap_or_else(|| with_port(bind, bound));
    write_address(&config.data_dir.join(HTTP_ADDRESS_FILE), bound)?;
    tracing::info!(http = %bound, advertised, security = %config.security.http, "listening for HTTP");
    Ok(Some((socket, advertised)))
}

/// The host of an address as somebody wrote it, with the port that it got.
fn with_port(bind: &str, bound: SocketAddr) -> String {
    match bind.rsplit_once(':') {
        Some((host, _)) => format!("{host}:{}", bound.port()),
        None => bound.to_string(),
    }
}

/// Binds the Kafka listeners.
async fn listen_for_kafka(config: &Config) -> Result<Vec<kafka::Listener>, ServeError> {
    let mut listeners = Vec::new();
    for KafkaListener { name, bind, advertise, security } in &config.kafka {
        let socket = bind_socket(bind)
            .await
            .map_err(|error| ServeError::ListenForKafka { address: bind.clone(), error })?;
        let bound =
            socket.local_addr().map_err(|error| io("ask the Kafka listener for its address", error))?;
        let advertised = advertise.clone().unwrap_or_else(|| with_port(bind, bound));
        for file in kafka_address_files(config, name) {
            write_address(&file, bound)?;
        }
        tracing::info!(listener = name, kafka = %bound, advertised, %security, "listening for Kafka clients");
        listeners.push(kafka::Listener { name: name.clone(), socket, advertised, security: *security });
    }
    Ok(listeners)
}

/// Where the address of a Kafka listener is left for scripts: that of the first one always at the same place, where there
/// are several each at one with its name.
fn kafka_address_files(config: &Config, name: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    if config.kafka.first().is_some_and(|first| first.name == name) {
        files.push(config.data_dir.join(KAFKA_ADDRESS_FILE));
    }
    if config.kafka.len() > 1 {
        files.push(config.data_dir.join(format!("kafka-{}.addr", name.to_ascii_lowercase())));
    }
    files
}

/// Removes the files that say where clients of Kafka's protocol and of HTTP are to go.
pub(super) fn remove_addresses(config: &Config) {
    drop(std::fs::remove_file(config.data_dir.join(HTTP_ADDRESS_FILE)));
    for listener in &config.kafka {
        for file in kafka_address_files(config, &listener.name) {
            drop(std::fs::remove_file(file));
        }
    }
}

/// How others reach the listener where nothing else is said: as the peers know this node, with the real port.
fn advertised(config: &Config, bound: SocketAddr) -> String {
    let port_given = !config.grpc.ends_with(":0");
    match config.peers.get(&config.node) {
        Some(address) if port_given => address.clone(),
        _ => with_port(&config.grpc, bound),
    }
}

/// Leaves the listener's address beside the data, for scripts that let the system choose the port. Whole or not
/// there: written aside and renamed. A disk that takes no file keeps nobody from starting.
pub(super) fn write_address(path: &Path, bound: SocketAddr) -> Result<(), ServeError> {
    let aside = path.with_extension("tmp");
    let written = std::fs::write(&aside, format!("{bound}\n")).and_then(|()| std::fs::rename(&aside, path));
    match written {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            tracing::warn!(file = %path.display(), %bound, %error, "failed to write the listener's address to a file");
            Ok(())
        }
        written => written.map_err(|error| io("write the listener's address beside the data", error)),
    }
}

/// In the data directory, while the listener is open: its address.
pub const ADDRESS_FILE: &str = "grpc.addr";

/// Beside it: the address of the first Kafka listener, if there is one; of several each has a file `kafka-NAME.addr`, too.
pub const KAFKA_ADDRESS_FILE: &str = "kafka.addr";

/// And the address of the HTTP listener, if there is one.
pub const HTTP_ADDRESS_FILE: &str = "http.addr";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_says_that_an_open_grpc_port_allows_administration() {
        let warning = |key| exposure_warning(&[(key, "0.0.0.0:1")], &SecurityConfig::default());
        assert!(warning("grpc").contains("anyone can administer the cluster"));
        assert!(warning("http").ends_with("0.0.0.0:1 is accepted without a login"));
    }
}
