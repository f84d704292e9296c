//! The methods that the middleware treats differently from the others.

/// The prefix that distinguishes etcd's methods from the native API's in metrics and in the audit log.
pub(crate) const ETCD_PREFIX: &str = "Etcd";

// The requests of these methods have size limits of their own.
pub(crate) const CONSUME_QUEUE: &str = "ConsumeQueue";
pub(crate) const ETCD_IMPORT: &str = "EtcdImport";
pub(crate) const EXECUTE_COMMANDS: &str = "ExecuteCommands";

/// The names of the streaming gRPC methods. Quotas and topic permissions are not checked when such a stream opens, but
/// later, for each produce request or subscription reply. If a program embeds the broker and has installed a hook that
/// can deny requests, that hook does run when the stream opens.
pub(crate) const STREAMS: [&str; 10] = [
    "Authenticate",
    "Produce",
    "TraceProduce",
    "ProduceAt",
    "Subscribe",
    CONSUME_QUEUE,
    "Watch",
    "EtcdWatch",
    "EtcdLeaseKeepAlive",
    "EtcdObserve",
];

/// The gRPC methods whose handlers receive a stream of requests through a `MessageReader`.
pub(crate) const REQUEST_STREAMS: [&str; 4] =
    ["Produce", CONSUME_QUEUE, "EtcdWatch", "EtcdLeaseKeepAlive"];

/// The gRPC methods whose messages may be no larger than a login message. They are too small to count against the
/// broker's memory limit for incoming messages.
pub(crate) const SMALL_MESSAGES: [&str; 5] = [
    "Authenticate",
    "EtcdAuthenticate",
    "Check",
    "Watch",
    "ServerReflectionInfo",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_stream_is_known_to_the_memory_budget() {
        let api = include_str!("../../../../proto/proto/api.proto");
        let streams = api
            .lines()
            .filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('('));
        for (method, _) in streams.filter(|(_, request)| request.starts_with("stream ")) {
            assert!(
                method == "Produce" || SMALL_MESSAGES.contains(&method),
                "{method}"
            );
        }
    }
}
