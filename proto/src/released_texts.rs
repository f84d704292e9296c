//! The texts that released brokers and clients recognise by their wording, or send without a code.
//!
//! These texts are part of the protocol, so they must never be reworded. Call a recogniser once,
//! where a message arrives, and pass a typed error on. A new condition gets a code, not an entry here.
//!
//! Releases are named by their commits. The first one, b2ea973, compares no texts.

use crate::ids::NodeId;
use alloc::format;
use alloc::string::String;

/// The start of the HTTP/2 GOAWAY message for a gRPC client at a Kafka port. Clients of 0887b714
/// and 35f1a8a0 search for it.
pub const KAFKA_PORT_PREFIX: &str = "a gRPC client came to Kafka's port";

/// The start of the HTTP/2 GOAWAY message for a gRPC client at the HTTP port. Clients of 35f1a8a0
/// search for it.
pub const HTTP_PORT_PREFIX: &str = "a gRPC client connected to the HTTP port";

/// The form of [`HTTP_PORT_PREFIX`] that brokers of 0887b714 send.
const HTTP_PORT_PREFIX_0887B714: &str = "a gRPC client came to the HTTP port";

/// The status message for an inquiry that a broker does not know. Brokers of 35f1a8a0 compare it.
/// It needs no recogniser, because every release that has inquiries also sends `INVALID_ARGUMENT`.
pub const UNSUPPORTED_INQUIRY: &str = "the broker runs a different version of Raftline";

/// The rejection of a client without credentials. The CLI of 35f1a8a0 searches for it.
pub const LOGIN_REQUIRED: &str = "this listener needs a login";

/// The option that the controller names when it refuses to give up the only copy of some records.
/// The CLIs of 0887b714 and 35f1a8a0 search for it.
pub const ACCEPT_LOSS_OPTION: &str = "--accept-loss";

/// The start of the last sentence of an error after which a change may have taken effect. The Rust
/// client states that in its own words, so it cuts the message here.
pub const OUTCOME_UNKNOWN: &str = "The outcome is unknown";

/// A listener that does not serve gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongPort {
    Kafka,
    Http,
}

/// Returns the message for a gRPC client that connected to `address` instead of `grpc`.
#[must_use]
pub fn wrong_port_message(port: WrongPort, address: &str, grpc: &str) -> String {
    let prefix = match port {
        WrongPort::Kafka => KAFKA_PORT_PREFIX,
        WrongPort::Http => HTTP_PORT_PREFIX,
    };
    format!("{prefix} {address}: use the gRPC port {grpc}")
}

/// Finds any release's [`wrong_port_message`] in `text`. Returns the listener, and the text from
/// the start of the message.
#[must_use]
pub fn find_wrong_port(text: &str) -> Option<(WrongPort, &str)> {
    [
        (WrongPort::Kafka, KAFKA_PORT_PREFIX),
        (WrongPort::Http, HTTP_PORT_PREFIX),
        (WrongPort::Http, HTTP_PORT_PREFIX_0887B714),
    ]
    .into_iter()
    .find_map(|(port, prefix)| Some((port, &text[text.find(prefix)?..])))
}

/// Returns the gRPC address at the end of any release's [`wrong_port_message`].
#[must_use]
pub fn grpc_address(message: &str) -> Option<&str> {
    [": use the gRPC port ", ": gRPC's is "]
        .into_iter()
        .find_map(|separator| Some(message.rsplit_once(separator)?.1))
}

/// Returns whether a broker rejected a client because it sent no credentials.
#[must_use]
pub fn requires_login(message: &str) -> bool {
    message.contains(LOGIN_REQUIRED)
}

/// Returns whether the controller refused to remove a broker that has the only copy of some records.
#[must_use]
pub fn requires_accepting_loss(message: &str) -> bool {
    message.contains(ACCEPT_LOSS_OPTION)
}

/// Returns the clause by which a broker of 35f1a8a0 recognises that it was removed.
#[must_use]
pub fn removal_clause(node: NodeId) -> String {
    format!("broker {node} was removed from the cluster")
}

