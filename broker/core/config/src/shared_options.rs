//! The options that must be equal on all brokers. Otherwise a request's outcome depends on the broker that gets it.

use super::sources::{Origin, Values};
use super::units::option_number;
use raftline_collections::Order;
use std::collections::BTreeMap;

impl Values {
    /// Returns the options that the controller compares, in a form in which equal values have equal text. An option
    /// that is not set has an empty text. The defaults of `--dev` are left out, because brokers may join such a broker.
    #[must_use]
    pub fn shared(&self) -> BTreeMap<String, String> {
        let mut options = BTreeMap::new();

        for name in NAMES {
            let value = self.get(name);
            if value.is_some_and(|value| value.origin == Origin::Dev) {
                continue;
            }

            let texts = value.iter().flat_map(|value| &value.texts);
            let mut items: Vec<String> = texts.flat_map(|text| normalized(name, text)).collect();
            items.order();
            options.insert(name.to_owned(), items.join(";"));
        }

        options
    }
}

fn normalized(name: &str, text: &str) -> Vec<String> {
    match option_number::<u64>(name, text.trim(), 0, u64::MAX) {
        Some(number) => vec![number.to_string()],
        None => text.split(';').map(|item| item.trim().to_owned()).collect(),
    }
}

const NAMES: [&str; 24] = [
    "acls",
    "allow-everyone-if-no-acl-found",
    "audit",
    "auto-create-topics",
    "default-max-message-bytes",
    "default-partitions",
    "default-replication",
    "default-retention-bytes",
    "default-retention-ms",
    "default-segment-bytes",
    "group-consumer-heartbeat-interval-ms",
    "group-consumer-migration-policy",
    "group-consumer-session-timeout-ms",
    "group-initial-rebalance-delay-ms",
    "group-max-session-timeout-ms",
    "group-max-size",
    "group-min-session-timeout-ms",
    "oauth-groups-claim",
    "offset-metadata-max-bytes",
    "offsets-retention-minutes",
    "super-users",
    "tls-principal-rules",
    "transaction-timeout-max-ms",
    "transactional-id-expiration-ms",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::KEYS;
    use crate::sources::gather_options;

    fn shared(name: &str, value: &str) -> BTreeMap<String, String> {
        let values = gather_options(&[(name.to_owned(), value.to_owned())]);
        values.unwrap().shared()
    }

    #[test]
    fn every_compared_option_exists() {
        for name in NAMES {
            assert!(KEYS.iter().any(|key| key.name == name), "{name}");
        }
    }

    #[test]
    fn the_spelling_of_a_value_does_not_matter() {
        let name = "default-retention-ms";
        assert_eq!(shared(name, "1h"), shared(name, "3600000"));
        assert_ne!(shared(name, "1h"), shared(name, "2h"));
        assert_eq!(shared("super-users", "a; b"), shared("super-users", "b;a"));
    }
}
