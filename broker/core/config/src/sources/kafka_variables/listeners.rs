//! Translates Kafka's listeners. Only those in plain text have a translation, because Kafka's key stores and JAAS users have none.

use super::{Translation, Variable};
use crate::{ConfigError, Origin, is_wildcard};

/// A `NAME://HOST:PORT` of Kafka, whose host may be empty.
struct Listener {
    name: String,
    host: String,
    port: String,
}

impl Listener {
    /// Returns the address, with `wildcard` in place of an empty or wildcard host.
    fn address(&self, wildcard: &str) -> String {
        let address = format!("{}:{}", self.host, self.port);
        if self.host.is_empty() || is_wildcard(&address) {
            return format!("{wildcard}:{}", self.port);
        }

        address
    }
}

impl Translation<'_> {
    pub(super) fn listeners(&mut self) -> Result<(), ConfigError> {
        let bound = self.get("listeners");
        let advertised = self.get("advertised.listeners");
        let protocols = self.get("listener.security.protocol.map");
        let Some(source) = bound
            .as_ref()
            .or(advertised.as_ref())
            .or(protocols.as_ref())
        else {
            return Ok(());
        };

        let advertised_listeners = match &advertised {
            Some(variable) => self.client_listeners(variable, "advertise-kafka")?,
            None => Vec::new(),
        };
        let listeners = match &bound {
            Some(variable) => self.client_listeners(variable, "kafka")?,
            None => implied_listeners(&advertised_listeners),
        };

        if listeners.is_empty() {
            let why = "only the controller has a listener. Add one for clients".to_owned();
            return Err(source.refusal("kafka", why));
        }

        let mut binds = Vec::new();
        let mut advertisements = Vec::new();
        for listener in &listeners {
            let name = &listener.name;
            if let Some(why) = obstacle(name, protocols.as_ref()) {
                return Err(source.refusal("kafka", why));
            }

            binds.push(format!(
                "{name}=plaintext://{}",
                listener.address("0.0.0.0")
            ));
            if !advertised_listeners.iter().any(|other| other.name == *name) {
                advertisements.push(format!("{name}={}", listener.address("{hostname}")));
            }
        }

        for listener in &advertised_listeners {
            let address = listener.address("{hostname}");
            advertisements.push(format!("{}={address}", listener.name));
        }

        self.set("kafka", binds, source);
        self.set(
            "advertise-kafka",
            advertisements,
            advertised.as_ref().unwrap_or(source),
        );
        self.kafka_defaults();

        Ok(())
    }

    /// Sets the defaults in which Kafka differs. A test that sends records without keys relies on the order of one partition.
    fn kafka_defaults(&mut self) {
        for (key, text) in [("default-partitions", "1"), ("auto-create-topics", "true")] {
            self.values.0.entry(key).or_insert(super::Value {
                texts: vec![text.to_owned()],
                origin: Origin::Default,
            });
        }
    }

    /// Parses a list of listeners, and drops those of Kafka's controller.
    fn client_listeners(
        &self,
        variable: &Variable,
        key: &'static str,
    ) -> Result<Vec<Listener>, ConfigError> {
        let controllers = self.get("controller.listener.names");
        let is_controller = |name: &str| {
            let mut names = controllers.iter().flat_map(Variable::items);
            names.any(|other| other.eq_ignore_ascii_case(name))
        };

        let mut listeners = Vec::new();
        for item in variable.items() {
            let Some(listener) = parse(item) else {
                let why = "each listener must be NAME://HOST:PORT".to_owned();
                return Err(variable.refusal(key, why));
            };

            if !is_controller(&listener.name) {
                listeners.push(listener);
            }
        }

        Ok(listeners)
    }
}

fn parse(text: &str) -> Option<Listener> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;

    Some(Listener {
        name: name.to_uppercase(),
        host: host.to_owned(),
        port: port.to_owned(),
    })
}

/// Returns the listeners that Kafka's images open without `KAFKA_LISTENERS`: the advertised ports, or else port 9092.
fn implied_listeners(advertised: &[Listener]) -> Vec<Listener> {
    let on_all_interfaces = |name: &str, port: &str| Listener {
        name: name.to_owned(),
        host: String::new(),
        port: port.to_owned(),
    };

    if advertised.is_empty() {
        return vec![on_all_interfaces("PLAINTEXT", "9092")];
    }

    advertised
        .iter()
        .map(|listener| on_all_interfaces(&listener.name, &listener.port))
        .collect()
}

/// Explains why a listener may not be opened in plain text. Without an entry in the map, its name is its protocol.
fn obstacle(name: &str, protocols: Option<&Variable>) -> Option<String> {
    let mut named = Vec::new();
    for entry in protocols.into_iter().flat_map(Variable::items) {
        if let Some((listener, protocol)) = entry.split_once(':')
            && listener.trim().eq_ignore_ascii_case(name)
        {
            named.push(protocol.trim().to_uppercase());
        }
    }

    if named.is_empty() {
        named.push(name.to_owned());
    }

    let protocol = named.iter().find(|protocol| *protocol != "PLAINTEXT")?;
    let name = name.escape_debug();
    if ["SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(&protocol.as_str()) {
        return Some(format!(
            "listener {name} uses {protocol}, but Kafka's key stores and JAAS users cannot be translated. Remove the \
             listener, or configure the broker with Raftline's own options, which docs/security.md describes"
        ));
    }

    Some(format!(
        "listener {name} has no known security protocol. Give it one in KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, as in \
         {name}:PLAINTEXT"
    ))
}
