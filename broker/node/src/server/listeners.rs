//! Binds the listeners for clients and peers, and writes their addresses to files in the data directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use raftline_security::resolver::Resolver;
use tokio::net::TcpListener;

use super::{Ready, ServeError};
use raftline_config::security::{AclMode, ListenerSecurity, SecurityConfig};
use raftline_config::{Config, KafkaListener, TableListener};
use raftline_listener::kafka_socket::KafkaSocket;

/// The bound sockets of all listeners.
pub(super) struct Listeners {
    pub(super) grpc: TcpListener,
    /// The bind address of the gRPC listener.
    pub(super) bound: SocketAddr,
    /// The advertised address of the gRPC listener.
    advertised: String,
    pub(super) kafka: Vec<KafkaSocket>,
    /// The HTTP listener and its advertised address.
    pub(super) http: Option<(TcpListener, String)>,
    /// The etcd listener and its advertised URL.
    pub(super) etcd: Option<(TcpListener, String)>,
    /// The Redis listener and its advertised address.
    pub(super) redis: Option<(TcpListener, String)>,
}

impl Listeners {
    pub(super) fn advertised_addresses(&self) -> Ready {
        let kafka = self
            .kafka
            .iter()
            .map(|one| (one.name.clone(), one.advertised.clone()))
            .collect();
        let http = self.http.as_ref().map(|(_, advertised)| advertised.clone());
        let etcd = self.etcd.as_ref().map(|(_, url)| url.clone());
        let redis = self
            .redis
            .as_ref()
            .map(|(_, advertised)| advertised.clone());

        Ready {
            grpc: self.advertised.clone(),
            kafka,
            http,
            etcd,
            redis,
        }
    }
}

/// Rejects listeners that need no authentication and are bound to an address other than loopback, unless
/// `--insecure-listen` is set. Logs a one-line summary.
pub(super) async fn check_exposure(config: &Config) -> Result<(), ServeError> {
    let security = &config.security;
    let kafka = config
        .kafka
        .iter()
        .map(|listener| ("kafka", &listener.bind, listener.security));
    let http = config.http.iter().map(|bind| ("http", bind, security.http));
    let tables = config
        .tables
        .listeners()
        .map(|(key, listener)| (key, &listener.bind, listener.security));

    let binds_strangers = security.acls == AclMode::Enforce
        && !security.allows_without_acl
        && !security
            .super_users
            .iter()
            .any(|user| user == raftline_services::request::ANONYMOUS);
    let is_guarded = |listener: ListenerSecurity| {
        listener.authenticates() || (listener.needs_tls() && binds_strangers)
    };
    let mut local = Vec::new();
    let mut exposed = Vec::new();

    for (key, address, _) in [("grpc", &config.grpc, security.grpc)]
        .into_iter()
        .chain(kafka)
        .chain(http)
        .chain(tables)
        .filter(|(.., listener)| !is_guarded(*listener))
    {
        // A name that does not resolve fails later, when it is bound.
        let mut found = Resolver::system()
            .resolve(address)
            .await
            .into_iter()
            .flatten();

        match found.all(|found| found.ip().to_canonical().is_loopback()) {
            true => local.push(key),
            false if security.insecure_listen => exposed.push((key, address.as_str())),
            false => {
                return Err(ServeError::Exposed {
                    key,
                    address: address.clone(),
                });
            }
        }
    }

    local.dedup();
    if !exposed.is_empty() {
        tracing::warn!("{}", exposure_warning(&exposed, security));
    } else if !local.is_empty() {
        tracing::info!(
            event_type = "listeners_loopback_only",
            "these listeners accept connections on loopback only, and need no login: {}. To serve other \
             machines, give them another address, with a login (docs/security.md) or with --insecure-listen",
            local.join(", ")
        );
    }

    Ok(())
}

/// Builds the warning about listeners that need no login and are reachable from other hosts. `exposed` holds each one's
/// configuration key and address.
fn exposure_warning(exposed: &[(&str, &str)], security: &SecurityConfig) -> String {
    let addresses: Vec<&str> = exposed.iter().map(|(_, address)| *address).collect();
    let mut warning = format!(
        "--insecure-listen: anyone who can reach {} is accepted without a login",
        addresses.join(", ")
    );

    if let Some((_, grpc)) = exposed.iter().find(|(key, _)| *key == "grpc") {
        let extent = match security.acls {
            AclMode::Enforce => "with the permissions that the ACLs give to User:ANONYMOUS",
            AclMode::Off | AclMode::Log => "which includes deleting topics and removing brokers",
        };
        warning +=
            &format!(". Through the gRPC port {grpc}, anyone can administer the cluster, {extent}");
    }

    warning
}

