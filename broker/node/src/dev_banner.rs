//! The banner that `raftlined --dev` prints when it is ready, with its addresses and commands to try.

use crate::server::Ready;
use raftline_config::Config;
use raftline_config::security::SecurityConfig;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;

/// Returns a callback that prints the banner if the broker runs in development mode.
pub fn banner_printer(config: &Config) -> impl FnOnce(&Ready) + Send + 'static {
    let wanted = config.dev.then(|| config.data_dir.display().to_string());
    let makes_topics = config.auto_create_topics;
    let security = config.security.clone();
    let table_listeners = [&config.tables.redis, &config.tables.etcd];
    let has_table_login = table_listeners
        .into_iter()
        .flatten()
        .any(|listener| listener.security.sasl);

    move |ready| {
        if let Some(data_dir) = wanted {
            // A closed stdout is not an error.
            let _ = std::io::stdout().write_all(
                text(&data_dir, ready, makes_topics, &security, has_table_login).as_bytes(),
            );
        }
    }
}

/// The address that the `raftline` CLI uses by default.
const GRPC_DEFAULT: &str = "127.0.0.1:9192";

/// Replaces a wildcard address, which browsers refuse to open, with the loopback address.
fn browser_address(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(socket) if socket.ip().is_unspecified() => {
            let host = if socket.is_ipv4() {
                "127.0.0.1"
            } else {
                "[::1]"
            };
            format!("{host}:{}", socket.port())
        }
        _ => address.to_owned(),
    }
}

fn text(
    data_dir: &str,
    ready: &Ready,
    makes_topics: bool,
    security: &SecurityConfig,
    has_table_login: bool,
) -> String {
    let Ready {
        grpc,
        kafka,
        http,
        etcd,
        redis,
    } = ready;

    let mut text = format!(
        "\nraftlined {} is ready: one broker for development, data in {data_dir}\n\n",
        env!("CARGO_PKG_VERSION")
    );

    for (name, address) in kafka {
        let name = if kafka.len() > 1 {
            format!(" ({name})")
        } else {
            String::new()
        };
        let _ = writeln!(text, "  Kafka clients     {address}{name}");
    }

    let _ = writeln!(text, "  raftline (gRPC)   {grpc}");
    if let Some(etcd) = etcd {
        let _ = writeln!(text, "  etcd clients      {etcd}");
    }
    if let Some(redis) = redis {
        let _ = writeln!(text, "  Redis clients     {redis}");
    }

    if let Some(http) = http {
        let http = browser_address(http);
        let scheme = if security.http.needs_tls() {
            "https"
        } else {
            "http"
        };
        let _ = writeln!(text, "  Schema registry   {scheme}://{http}");
        let _ = writeln!(text, "  Console           {scheme}://{http}/console");
    }

    let brokers = if grpc == GRPC_DEFAULT {
        String::new()
    } else {
        format!(" --brokers {grpc}")
    };

    text.push_str(match security.insecure_listen {
        _ if security.tls.is_some() || security.grpc.sasl => {
            "\nAdd TLS and login options to the commands below, to match the schemes that you gave the \
             listeners:\n--ca-cert for tls, --client-cert for mtls, --username for sasl \
             (docs/security.md).\n"
        }
        _ if has_table_login => "\nThe Redis or etcd listener needs a login. \n",
        true => "\nNo login is needed: anyone who can reach these addresses has full access.\n",
        false => "\nNo login is needed, so the broker listens on loopback only (see --insecure-listen).\n",
    });

    text.push_str("\nTry next, in another terminal:\n");
    if !makes_topics {
        let _ = writeln!(text, "  raftline topic create events{brokers}");
    }

    let _ = writeln!(text, "  seq 1000 | raftline produce events{brokers}");
    let _ = writeln!(
        text,
        "  raftline consume events --until-end -f '%p/%o %s\\n'{brokers}"
    );
    let _ = writeln!(text, "  raftline cluster status{brokers}");
    if let Some((_, address)) = kafka.first() {
        let _ = writeln!(text, "  kcat -b {address} -C -t events -e");
    }

    text.push_str(
        "\nCtrl-C stops the broker. Only warnings are logged here; --log-level info shows more.\n\n",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_loopback_instead_of_a_wildcard() {
        for (listener, shown) in [
            ("0.0.0.0:9292", "127.0.0.1:9292"),
            ("[::]:80", "[::1]:80"),
            ("10.0.0.0:9292", "10.0.0.0:9292"),
            ("broker:9292", "broker:9292"),
        ] {
            let ready = Ready {
                grpc: GRPC_DEFAULT.to_owned(),
                kafka: Vec::new(),
                http: Some(listener.to_owned()),
                etcd: None,
                redis: None,
            };

            let banner = text("d", &ready, true, &<_>::default(), false);
            assert!(banner.contains(&format!("http://{shown}\n")), "{banner}");
            assert!(
                banner.contains(&format!("http://{shown}/console\n")),
                "{banner}"
            );
        }
    }

    #[test]
    fn suggested_commands_use_the_actual_addresses() {
        let ready = |grpc: &str| Ready {
            grpc: grpc.to_owned(),
            kafka: vec![("PLAINTEXT".to_owned(), "127.0.0.1:9092".to_owned())],
            http: None,
            etcd: None,
            redis: None,
        };
        let usual = text("d", &ready("127.0.0.1:9192"), true, &<_>::default(), false);
        assert!(
            usual.contains("kcat -b 127.0.0.1:9092") && !usual.contains("--brokers"),
            "{usual}"
        );

        let other = text("d", &ready("127.0.0.1:7777"), true, &<_>::default(), false);
        assert!(
            other.contains("raftline produce events --brokers 127.0.0.1:7777\n"),
            "{other}"
        );
        assert!(!other.contains("topic create"), "{other}");

        let without = text("d", &ready("127.0.0.1:7777"), false, &<_>::default(), false);
        let made = without.find("topic create events --brokers");
        let used = without.find("produce events");
        assert!(
            made.is_some() && made < used,
            "the topic must be created before it is used: {without}"
        );
    }
}
