//! Recognises Kafka's `server.properties` when it is given as the configuration file, and names the keys that replace its properties.

use std::fmt::Write as _;

/// Returns an explanation if the text sets a well-known property of Kafka's broker.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut replacements = String::new();
    for (number, line) in (1..).zip(text.lines()) {
        let name = line.split(['=', ':']).next().unwrap_or_default().trim();
        if let Some((property, key)) = REPLACEMENTS.iter().find(|(property, _)| *property == name) {
            _ = write!(replacements, "\n  line {number}: {property} becomes {key}");
        }
    }

    (!replacements.is_empty()).then(|| {
        format!(
            "the file looks like Kafka's server.properties, but Raftline reads TOML with its own keys. `raftline \
             generate config` prints a template.{replacements}"
        )
    })
}

/// Pairs of a Kafka broker property and the Raftline configuration key that replaces it.
const REPLACEMENTS: [(&str, &str); 24] = [
    ("node.id", "node-id"),
    ("broker.id", "node-id"),
    ("log.dir", "data-dir"),
    ("log.dirs", "data-dir"),
    ("listeners", "kafka"),
    ("advertised.listeners", "advertise-kafka"),
    ("controller.quorum.voters", "peer"),
    ("controller.quorum.bootstrap.servers", "join"),
    ("broker.rack", "rack"),
    ("num.partitions", "default-partitions"),
    ("num.network.threads", "workers"),
    ("default.replication.factor", "default-replication"),
    ("log.segment.bytes", "default-segment-bytes"),
    ("log.retention.check.interval.ms", "cleanup-interval-ms"),
    ("auto.create.topics.enable", "auto-create-topics"),
    (
        "group.initial.rebalance.delay.ms",
        "group-initial-rebalance-delay-ms",
    ),
    ("transaction.max.timeout.ms", "transaction-timeout-max-ms"),
    ("max.connections", "max-connections"),
    ("ssl.keystore.location", "tls-cert"),
    ("ssl.truststore.location", "tls-client-ca"),
    ("ssl.principal.mapping.rules", "tls-principal-rules"),
    ("sasl.enabled.mechanisms", "sasl-mechanisms"),
    ("authorizer.class.name", "acls"),
    ("super.users", "super-users"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;

    #[test]
    fn every_replacement_is_a_key() {
        for (property, key) in REPLACEMENTS {
            assert!(
                Key::find(key).is_some() && Key::find(property).is_none(),
                "{property}"
            );
        }
    }
}
