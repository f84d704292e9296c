//! HTTP/2 connections to brokers. Each broker gets one connection for requests, and as many more as the consumers'
//! subscription streams need. A connection is opened on first use, and tonic reconnects it when it breaks.

use crate::config::ClientConfig;
use crate::error::{ConnectError, Refusal};
use crate::limits::{
    CONNECTION_WINDOW_BYTES, CONSUMER_KEEP_ALIVE, CONSUMER_WINDOW_BYTES, KEEP_ALIVE_INTERVAL,
    KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES, SUBSCRIPTION_WINDOW_BYTES,
    SUBSCRIPTIONS_PER_CONNECTION,
};
use crate::session::Session;
use crate::wire::ErrorCode;
use parking_lot::Mutex;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::released_texts::find_wrong_port;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::transport::Endpoint;

/// A broker's gRPC stub. Cheap to clone.
pub(crate) type Stub = BrokerClient<Session>;

/// The kind of traffic that a connection carries, which determines its HTTP/2 flow-control windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// The connection carries produce and admin requests. Its HTTP/2 flow-control windows are large, because the
    /// responses are always read at once.
    Requests,
    /// The connection with this index among those that carry consumer subscriptions. Its HTTP/2 flow-control windows
    /// are small to limit memory, because a broker sends a full window of data even if the consumer does not read it.
    Subscriptions(usize),
    /// The connection with this index among those that carry the streams of queue consumers. Its keep-alive is that of
    /// requests, because closing it by mistake would release the consumers' records.
    Queues(usize),
}

/// A reservation for one subscription stream on a connection, which carries a limited number of streams. Dropping it
/// releases the reservation.
#[derive(Debug)]
pub(crate) struct SubscriptionSlot {
    _taken: Arc<()>,
}

/// All connections of a client.
#[derive(Debug)]
pub(crate) struct Connections {
    config: ClientConfig,
    channels: Mutex<HashMap<(Purpose, String), Session>>,
    /// For each broker address, one `Arc` per connection. Each [`SubscriptionSlot`] holds a clone, so the reference
    /// count gives the connection's number of subscriptions.
    slots: Mutex<HashMap<String, Vec<Arc<()>>>>,
}

impl Connections {
    pub(crate) fn new(config: &ClientConfig) -> Self {
        Self {
            config: config.clone(),
            channels: Mutex::default(),
            slots: Mutex::default(),
        }
    }

    /// Returns the stub for `address` (`host:port`). The connection opens on the first call.
    pub(crate) fn stub(&self, purpose: Purpose, address: &str) -> Result<Stub, ConnectError> {
        self.session(purpose, address).map(broker_stub)
    }

    /// Returns the channel to `address`, for the stubs of other gRPC services.
    pub(crate) fn session(&self, purpose: Purpose, address: &str) -> Result<Session, ConnectError> {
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

        Ok(channel)
    }

    /// Reserves an HTTP/2 stream for one subscription, and uses a new connection if the existing ones are full. Without
    /// the reservation, a stream beyond a connection's limit would wait forever and report no error.
    pub(crate) fn reserve_subscription(
        &self,
        address: &str,
    ) -> Result<(Stub, SubscriptionSlot), ConnectError> {
        self.reserve_stream(address)
            .map(|(session, slot)| (broker_stub(session), slot))
    }

    /// Reserves an HTTP/2 stream as [`Self::reserve_subscription`] does, for a long call to any gRPC service.
    pub(crate) fn reserve_stream(
        &self,
        address: &str,
    ) -> Result<(Session, SubscriptionSlot), ConnectError> {
        self.reserve(Purpose::Subscriptions, address)
    }

    /// Reserves an HTTP/2 stream for a queue consumer.
    pub(crate) fn reserve_queue_stream(
        &self,
        address: &str,
    ) -> Result<(Session, SubscriptionSlot), ConnectError> {
        self.reserve(Purpose::Queues, address)
    }

    fn reserve(
        &self,
        purpose: fn(usize) -> Purpose,
        address: &str,
    ) -> Result<(Session, SubscriptionSlot), ConnectError> {
        let mut locks = self.slots.lock();
        let connections = locks.entry(address.to_owned()).or_default();
        let with_room = connections
            .iter()
            .position(|taken| Arc::strong_count(taken) <= SUBSCRIPTIONS_PER_CONNECTION);
        let nth = with_room.unwrap_or(connections.len());
        connections.resize_with(connections.len().max(nth + 1), Arc::default);

        Ok((
            self.session(purpose(nth), address)?,
            SubscriptionSlot {
                _taken: Arc::clone(&connections[nth]),
            },
        ))
    }

