//! The Kafka listeners: `--kafka` sets their bind addresses, and `--advertise-kafka` their advertised addresses.
//!
//! As with Kafka's `advertised.listeners`, a client receives each broker's address for the listener name through which
//! it connected. For example, one name can serve a container network and another the outside.

use super::{ConfigError, Reader, TablesConfig, host_port, is_wildcard};
use crate::security::ListenerSecurity;
use crate::security_options::SCHEMES;
use raftline_proto::limits::KAFKA_LISTENERS_MAX;
use raftline_proto::metadata::PLAINTEXT;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The configuration of one Kafka listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaListener {
    /// The name, which is the same on all brokers. It is in upper case, because Kafka compares such names that way.
    pub name: String,
    /// The bind address, as `host:port`.
    pub bind: String,
    /// The advertised address. `None` means the bind address.
    pub advertise: Option<String>,
    /// The TLS and SASL requirements of the listener's scheme.
    pub security: ListenerSecurity,
}

impl Reader<'_> {
    /// Returns the Kafka listeners in the configured order.
    pub(crate) fn kafka(&self) -> Result<Vec<KafkaListener>, ConfigError> {
        let mut listeners: Vec<KafkaListener> = Vec::new();
        for ListenerAddress {
            name,
            security,
            address: bind,
        } in self.named("kafka")?
        {
            let name = name.unwrap_or_else(|| PLAINTEXT.to_owned());
            if listeners.iter().any(|other| other.name == name) {
                let why = format!(
                    "two listeners have the name {name}. Give each a different name, as in OUTSIDE={bind}. \
                     A listener without a name is called {PLAINTEXT}"
                );
                return Err(self.unusable("kafka", &why));
            }

            if listeners
                .iter()
                .any(|other| other.bind == bind && !is_any_port(&bind))
            {
                let why =
                    format!("two listeners have the address {bind}. Give each a different address");
                return Err(self.unusable("kafka", &why));
            }

            listeners.push(KafkaListener {
                name,
                bind,
                advertise: None,
                security,
            });
        }

        if listeners.len() > KAFKA_LISTENERS_MAX {
            return Err(self.invalid("kafka", &format!("at most {KAFKA_LISTENERS_MAX} listeners")));
        }

        self.advertise_kafka(&mut listeners)?;
        if let Some(wild) = listeners
            .iter()
            .find(|one| one.advertise.is_none() && is_wildcard(&one.bind))
        {
            let expected = format!(
                "a specific address, because clients cannot connect to a wildcard address. To listen on all \
                 interfaces, also set --advertise-kafka {}=HOST:PORT",
                wild.name
            );
            return Err(self.invalid("kafka", &expected));
        }

        Ok(listeners)
    }

    /// Rejects listeners that share a port. Binding the sockets would detect this too, but `--check` binds none. Host
    /// names are compared without being resolved.
    pub(crate) fn check_ports_differ(
        &self,
        grpc: &str,
        kafka: &[KafkaListener],
        http: Option<&str>,
        tables: &TablesConfig,
    ) -> Result<(), ConfigError> {
        let mut taken = vec![("grpc", grpc)];
        let tables = tables
            .listeners()
            .filter(|(_, it)| !it.is_implied)
            .map(|(key, it)| (key, &*it.bind));
        let kafka = kafka.iter().map(|it| ("kafka", &*it.bind));

        for (key, address) in kafka.chain(http.map(|it| ("http", it))).chain(tables) {
            if let Some((other, at)) = taken
                .iter()
                .find(|(_, at)| covers(at, address) || covers(address, at))
            {
                return Err(self.invalid(
                    key,
                    &format!("an unused port, but the {other} listener already uses {at}"),
                ));
            }

            taken.push((key, address));
        }

        Ok(())
    }

    fn advertise_kafka(&self, listeners: &mut [KafkaListener]) -> Result<(), ConfigError> {
        const KEY: &str = "advertise-kafka";

        let mut told = BTreeMap::new();
        for ListenerAddress { name, address, .. } in self.named(KEY)? {
            if is_wildcard(&address) || is_any_port(&address) {
                return Err(self.invalid(
                    KEY,
                    "a HOST:PORT that clients can connect to, such as broker1.example:9092. \
                        The wildcard host (such as 0.0.0.0) and port 0 cannot be advertised",
                ));
            }

            let name = match (name, &*listeners) {
                (Some(name), _) => name,
                (None, [only]) => only.name.clone(),
                (None, []) => {
                    return Err(self.invalid(
                        KEY,
                        "--kafka to be set too, because without it there is no Kafka listener to advertise",
                    ));
                }
                (None, _) => {
                    return Err(self.invalid(
                        KEY,
                        "NAME=HOST:PORT, because there are several Kafka listeners and NAME selects one",
                    ));
                }
            };

            if told.insert(name.clone(), address).is_some() {
                return Err(self.invalid(
                    KEY,
                    &format!("one advertised address for each listener, but {name} has two"),
                ));
            }
        }

        for listener in &mut *listeners {
            listener.advertise = told.remove(&listener.name);
        }

        match told.into_keys().next() {
            None => Ok(()),
            Some(unknown) => {
                let names: Vec<&str> = listeners
                    .iter()
                    .map(|listener| listener.name.as_str())
                    .collect();
                let expected = match names.as_slice() {
                    [] => "--kafka to be set too, because without it there is no Kafka listener to advertise"
                        .to_owned(),
                    names => {
                        format!(
                            "the name of a --kafka listener, but {unknown} is not one of: {}",
                            names.join(", ")
                        )
                    }
                };

                Err(self.invalid(KEY, &expected))
            }
        }
    }

    /// Parses a key's `[NAME=][SCHEME://]HOST:PORT` values, converting names to upper case.
    fn named(&self, key: &'static str) -> Result<Vec<ListenerAddress>, ConfigError> {
        self.texts(key)
            .map(|text| named(text).map_err(|expected| self.invalid(key, &expected)))
            .collect()
    }
}

