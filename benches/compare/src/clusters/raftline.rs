//! Starts Raftline with its default settings.

use super::{BROKERS, Cluster, Environment, Folders, address};
use crate::certificates::Certificates;
use crate::options::Options;
use crate::processes::{Process, free_ports, output_of};
use crate::systems::ClusterKind;
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) fn start(
    kind: ClusterKind,
    options: &Options,
    folders: &Folders,
    folder: PathBuf,
    mut environment: Environment,
    flags: &[&str],
) -> anyhow::Result<Cluster> {
    let (given, subcommand) = match (&options.raftlined, &options.raftline) {
        _ if kind == ClusterKind::Baseline => (
            options.baseline.clone().context("--baseline is missing")?,
            None,
        ),
        (Some(raftlined), _) => (raftlined.clone(), None),
        (None, Some(raftline)) => (raftline.clone(), Some("broker")),
        (None, None) => (build(folders)?, None),
    };

    // Run a copy, so that a concurrent build cannot replace the binary. Its name matters: `raftlined` can be
    // a link to `raftline`, which then starts a broker without the subcommand.
    let name = match subcommand {
        Some(_) => "raftline",
        None => "raftlined",
    };
    let binary = folder.join(name);
    std::fs::copy(&given, &binary).with_context(|| format!("cannot read {}", given.display()))?;

    let version = output_of(Command::new(&binary).arg("--version"))?;
    let ports = free_ports::<BROKERS>()?;
    let native_ports = free_ports::<BROKERS>()?;
    let peer_ports = environment.delays.route(native_ports)?;
    let peers: Vec<String> = (1..)
        .zip(peer_ports)
        .map(|(node, port)| format!("--peer={node}={}", address(port)))
        .collect();

    let scheme = match environment.certificates {
        Some(_) => "tls://",
        None => "",
    };

    let mut processes = Vec::new();
    for node in 1..=BROKERS {
        let mut command = environment.delays.command(&binary, node)?;
        command
            .args(subcommand)
            .args(["--cluster=compare", &format!("--node-id={node}")])
            .args(&peers);
        command.arg("--data-dir").arg(folder.join(node.to_string()));
        command.args([
            format!("--grpc={scheme}{}", address(native_ports[node - 1])),
            format!("--kafka={scheme}{}", address(ports[node - 1])),
            // Once the cluster has formed, brokers reach each other at this address, and no longer at that of --peer.
            format!("--advertise-grpc={}", address(peer_ports[node - 1])),
        ]);

        if let Some(certificates) = &environment.certificates {
            command.arg("--tls-ca").arg(&certificates.ca);
            command.arg("--tls-cert").arg(&certificates.certificate);
            command.arg("--tls-key").arg(&certificates.key);
            command.args([
                "--peer-tls=required",
                "--peer-tls-name",
                Certificates::BROKER_NAME,
            ]);
        }

        command.args(flags);
        processes.push(Process::start(command, folders.log(kind, node))?);
    }

    let native_ports = Some(native_ports);
    Ok(Cluster {
        kind,
        version,
        ports,
        native_ports,
        folder,
        processes,
        environment,
    })
}

fn build(folders: &Folders) -> anyhow::Result<PathBuf> {
    let target = folders
        .home
        .parent()
        .context("the kit does not lie in a target directory")?;
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--release", "--bin", "raftlined", "--target-dir"])
        .arg(target);

    let status = cargo
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
        .status();
    ensure!(
        status.context("cannot run cargo")?.success(),
        "it cannot be built; RAFTLINED can name a binary"
    );

    Ok(target.join("release/raftlined"))
}
