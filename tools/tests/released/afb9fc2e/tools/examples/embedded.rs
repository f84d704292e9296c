//! Starts a broker inside this program, counts the program's runs in a table, and stops the broker.
//!
//! `cargo run -p raftline-tools --example embedded [DATA_DIR]`

use anyhow::{Context, Result, bail};
use raftline_broker::config::{self, Config, Invocation};
use raftline_broker::server::serve_and_notify;
use raftline_broker::shutdown::Stop;
use raftline_client::{Client, ClientConfig, ErrorCode, NewTable};
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use tokio::sync::oneshot;

#[tokio::main]
async fn main() -> Result<()> {
    match std::env::args_os().nth(1) {
        Some(data_dir) => run(data_dir.as_ref(), &mut io::stdout()).await,
        None => run(tempfile::tempdir()?.path(), &mut io::stdout()).await,
    }
}

async fn run(data_dir: &Path, out: &mut impl Write) -> Result<()> {
    let stop = Stop::default();
    let (sender, address) = oneshot::channel();
    let broker = tokio::spawn(serve_and_notify(
        configure(data_dir)?,
        stop.clone(),
        move |ready| {
            let _ = sender.send(ready.grpc.clone());
        },
    ));

    // A broker that fails to start drops the sender. Its task then returns the cause.
    let used = match address
        .await
        .context("the broker stopped before it was ready")
    {
        Ok(address) => Box::pin(use_table(&address, out)).await,
        Err(error) => Err(error),
    };

    // Wait for the broker even after an error, so that it flushes its logs and unlocks the data directory.
    stop.graceful.cancel();
    broker.await??;
    writeln!(out, "The broker has stopped.")?;
    used
}

/// Builds the configuration from the same flags that `raftlined` takes. Port 0 selects a free port.
fn configure(data_dir: &Path) -> Result<Config> {
    let flags = [
        "raftlined",
        "--node-id=1",
        "--cluster=embedded",
        "--grpc=127.0.0.1:0",
        "--data-dir",
    ];

    match config::parse(
        flags
            .map(OsString::from)
            .into_iter()
            .chain([data_dir.into()]),
    )? {
        Invocation::Run(config) => Ok(*config),
        Invocation::Check(_) | Invocation::Print { .. } => {
            bail!("these flags do not start a broker")
        }
    }
}

async fn use_table(address: &str, out: &mut impl Write) -> Result<()> {
    let client = Client::connect([address], ClientConfig::default()).await?;
    match client
        .admin()
        .create_table(&NewTable::new("settings"))
        .await
    {
        Ok(()) => writeln!(out, "Created table settings.")?,
        Err(error) if error.code() == Some(ErrorCode::TopicExists) => {}
        Err(error) => return Err(error.into()),
    }

    let table = client.table("settings");
    table.put("greeting", "hello").await?;
    let greeting = table
        .get("greeting")
        .await?
        .context("the key greeting is missing")?;
    writeln!(
        out,
        "greeting = {}",
        String::from_utf8_lossy(&greeting.value)
    )?;

    let runs = table.increment("runs", 1).await?;
    Ok(writeln!(out, "runs = {runs}")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    async fn output_of(data_dir: &Path) -> Result<String> {
        let mut out = Vec::new();
        tokio::time::timeout(Duration::from_secs(120), Box::pin(run(data_dir, &mut out))).await??;
        Ok(String::from_utf8(out)?)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_second_run_finds_the_table_of_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let first =
            "Created table settings.\ngreeting = hello\nruns = 1\nThe broker has stopped.\n";
        assert_eq!(output_of(dir.path()).await.unwrap(), first);
        let second = "greeting = hello\nruns = 2\nThe broker has stopped.\n";
        assert_eq!(output_of(dir.path()).await.unwrap(), second);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failed_start_returns_the_brokers_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = output_of(file.path()).await.unwrap_err();
        assert!(
            error.is::<raftline_broker::server::ServeError>(),
            "{error:#}"
        );
    }
}