struct ListenerAddress {
    name: Option<String>,
    security: ListenerSecurity,
    address: String,
}

/// Parses one `[NAME=][SCHEME://]HOST:PORT`. The error describes the expected form.
fn named(text: &str) -> Result<ListenerAddress, String> {
    let (name, rest) = match text.split_once('=') {
        Some((name, rest)) => (Some(name.trim()), rest.trim()),
        None => (None, text),
    };
    let is_legal = |name: &str| {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        (1..=64).contains(&name.len()) && name.chars().all(legal)
    };
    if name.is_some_and(|name| !is_legal(name)) {
        return Err(
            "a listener's name of 1 to 64 letters, digits, dots, underscores or dashes".to_owned(),
        );
    }

    let name = name.map(str::to_ascii_uppercase);
    if let Some(taken @ ("GRPC" | "HTTP" | "BROKERS" | "ETCD-V3" | "REDIS-RESP")) = name.as_deref()
    {
        return Err(format!(
            "a different listener name, because {taken} is reserved for a listener that does not use the Kafka \
             protocol"
        ));
    }

    let (security, address) = match rest.split_once("://") {
        // As in Kafka, a name such as SASL_SSL selects the protocol. The operator relies on that protection.
        None => (
            name.as_deref()
                .and_then(ListenerSecurity::of_scheme)
                .unwrap_or_default(),
            rest,
        ),
        Some((scheme, address)) => {
            let expected = || {
                format!(
                    "a security scheme before :// ({SCHEMES}). If {scheme} is the listener's name, write \
                     {scheme}={address}"
                )
            };

            (
                ListenerSecurity::of_scheme(scheme).ok_or_else(expected)?,
                address,
            )
        }
    };

    let address = host_port(address).ok_or(
        "[NAME=][SCHEME://]HOST:PORT, such as 127.0.0.1:9092 or OUTSIDE=sasl+tls://10.0.0.1:9093",
    )?;
    Ok(ListenerAddress {
        name,
        security,
        address,
    })
}

/// Returns whether a listener bound to `address` prevents another listener from binding `other` on every operating
/// system.
fn covers(address: &str, other: &str) -> bool {
    let as_wildcard = match (address.parse::<SocketAddr>(), other.parse::<SocketAddr>()) {
        (Ok(own), Ok(other)) => {
            own.ip().is_unspecified()
                && own.is_ipv4() == other.is_ipv4()
                && own.port() == other.port()
        }
        _ => false,
    };
    !is_any_port(address) && (address == other || as_wildcard)
}

fn is_any_port(address: &str) -> bool {
    address.ends_with(":0")
}
