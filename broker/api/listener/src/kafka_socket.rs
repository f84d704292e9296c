//! A bound Kafka listener. It is defined here so that a broker also compiles without the Kafka API.

use raftline_config::security::ListenerSecurity;
use tokio::net::TcpListener;

/// A Kafka listener whose socket is bound.
pub struct KafkaSocket {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: String,
    pub socket: TcpListener,
    /// The address that metadata responses give to clients.
    pub advertised: String,
    pub security: ListenerSecurity,
}
