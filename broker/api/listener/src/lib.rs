//! The connection handling that the Kafka, gRPC and HTTP APIs share.
//!
//! [`acceptor`] accepts connections, [`connection_security`] negotiates TLS, and [`client_identity`] records who the client is.
//! [`protocol_mismatch`] explains the mistake to a client that dialled another API's port.

pub mod acceptor;
pub mod client_identity;
pub mod connection_security;
pub mod kafka_socket;
pub mod limits;
pub mod protocol_mismatch;
mod read_ahead;