async fn bind_socket(address: &str) -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind(&*Resolver::system().resolve(address).await?).await?;

    // The kernel lowers the backlog to its maximum. Beyond the backlog, a client waits seconds to repeat its SYN.
    socket2::SockRef::from(&listener).listen(i32::MAX)?;
    Ok(listener)
}

/// Binds all listeners.
pub(super) async fn listen(config: &Config) -> Result<Listeners, ServeError> {
    let grpc = bind_socket(&config.grpc)
        .await
        .map_err(|error| ServeError::Listen {
            address: config.grpc.clone(),
            error,
        })?;
    let bound = grpc.local_addr().map_err(|error| ServeError::Listen {
        address: config.grpc.clone(),
        error,
    })?;

    let advertised = config
        .advertise_grpc
        .clone()
        .unwrap_or_else(|| advertised(config, bound));
    let kafka = listen_for_kafka(config).await?;
    let http = listen_for_http(config).await?;
    let etcd = listen_for_etcd(config).await?;
    let redis = listen_for_redis(config).await?;

    Ok(Listeners {
        grpc,
        bound,
        advertised,
        kafka,
        http,
        etcd,
        redis,
    })
}

async fn listen_for_etcd(config: &Config) -> Result<Option<(TcpListener, String)>, ServeError> {
    let Some(listener @ TableListener { security, .. }) = &config.tables.etcd else {
        return Ok(None);
    };

    let failed = |address, error| ServeError::ListenForEtcd { address, error };
    let (socket, bound, advertised) =
        bind_for_table(listener, &config.data_dir.join(ETCD_ADDRESS_FILE), failed).await?;
    let table = &config.tables.etcd_table;
    tracing::info!(etcd = %bound, advertised, %security, table, "listening for etcd's clients");

    let scheme = if security.needs_tls() {
        "https"
    } else {
        "http"
    };
    Ok(Some((socket, format!("{scheme}://{advertised}"))))
}

async fn listen_for_redis(config: &Config) -> Result<Option<(TcpListener, String)>, ServeError> {
    let Some(listener @ TableListener { security, .. }) = &config.tables.redis else {
        return Ok(None);
    };
    let failed = |address, error| ServeError::ListenForRedis { address, error };
    let (socket, bound, advertised) =
        bind_for_table(listener, &config.data_dir.join(REDIS_ADDRESS_FILE), failed).await?;
    let table = &config.tables.redis_table;
    tracing::info!(redis = %bound, advertised, %security, table, "listening for Redis clients");
    Ok(Some((socket, advertised)))
}

/// Binds a table's listener and writes its address file. Returns the socket, and its bound and advertised addresses.
async fn bind_for_table(
    TableListener {
        bind,
        advertise,
        is_implied,
        ..
    }: &TableListener,
    address_file: &Path,
    failed: fn(String, std::io::Error) -> ServeError,
) -> Result<(TcpListener, SocketAddr, String), ServeError> {
    let socket = match bind_socket(bind).await {
        Err(_) if *is_implied => bind_socket("127.0.0.1:0").await,
        bound => bound,
    };
    let (bound, socket) = socket
        .and_then(|it| Ok((it.local_addr()?, it)))
        .map_err(|error| failed(bind.clone(), error))?;
    write_address(address_file, bound)?;

    Ok((
        socket,
        bound,
        advertise.clone().unwrap_or_else(|| with_port(bind, bound)),
    ))
}

async fn listen_for_http(config: &Config) -> Result<Option<(TcpListener, String)>, ServeError> {
    let Some(bind) = &config.http else {
        return Ok(None);
    };

    let socket = bind_socket(bind)
        .await
        .map_err(|error| ServeError::ListenForHttp {
            address: bind.clone(),
            error,
        })?;
    let bound = socket
        .local_addr()
        .map_err(|error| ServeError::ListenForHttp {
            address: bind.clone(),
            error,
        })?;

    let advertised = config
        .advertise_http
        .clone()
        .unwrap_or_else(|| with_port(bind, bound));
    write_address(&config.data_dir.join(HTTP_ADDRESS_FILE), bound)?;
    tracing::info!(http = %bound, advertised, security = %config.security.http, "listening for HTTP");
    Ok(Some((socket, advertised)))
}

