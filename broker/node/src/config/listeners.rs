//! The Kafka listeners: `--kafka` says where they are bound, `--advertise-kafka` where clients reach them.
//!
//! Clients that came in by a listener are told of all brokers' addresses of that listener's name, as with Kafka's
//! `advertised.listeners`: so one name is for inside a network of containers, say, and another for outside.

use super::security::SCHEMES;
use super::{ConfigError, Reader, host_port, is_wildcard};
use crate::security::ListenerSecurity;
use raftline_proto::limits::KAFKA_LISTENERS_MAX;
use raftline_proto::metadata::PLAINTEXT;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// One listener for Kafka's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaListener {
    /// What it is called, in capitals, as Kafka compares such names. The same on all brokers.
    pub name: String,
    /// Where it is bound: `host:port`.
    pub bind: String,
    /// Where clients reach it; `None`: at the address it is bound to.
    pub advertise: Option<String>,
    /// What its scheme demands of clients.
    pub security: ListenerSecurity,
}

impl Reader<'_> {
    /// All listeners for Kafka's clients, in the order in which they were written.
    pub(super) fn kafka(&self) -> Result<Vec<KafkaListener>, ConfigError> {
        let mut listeners: Vec<KafkaListener> = Vec::new();
        for ListenerAddress { name, security, address: bind } in self.named("kafka")? {
            let name = name.unwrap_or_else(|| PLAINTEXT.to_owned());
            if listeners.iter().any(|other| other.name == name || (other.bind == bind && !is_any_port(&bind)))
            {
                let expected = format!(
                    "every listener's name and every address once: {name}={bind} duplicates another listener"
                );
                return Err(self.invalid("kafka", &expected));
            }
            listeners.push(KafkaListener { name, bind, advertise: None, security });
        }
        if listeners.len() > KAFKA_LISTENERS_MAX {
            return Err(self.invalid("kafka", &format!("at most {KAFKA_LISTENERS_MAX} listeners")));
        }
        self.advertise_kafka(&mut listeners)?;
        if let Some(wild) = listeners.iter().find(|one| one.advertise.is_none() && is_wildcard(&one.bind)) {
            let expected = format!(
                "a specific address, or --advertise-kafka {}=HOST:PORT: clients cannot connect to a \
                 wildcard address",
                wild.name
            );
            return Err(self.invalid("kafka", &expected));
        }
        Ok(listeners)
    }

    /// Binding would tell, but `--check` binds nothing. Names are not resolved.
    pub(super) fn check_ports_differ(
        &self,
        grpc: &str,
        kafka: &[KafkaListener],
        http: Option<&str>,
    ) -> Result<(), ConfigError> {
        let mut taken = vec![("grpc", grpc)];
        for (key, address) in kafka.iter().map(|it| ("kafka", &*it.bind)).chain(http.map(|it| ("http", it))) {
            if let Some((other, at)) = taken.iter().find(|(_, at)| covers(at, address) || covers(address, at))
            {
                return Err(self.invalid(key, &format!("a port of its own: {other} listens at {at}")));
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
                return Err(
                    self.invalid(KEY, "HOST:PORT that clients can dial, such as broker1.example:9092")
                );
            }
            let name = match (name, &*listeners) {
                (Some(name), _) => name,
                (None, [only]) => only.name.clone(),
                (None, []) => {
                    return Err(self.invalid(KEY, "--kafka to be set as well: there is no such listener"));
                }
                (None, _) => {
                    return Err(
                        self.invalid(KEY, "NAME=HOST:PORT: there are several listeners to choose from")
                    );
                }
            };
            if told.insert(name.clone(), address).is_some() {
                return Err(self.invalid(KEY, &format!("one address for each listener: {name} has two")));
            }
        }
        for listener in &mut *listeners {
            listener.advertise = told.remove(&listener.name);
        }
        match told.into_keys().next() {
            None => Ok(()),
            Some(unknown) => {
                let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
                let expected = match names.as_slice() {
                    [] => "--kafka to be set as well: there is no such listener".to_owned(),
                    names => {
                        format!("a listener that kafka names, which {unknown} is not: {}", names.join(", "))
                    }
                };
                Err(self.invalid(KEY, &expected))
            }
        }
    }

    /// The `[NAME=][SCHEME://]HOST:PORT` of a key, names in capitals.
    fn named(&self, key: &'static str) -> Result<Vec<ListenerAddress>, ConfigError> {
        self.texts(key).map(|text| named(text).map_err(|expected| self.invalid(key, &expected))).collect()
    }
}

struct ListenerAddress {
    name: Option<String>,
    security: ListenerSecurity,
    address: String,
}

/// One of them; else what was expected.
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
        return Err("a listener's name of 1 to 64 letters, digits, dots, underscores or dashes".to_owned());
    }
    let name = name.map(str::to_ascii_uppercase);
    if let Some(taken @ ("GRPC" | "HTTP" | "BROKERS")) = name.as_deref() {
        return Err(format!("another name than {taken}, which a listener of another protocol has"));
    }
    let (security, address) = match rest.split_once("://") {
        // As Kafka does, a name such as SASL_SSL is taken for the protocol: whoever wrote it counts on that.
        None => (name.as_deref().and_then(ListenerSecurity::of_scheme).unwrap_or_default(), rest),
        Some((scheme, address)) => {
            let expected = || {
                format!(
                    "NAME=HOST:PORT for a listener with a name, here {scheme}={address}; schemes are {SCHEMES}"
                )
            };
            (ListenerSecurity::of_scheme(scheme).ok_or_else(expected)?, address)
        }
    };
    let address = host_port(address)
        .ok_or("[NAME=][SCHEME://]HOST:PORT, such as 127.0.0.1:9092 or OUTSIDE=sasl+tls://10.0.0.1:9093")?;
    Ok(ListenerAddress { name, security, address })
}

/// Whether who listens at `address` has `other`, too, on any system.
fn covers(address: &str, other: &str) -> bool {
    let as_wildcard = match (address.parse::<SocketAddr>(), other.parse::<SocketAddr>()) {
        (Ok(own), Ok(other)) => {
            own.ip().is_unspecified() && own.is_ipv4() == other.is_ipv4() && own.port() == other.port()
        }
        _ => false,
    };
    !is_any_port(address) && (address == other || as_wildcard)
}

fn is_any_port(address: &str) -> bool {
    address.ends_with(":0")
}
