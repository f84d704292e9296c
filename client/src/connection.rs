//! Channels to brokers: one multiplexed HTTP/2 connection per broker and use, and more for many subscriptions, made when first needed and remade by
//! tonic whenever it breaks.

use crate::config::ClientConfig;
use crate::error::{ConnectError, Refusal};
use crate::limits::{
    CONNECTION_WINDOW_BYTES, CONSUMER_KEEP_ALIVE, CONSUMER_WINDOW_BYTES, KEEP_ALIVE_INTERVAL,
    KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES, SUBSCRIPTION_WINDOW_BYTES, SUBSCRIPTIONS_PER_CONNECTION,
};
use crate::session::Session;
use crate::wire::ErrorCode;
use parking_lot::Mutex;
use raftline_proto::WRONG_DOOR;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::transport::Endpoint;

/// A broker's gRPC stub. Cheap to clone.
pub(crate) type Stub = BrokerClient<Session>;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Use {
    /// Producing and asking: large windows, as acknowledgements and metadata never pile up.
    Requests,
    /// Subscriptions: small windows, as brokers push whatever the windows take, read or not. The nth such connection.
    Subscriptions(usize),
}

/// A subscription's place on a connection, until it is dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    _taken: Arc<()>,
}

/// All connections of a client.
#[derive(Debug)]
pub(crate) struct Connections {
    config: ClientConfig,
    channels: Mutex<HashMap<(Use, String), Session>>,
    /// By address, for each connection what its [`Seat`]s share.
    seats: Mutex<HashMap<String, Vec<Arc<()>>>>,
}

impl Connections {
    pub(crate) fn new(config: &ClientConfig) -> Self {
        Self { config: config.clone(), channels: Mutex::default(), seats: Mutex::default() }
    }

    /// The stub for `address` (`host:port`). Does not dial: the first call does.
    pub(crate) fn stub(&self, purpose: Use, address: &str) -> Result<Stub, ConnectError> {
        let mut channels = self.channels.lock();
        let key = (purpose, address.to_owned());
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = Session::new(&self.endpoint(purpose, address)?, &self.config);
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(BrokerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// A stub whose connection has room for one more subscription. One that it had no room for would wait for ever, and say nothing.
    pub(crate) fn seat(&self, address: &str) -> Result<(Stub, Seat), ConnectError> {
        let mut seats = self.seats.lock();
        let connections = seats.entry(address.to_owned()).or_default();
        let with_room =
            connections.iter().position(|taken| Arc::strong_count(taken) <= SUBSCRIPTIONS_PER_CONNECTION);
        let nth = with_room.unwrap_or(connections.len());
        connections.resize_with(connections.len().max(nth + 1), Arc::default);
        Ok((self.stub(Use::Subscriptions(nth), address)?, Seat { _taken: Arc::clone(&connections[nth]) }))
    }

    fn endpoint(&self, purpose: Use, address: &str) -> Result<Endpoint, ConnectError> {
        let invalid = |reason: String| ConnectError::InvalidAddress { address: address.to_owned(), reason };
        let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("the port is missing".into()))?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(invalid("expected a host, a colon and a port number".into()));
        }
        let (stream_window, connection_window) = match purpose {
            Use::Requests => (STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES),
            Use::Subscriptions(_) => (SUBSCRIPTION_WINDOW_BYTES, CONSUMER_WINDOW_BYTES),
        };
        let (interval, timeout) = match purpose {
            Use::Requests => (KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT),
            Use::Subscriptions(_) => (CONSUMER_KEEP_ALIVE, CONSUMER_KEEP_ALIVE),
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| invalid(error.to_string()))?
            .connect_timeout(self.config.connect_timeout)
            .tcp_nodelay(true)
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(connection_window)
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(false);
        Ok(endpoint)
    }
}

/// How the words begin for a failure that no second try mends.
pub(crate) const NOT_AUTHENTICATED: &str = "not authenticated: ";

/// What the broker says where it understood a call and will never take it.
pub(crate) fn final_refusal(status: &tonic::Status) -> Option<Refusal> {
    let code = match status.code() {
        tonic::Code::InvalidArgument | tonic::Code::Unimplemented => ErrorCode::InvalidRequest,
        tonic::Code::Unauthenticated | tonic::Code::PermissionDenied => ErrorCode::NotAuthorized,
        _ => return None,
    };
    Some(Refusal { code, message: describe_status(status) })
}

/// What a failed call says to a person: tonic's own words hide the cause one or two errors down.
pub(crate) fn describe_status(status: &tonic::Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let said = error.to_string();
        if !text.contains(&said) {
            text = said;
        }
        source = error.source();
    }
    // The broker's words come within those of two libraries.
    if let Some(at) = text.find(WRONG_DOOR) {
        return text[at..].trim_end_matches(['"', ')']).to_owned();
    }
    if status.code() == tonic::Code::Unauthenticated {
        return format!("{NOT_AUTHENTICATED}{text}");
    }
    if text.is_empty() { format!("the connection ended ({})", status.code()) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn subscriptions_get_another_connection_only_when_all_are_full() {
        let connections = Connections::new(&ClientConfig::default());
        let seat = || connections.seat("127.0.0.1:9192").expect("an address");
        let count = || connections.channels.lock().len();
        let mut held: Vec<_> = (0..2 * SUBSCRIPTIONS_PER_CONNECTION).map(|_| seat()).collect();
        assert_eq!(count(), 2);
        drop(held.swap_remove(0));
        held.push(seat());
        assert_eq!(count(), 2);
        held.push(seat());
        assert_eq!(count(), 3);
    }

    #[tokio::test]
    async fn addresses_that_are_none_are_named() {
        let connections = Connections::new(&ClientConfig::default());
        for address in ["localhost", ":9192", "host:port", "host:70000", "ho st:1"] {
            let error = connections.stub(Use::Requests, address).expect_err(address);
            assert!(error.to_string().contains(address), "{error}");
        }
        assert!(connections.stub(Use::Requests, "127.0.0.1:9192").is_ok());
    }
}