/// Returns the configured host with the port that was actually bound.
fn with_port(bind: &str, bound: SocketAddr) -> String {
    match bind.rsplit_once(':') {
        Some((host, _)) => format!("{host}:{}", bound.port()),
        None => bound.to_string(),
    }
}

async fn listen_for_kafka(config: &Config) -> Result<Vec<KafkaSocket>, ServeError> {
    let mut listeners = Vec::new();
    for KafkaListener {
        name,
        bind,
        advertise,
        security,
    } in &config.kafka
    {
        let socket = bind_socket(bind)
            .await
            .map_err(|error| ServeError::ListenForKafka {
                address: bind.clone(),
                error,
            })?;
        let bound = socket
            .local_addr()
            .map_err(|error| ServeError::ListenForKafka {
                address: bind.clone(),
                error,
            })?;
        let advertised = advertise.clone().unwrap_or_else(|| with_port(bind, bound));

        for file in kafka_address_files(config, name) {
            write_address(&file, bound)?;
        }
        tracing::info!(listener = name, kafka = %bound, advertised, %security, "listening for Kafka clients");

        listeners.push(KafkaSocket {
            name: name.clone(),
            socket,
            advertised,
            security: *security,
        });
    }

    Ok(listeners)
}

/// Returns the files to which a Kafka listener's address is written, for scripts to read. The first listener uses
/// `kafka.addr`. If there are several listeners, each also gets a file that is named after it.
fn kafka_address_files(config: &Config, name: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    if config.kafka.first().is_some_and(|first| first.name == name) {
        files.push(config.data_dir.join(KAFKA_ADDRESS_FILE));
    }

    if config.kafka.len() > 1 {
        files.push(
            config
                .data_dir
                .join(format!("kafka-{}.addr", name.to_ascii_lowercase())),
        );
    }

    files
}

/// Removes the address files of the Kafka, HTTP, etcd and Redis listeners.
pub(super) fn remove_addresses(config: &Config) {
    drop(std::fs::remove_file(
        config.data_dir.join(HTTP_ADDRESS_FILE),
    ));
    drop(std::fs::remove_file(
        config.data_dir.join(ETCD_ADDRESS_FILE),
    ));
    drop(std::fs::remove_file(
        config.data_dir.join(REDIS_ADDRESS_FILE),
    ));

    for listener in &config.kafka {
        for file in kafka_address_files(config, &listener.name) {
            drop(std::fs::remove_file(file));
        }
    }
}

/// Returns the default advertised gRPC address: this node's `--peer` entry, or the bind address with the actual port.
fn advertised(config: &Config, bound: SocketAddr) -> String {
    let port_given = !config.grpc.ends_with(":0");
    match config.peers.get(&config.node) {
        Some(address) if port_given => address.clone(),
        _ => with_port(&config.grpc, bound),
    }
}

/// Writes a listener's address to a file, for scripts that let the system choose the port. A rename makes the write
/// atomic. A full disk does not prevent the start.
pub(super) fn write_address(path: &Path, bound: SocketAddr) -> Result<(), ServeError> {
    let aside = path.with_extension("tmp");
    let written =
        std::fs::write(&aside, format!("{bound}\n")).and_then(|()| std::fs::rename(&aside, path));
    match written {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            tracing::warn!(file = %path.display(), %bound, %error, "failed to write the listener's address \
                to a file, because the disk is full. The listener works, but scripts that read the file \
                cannot find its address");
            Ok(())
        }
        written => written
            .map_err(|error| super::at_path("cannot write a listener's address to", path, error)),
    }
}

/// The file in the data directory that holds the gRPC listener's address while the broker is listening.
pub const ADDRESS_FILE: &str = "grpc.addr";

/// The file with the first Kafka listener's address. If there are several, each also has a file `kafka-NAME.addr`.
pub const KAFKA_ADDRESS_FILE: &str = "kafka.addr";

/// The file with the HTTP listener's address, if there is such a listener.
pub const HTTP_ADDRESS_FILE: &str = "http.addr";

/// The file with the etcd listener's address, if there is such a listener.
pub const ETCD_ADDRESS_FILE: &str = "etcd.addr";

/// The file with the Redis listener's address, if there is such a listener.
pub const REDIS_ADDRESS_FILE: &str = "redis.addr";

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