/// Returns whether a rejection says that `node` was removed. In 0887b714 and 35f1a8a0, neither the
/// handshake, the controller's reply nor the identity file has a code for that.
#[must_use]
pub fn reports_removal(message: &str, node: NodeId) -> bool {
    message.contains(&removal_clause(node))
        || message.contains(&format!("node {node} was removed from the cluster"))
}

/// Returns the message with which broker `own` refuses a handshake. The caller may save it in its
/// identity file.
#[must_use]
pub fn handshake_refusal(own: NodeId, caller: &str, cause: &str) -> String {
    format!("broker {own} refuses connections from {caller}: {cause}")
}

/// Returns the cause in a [`handshake_refusal`], or any other message unchanged.
#[must_use]
pub fn handshake_refusal_cause(message: &str) -> &str {
    match message.split_once(": ") {
        Some((brokers, cause)) if brokers.contains("refuses connections from") => cause,
        _ => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_port_messages_of_every_release_are_recognised() {
        for (port, sent_by_0887b714, sent_by_35f1a8a0) in [
            (
                WrongPort::Kafka,
                "a gRPC client came to Kafka's port a:1: gRPC's is b:2",
                "a gRPC client came to Kafka's port a:1: use the gRPC port b:2",
            ),
            (
                WrongPort::Http,
                "a gRPC client came to the HTTP port a:1: gRPC's is b:2",
                "a gRPC client connected to the HTTP port a:1: use the gRPC port b:2",
            ),
        ] {
            assert_eq!(wrong_port_message(port, "a:1", "b:2"), sent_by_35f1a8a0);

            for message in [sent_by_0887b714, sent_by_35f1a8a0] {
                let error = format!("connection error: {message}");
                assert_eq!(find_wrong_port(&error), Some((port, message)));
                assert_eq!(grpc_address(message), Some("b:2"));
            }
        }

        assert_eq!(find_wrong_port("connection refused"), None);
    }

    #[test]
    fn removals_of_every_release_are_recognised() {
        for message in [
            // The handshake and the controller of 0887b714.
            "node 1 of cluster `c` refuses a connection that says to come from node 4: node 4 was \
             removed from the cluster with its disk a4, and the others have gone on",
            "node 4 was removed from the cluster, and its disk a4 with it: give it an empty data \
             directory, and have it join anew",
            // The handshake and the controller of 35f1a8a0.
            "broker 1 refuses connections from broker 4: broker 4 was removed from the cluster, \
             together with its data directory (id a4)",
            "broker 4 was removed from the cluster together with its data directory (id a4): start \
             it with an empty data directory to join again",
        ] {
            assert!(reports_removal(message, NodeId(4)), "{message}");
            assert!(!reports_removal(message, NodeId(1)), "{message}");
        }

        assert!(!reports_removal(&removal_clause(NodeId(14)), NodeId(4)));
    }

    #[test]
    fn refusals_to_lose_records_of_every_release_are_recognised() {
        for message in [
            "it has the only copy of t/0: start it with its data directory, or give these records \
             up with `raftline cluster replace 4 --accept-loss`",
            "the broker has the only copy of t/0. Start it with its data directory, or accept the \
             loss of these records with `raftline cluster replace 4 --accept-loss`",
        ] {
            assert!(requires_accepting_loss(message), "{message}");
        }
    }

    #[test]
    fn brokers_send_the_texts_that_releases_expect() {
        assert_eq!(
            UNSUPPORTED_INQUIRY,
            "the broker runs a different version of Raftline"
        );
        assert_eq!(LOGIN_REQUIRED, "this listener needs a login");
        assert_eq!(ACCEPT_LOSS_OPTION, "--accept-loss");
        assert_eq!(
            removal_clause(NodeId(4)),
            "broker 4 was removed from the cluster"
        );
    }

    #[test]
    fn a_saved_handshake_refusal_yields_its_cause() {
        let saved = "broker 1 refuses connections from broker 2: a: b";
        assert_eq!(handshake_refusal(NodeId(1), "broker 2", "a: b"), saved);
        assert_eq!(handshake_refusal_cause(saved), "a: b");
        assert_eq!(handshake_refusal_cause("a: b"), "a: b");
    }
}
