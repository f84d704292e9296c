//! Recognises Kafka's `server.properties` when it is given as the configuration file, and names the keys that replace its properties.

use std::fmt::Write as _;

/// Returns an explanation if the text sets a well-known property of Kafka's broker.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut replacements = String::new();
    for (number, line) in (1..).zip(text.lines()) {
        let name = line.split(['=', ':']).next().unwrap_or_default().trim();
        let mut pairs = EQUIVALENTS.iter().chain(&REPLACEMENTS);
        if let Some((property, key)) = pairs.find(|(property, _)| *property == name) {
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

/// Pairs of a Kafka broker property and the configuration key that takes the same value.
pub(super) const EQUIVALENTS: [(&str, &str); 25] = [
    ("broker.rack", "rack"),
    ("num.partitions", "default-partitions"),
    ("num.network.threads", "workers"),
    ("default.replication.factor", "default-replication"),
    ("log.segment.bytes", "default-segment-bytes"),
    ("log.retention.ms", "default-retention-ms"),
    ("log.retention.bytes", "default-retention-bytes"),
    ("log.retention.check.interval.ms", "cleanup-interval-ms"),
    ("message.max.bytes", "default-max-message-bytes"),
    ("auto.create.topics.enable", "auto-create-topics"),
    ("transaction.max.timeout.ms", "transaction-timeout-max-ms"),
    ("max.connections", "max-connections"),
    (
        "group.initial.rebalance.delay.ms",
        "group-initial-rebalance-delay-ms",
    ),
    (
        "group.min.session.timeout.ms",
        "group-min-session-timeout-ms",
    ),
    (
        "group.max.session.timeout.ms",
        "group-max-session-timeout-ms",
    ),
    ("group.max.size", "group-max-size"),
    (
        "group.consumer.session.timeout.ms",
        "group-consumer-session-timeout-ms",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        "group-consumer-heartbeat-interval-ms",
    ),
    (
        "group.consumer.migration.policy",
        "group-consumer-migration-policy",
    ),
    ("offsets.retention.minutes", "offsets-retention-minutes"),
    (
        "offsets.retention.check.interval.ms",
        "offsets-retention-check-interval-ms",
    ),
    ("offset.metadata.max.bytes", "offset-metadata-max-bytes"),
    (
        "transactional.id.expiration.ms",
        "transactional-id-expiration-ms",
    ),
    ("super.users", "super-users"),
    (
        "allow.everyone.if.no.acl.found",
        "allow-everyone-if-no-acl-found",
    ),
];

/// Pairs of another Kafka broker property and the configuration key that replaces it.
const REPLACEMENTS: [(&str, &str); 13] = [
    ("node.id", "node-id"),
    ("broker.id", "node-id"),
    ("log.dir", "data-dir"),
    ("log.dirs", "data-dir"),
    ("listeners", "kafka"),
    ("advertised.listeners", "advertise-kafka"),
    ("controller.quorum.voters", "peer"),
    ("controller.quorum.bootstrap.servers", "join"),
    ("ssl.keystore.location", "tls-cert"),
    ("ssl.truststore.location", "tls-client-ca"),
    ("ssl.principal.mapping.rules", "tls-principal-rules"),
    ("sasl.enabled.mechanisms", "sasl-mechanisms"),
    ("authorizer.class.name", "acls"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;

    #[test]
    fn every_replacement_is_a_key() {
        for (property, key) in EQUIVALENTS.into_iter().chain(REPLACEMENTS) {
            assert!(
                Key::find(key).is_some() && Key::find(property).is_none(),
                "{property}"
            );
        }
    }
}
