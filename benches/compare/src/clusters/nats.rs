//! Starts NATS with JetStream. The fsync interval is a server setting, so each interval needs its own cluster.

use super::{BROKERS, Cluster, Folders, address, install};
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
) -> anyhow::Result<Cluster> {
    let installed = folders
        .home
        .join(format!("systems/nats-v{}", options.nats_version));
    install(&[&"nats", &options.nats_version, &installed])?;

    let binary = installed.join("nats-server");
    let version = output_of(Command::new(&binary).arg("--version"))?;
    let ports = free_ports::<BROKERS>()?;
    let route_ports = free_ports::<BROKERS>()?;
    let routes = route_ports.map(|port| format!("nats://{}", address(port)));

    let mut processes = Vec::new();
    for node in 1..=BROKERS {
        let mut config = json!({
            "server_name": format!("node{node}"),
            "listen": address(ports[node - 1]),
            "jetstream": { "store_dir": folder.join(node.to_string()) },
            "cluster": { "name": "compare", "listen": address(route_ports[node - 1]), "routes": routes },
        });
        if kind == ClusterKind::NatsSync {
            config["jetstream"]["sync_interval"] = "always".into();
        }

        let file = folder.join(format!("{node}.conf"));
        std::fs::write(&file, serde_json::to_string_pretty(&config)?)?;
        processes.push(Process::start(
            Process::command(&binary).arg("-c").arg(file),
            folders.log(kind, node),
        )?);
    }

    Ok(Cluster {
        kind,
        version,
        ports,
        native_ports: None,
        folder,
        processes,
    })
}
