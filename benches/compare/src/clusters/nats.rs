//! Starts NATS with JetStream. The fsync interval is a server setting, so each interval needs its own cluster.

use super::{BROKERS, Cluster, Environment, Folders, address, install};
use crate::options::Options;
use crate::processes::{Process, free_ports, output_of};
use crate::systems::ClusterKind;
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;

pub(super) fn start(
    kind: ClusterKind,
    options: &Options,
    folders: &Folders,
    folder: PathBuf,
    mut environment: Environment,
) -> anyhow::Result<Cluster> {
    let installed = folders
        .home
        .join(format!("systems/nats-v{}", options.nats_version));
    install(&[&"nats", &options.nats_version, &installed])?;

    let binary = installed.join("nats-server");
    let version = output_of(Command::new(&binary).arg("--version"))?;
    let ports = free_ports::<BROKERS>()?;
    let route_ports = free_ports::<BROKERS>()?;
    let peer_ports = environment.delays.route(route_ports)?;
    let routes = peer_ports.map(|port| format!("nats://{}", address(port)));

    let mut processes = Vec::new();
    for node in 1..=BROKERS {
        let mut config = json!({
            "server_name": format!("node{node}"),
            "listen": address(ports[node - 1]),
            "jetstream": { "store_dir": folder.join(node.to_string()) },
            "cluster": { "name": "compare", "listen": address(route_ports[node - 1]), "routes": routes },
        });
        // Servers also connect to the addresses that others announce, which must not bypass the relay.
        config["cluster"]["advertise"] = address(peer_ports[node - 1]).into();

        if let Some(certificates) = &environment.certificates {
            config["tls"] = json!({
                "ca_file": certificates.ca,
                "cert_file": certificates.certificate,
                "key_file": certificates.key,
            });
            config["cluster"]["tls"] = config["tls"].clone();
        }
        if kind == ClusterKind::NatsSync {
            config["jetstream"]["sync_interval"] = "always".into();
        }

        let file = folder.join(format!("{node}.conf"));
        std::fs::write(&file, serde_json::to_string_pretty(&config)?)?;

        let mut command = environment.delays.command(&binary, node)?;
        command.arg("-c").arg(file);
        processes.push(Process::start(command, folders.log(kind, node))?);
    }

    Ok(Cluster {
        kind,
        version,
        ports,
        native_ports: None,
        folder,
        processes,
        environment,
    })
}
