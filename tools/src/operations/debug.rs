//! `raftline debug bundle`: collects diagnostics for a bug report into one archive. The archive contains no records
//! from topics.

mod json;

use crate::support::global_options::GlobalOptions;
use crate::support::health::Health;
use crate::support::snapshot::take_snapshot;
use anyhow::Context as _;
use clap::Subcommand;
use flate2::write::GzEncoder;
use raftline_client::{Admin, NodeId};
use serde::Serialize;
use serde_json::json;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tokio::time::{Instant, timeout_at};

/// The subcommands of `raftline debug`.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Archive the brokers' logs, configuration and metrics, with topic, group, ACL and quota details.
    Bundle {
        /// Output file, which must not exist [default: raftline-TIME.tar.gz].
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
}

/// The files collected for a bug report, and a list of the items that could not be fetched. That list is archived too,
/// because it helps with the diagnosis.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, String)>,
    missing: Vec<String>,
}

/// Collects the diagnostics and writes the archive.
///
/// # Errors
/// No broker responded, or the archive cannot be written.
pub async fn run(
    common: &GlobalOptions,
    DebugCommand::Bundle { out }: DebugCommand,
) -> anyhow::Result<()> {
    let now = jiff::Timestamp::now();
    let name = format!("raftline-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = out.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let cannot = || format!("cannot write {} (--out sets this path)", path.display());

    // A temporary file is readable only by its owner.
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))
        .with_context(cannot)?;
    let admin = common.client().await?.admin();
    let mut bundle = Bundle::default();
    bundle.add_brokers(common, &admin).await?;

    if timeout_at(
        Instant::now() + common.timeout(),
        bundle.add_clients(&admin),
    )
    .await
    .is_err()
    {
        bundle.missing.push(
            "some ACLs, quotas and consumer groups were not collected, because the brokers \
            did not answer within \
         --timeout"
                .to_owned(),
        );
    }

    let missing: String = bundle
        .missing
        .iter()
        .map(|line| format!("missing: {line}\n"))
        .collect();
    bundle.files.push((
        "about.txt".to_owned(),
        format!(
            "Debug bundle created by raftline {} at {now}\n{missing}",
            env!("CARGO_PKG_VERSION")
        ),
    ));

    bundle
        .write(&mut file, &name, now.as_second().unsigned_abs())
        .with_context(cannot)?;
    file.persist_noclobber(&path)
        .map_err(|failed| failed.error)
        .with_context(cannot)?;

    let text = format!(
        "wrote {} files to {}. The archive contains names and addresses, but no records or secrets\n{missing}",
        bundle.files.len(),
        path.display()
    );

    common.print(
        &text,
        &json!({ "file": path.to_string_lossy(), "missing": bundle.missing }),
    )
}

impl Bundle {
    async fn add_brokers(&mut self, common: &GlobalOptions, admin: &Admin) -> anyhow::Result<()> {
        let sight = take_snapshot(admin, common.deadline()).await?;
        self.files
            .push(("health.txt".to_owned(), Health::of(&sight).report().text));
        self.files
            .push(("cluster.txt".to_owned(), described(&sight.metadata)));

        for (node, status) in &sight.nodes {
            self.add(
                &format!("broker-{node}/replicas.txt"),
                status.as_ref().map(described),
            );

            if status.is_ok() {
                self.add(
                    &format!("broker-{node}/metrics.txt"),
                    admin.node_metrics(NodeId(*node)).await,
                );

                let told = admin.node_diagnostics(NodeId(*node)).await;
                self.add(
                    &format!("broker-{node}/config.txt"),
                    told.as_ref().map(|it| it.config.clone()),
                );

                self.add(
                    &format!("broker-{node}/log.txt"),
                    told.map(|it| console::strip_ansi_codes(&it.log).into_owned()),
                );
            }
        }

        Ok(())
    }

    async fn add_clients(&mut self, admin: &Admin) {
        self.add(
            "acls.txt",
            admin.acls().await.map(json::acls).map(described),
        );
        let quotas = admin.quotas().await.map(json::quotas);
        self.add("quotas.txt", quotas.map(described));
        let groups = admin.groups(Vec::new(), Vec::new()).await;
        self.add("groups.txt", groups.as_ref().map(described));

        // Number the files, because a group's name could be an arbitrary path.
        for (nth, listed) in groups.unwrap_or_default().iter().enumerate() {
            let group = admin.describe_group(&listed.group).await.map(json::group);
            self.add(&format!("groups/{nth}.txt"), group.map(described));
        }
    }

    fn add(&mut self, name: &str, text: Result<String, impl Display>) {
        match text {
            Ok(text) => self.files.push((name.to_owned(), text)),
            Err(why) => self.missing.push(format!("{name}: {why}")),
        }
    }

    fn write(&self, file: impl Write, folder: &str, seconds: u64) -> io::Result<()> {
        let mut archive = tar::Builder::new(GzEncoder::new(file, flate2::Compression::default()));
        for (name, text) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(seconds);
            archive.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

/// Formats a value as indented JSON, including the fields that no other command prints.
fn described(value: impl Serialize) -> String {
    format!("{:#}\n", json!(value))
}