    fn endpoint(&self, purpose: Purpose, address: &str) -> Result<Endpoint, ConnectError> {
        let invalid = |reason: String| ConnectError::InvalidAddress {
            address: address.to_owned(),
            reason,
        };
        let (host, port) = address
            .rsplit_once(':')
            .ok_or_else(|| invalid("the port is missing".into()))?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(invalid("expected a host, a colon and a port number".into()));
        }

        let (stream_window, connection_window) = match purpose {
            Purpose::Requests | Purpose::Queues(_) => {
                (STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES)
            }
            Purpose::Subscriptions(_) => (SUBSCRIPTION_WINDOW_BYTES, CONSUMER_WINDOW_BYTES),
        };

        let (interval, timeout) = match purpose {
            Purpose::Requests | Purpose::Queues(_) => (KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT),
            Purpose::Subscriptions(_) => (CONSUMER_KEEP_ALIVE, CONSUMER_KEEP_ALIVE),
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

pub(crate) fn broker_stub(session: Session) -> Stub {
    BrokerClient::new(session)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The failure reason for a streaming call that the broker ended without an error.
pub(crate) const BROKER_DISCONNECTED: &str =
    "the broker disconnected, possibly because it is shutting down";

/// The prefix of an authentication failure's message. Retrying such a failure does not help.
pub(crate) const NOT_AUTHENTICATED: &str = "not authenticated: ";

/// Returns an error if the gRPC status is a permanent rejection by the broker. Returns `None` if a retry may succeed.
pub(crate) fn final_refusal(status: &tonic::Status) -> Option<Refusal> {
    let code = match status.code() {
        tonic::Code::InvalidArgument | tonic::Code::Unimplemented => ErrorCode::InvalidRequest,
        tonic::Code::Unauthenticated | tonic::Code::PermissionDenied => ErrorCode::NotAuthorized,
        _ => return None,
    };
    Some(Refusal {
        code,
        message: describe_status(status),
    })
}

/// Describes a failed call, and names the address if the connection failed. The caller may never have seen that
/// address, because brokers advertise their own.
pub(crate) fn describe_failure(address: &str, status: &tonic::Status) -> String {
    let cause = describe_status(status);
    if std::error::Error::source(status).is_none() {
        return cause;
    }

    format!("the connection to {address} failed: {cause}")
}

/// Returns a readable message for a failed call. tonic nests the real cause one or two errors deep.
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

    // Two libraries wrap the broker's message in their own text.
    if let Some((_, message)) = find_wrong_port(&text) {
        return message.trim_end_matches(['"', ')']).to_owned();
    }

    if status.code() == tonic::Code::Unauthenticated {
        return format!("{NOT_AUTHENTICATED}{text}");
    }

    if text.is_empty() {
        format!("the connection ended ({})", status.code())
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn subscriptions_open_another_connection_only_when_all_are_full() {
        let connections = Connections::new(&ClientConfig::default());
        let inbox_lock = || {
            connections
                .reserve_subscription("127.0.0.1:9192")
                .expect("an address")
        };

        let count = || connections.channels.lock().len();
        let mut held: Vec<_> = (0..2 * SUBSCRIPTIONS_PER_CONNECTION)
            .map(|_| inbox_lock())
            .collect();
        assert_eq!(count(), 2);

        drop(held.swap_remove(0));
        held.push(inbox_lock());
        assert_eq!(count(), 2);

        held.push(inbox_lock());
        assert_eq!(count(), 3);
    }

    #[tokio::test]
    async fn invalid_address_is_named_in_the_error() {
        let connections = Connections::new(&ClientConfig::default());
        for address in ["localhost", ":9192", "host:port", "host:70000", "ho st:1"] {
            let error = connections
                .stub(Purpose::Requests, address)
                .expect_err(address);
            assert!(error.to_string().contains(address), "{error}");
        }

        assert!(
            connections
                .stub(Purpose::Requests, "127.0.0.1:9192")
                .is_ok()
        );
    }
}
