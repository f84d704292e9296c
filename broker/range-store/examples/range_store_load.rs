//! The node of the long check `tests/clients/library/range_store`. It serves the Unix socket `DIRECTORY.socket`, and
//! answers each line with a JSON object that has one of these fields:
//!
//! - `ok`: the result.
//! - `refused`: an error, after which a single write is not applied.
//! - `unknown`: an error, after which it may be applied.
//! - `wrong`: a mistake of the store, or of the request.
//!
//! If the file `kill-at-STEP` exists beside the directory, the first node to finish that step of a split deletes the
//! file and kills itself.

use anyhow::{Context, Result, bail, ensure};
use raftline_embed::Node;
use raftline_range_store::{Batch, Error, KeyRange, Options, RangeStore, Region, Scan, SplitStep};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, split_bytes, id, directory, addresses @ ..] = arguments.as_slice() else {
        bail!(
            "usage: range_store_load SPLIT_BYTES ID DIRECTORY (ADDRESS... | ADDRESS --join ADDRESS)"
        );
    };

    let builder = Node::builder(id.parse()?, directory);
    let builder = match addresses {
        [own, flag, other] if flag == "--join" => builder.listen(own).join(other),
        founders => builder.peers((1..).zip(founders)),
    };
    let node = Arc::new(raftline_range_store::register(builder).start().await?);

    let directory = PathBuf::from(directory);
    let socket = directory.with_extension("socket");
    let options = Options::default()
        .replicas(3)
        .split_bytes(split_bytes.parse()?)
        .moved_keys_retention(MOVED_KEYS_RETENTION)
        .on_split_step(move |step| die_if_requested(&directory, step));
    let store = RangeStore::open(&node, "load", options).await?;

    if socket.exists() {
        fs::remove_file(&socket)?;
    }
    let listener = UnixListener::bind(socket)?;
    println!("ready");

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, Arc::clone(&node), store.clone()));
        }
    });

    // The input ends with the script, also if that is killed.
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

fn die_if_requested(directory: &Path, step: SplitStep) {
    let request = directory.with_file_name(format!("kill-at-{step:?}"));

    if fs::remove_file(request).is_ok() {
        kill_process(getpid(), Signal::KILL).expect("a process may kill itself");
    }
}

async fn serve(mut stream: UnixStream, node: Arc<Node>, store: RangeStore) -> io::Result<()> {
    let (input, mut output) = stream.split();
    let mut lines = BufReader::new(input).lines();

    while let Some(line) = lines.next_line().await? {
        let answer = match Box::pin(execute(&node, &store, &line)).await {
            Ok(result) => json!({ "ok": result }),
            Err(error) => match error.downcast_ref::<Error>() {
                Some(Error::OutcomeUnknown(_)) => json!({ "unknown": error.to_string() }),
                Some(Error::Gap { .. } | Error::Overlap { .. }) | None => {
                    json!({ "wrong": error.to_string() })
                }
                Some(_) => json!({ "refused": error.to_string() }),
            },
        };

        output.write_all(format!("{answer}\n").as_bytes()).await?;
    }

    Ok(())
}

async fn execute(node: &Node, store: &RangeStore, line: &str) -> Result<Value> {
    let words: Vec<&str> = line.split(' ').collect();

    match words[..] {
        ["get", key] => {
            let value = store.get(key).await?.unwrap_or_default();
            return Ok(String::from_utf8(value)?.into());
        }
        ["swap", key, "", value] => {
            return Ok(store.compare_and_put(key, None, value).await?.into());
        }
        ["swap", key, expected, value] => {
            let expected = Some(expected.as_bytes());
            return Ok(store.compare_and_put(key, expected, value).await?.into());
        }
        ["regions"] => return Ok(store.regions().await?.iter().map(describe).collect()),
        ["metrics"] => return Ok(node.metrics().await.into()),
        ["steps"] => {
            let names = SplitStep::ALL.iter().map(|step| format!("{step:?}"));
            return Ok(names.collect());
        }
        ["put", key, value] => store.put(key, value).await?,
        ["delete", key] => store.delete(key).await?,
        ["split", key] => store.split_at(key).await?,
        ["fill", from, up_to] => {
            let mut batch = Batch::new();
            for number in from.parse::<u32>()?..up_to.parse()? {
                batch = batch.put(filler_key(number), filler_value(number));
            }
            store.write(batch).await?;
        }
        [direction @ ("scan" | "scan_reverse"), from, up_to] => {
            let from: u32 = from.parse()?;
            let up_to: u32 = up_to.parse()?;
            let range = KeyRange::new(filler_key(from), filler_key(up_to));

            if direction == "scan" {
                check_scan(store.scan(range), from..up_to).await?;
            } else {
                check_scan(store.scan_reverse(range), (from..up_to).rev()).await?;
            }
        }
        _ => bail!("unknown command: {line}"),
    }

    Ok(Value::Null)
}

/// Checks that the scan returns exactly these filler keys, which nobody changes. The writers' keys are longer.
async fn check_scan(mut scan: Scan, mut numbers: impl Iterator<Item = u32>) -> Result<()> {
    while let Some((key, value)) = scan.next().await? {
        if key.len() > FILLER_KEY_BYTES {
            continue;
        }

        let key = String::from_utf8(key)?;
        let number = numbers
            .next()
            .with_context(|| format!("the scan returned {key} after its last key"))?;
        ensure!(
            key == filler_key(number),
            "the scan returned {key} instead of {number}"
        );
        ensure!(
            value == filler_value(number).as_bytes(),
            "the scan returned a wrong value for {key}"
        );
    }

    if let Some(number) = numbers.next() {
        bail!("the scan ended before {number}");
    }

    Ok(())
}

fn describe(region: &Region) -> Value {
    json!({
        "start": String::from_utf8_lossy(&region.start),
        "bytes": region.bytes,
        "is_splitting": region.is_splitting,
    })
}

fn filler_key(number: u32) -> String {
    format!("{number:0FILLER_KEY_BYTES$}")
}

/// Returns a value that has 1 KiB together with its key.
fn filler_value(number: u32) -> String {
    filler_key(number).repeat(1024 / FILLER_KEY_BYTES - 1)
}

const FILLER_KEY_BYTES: usize = 8;

/// Short, so that the check also reaches the deletion of the moved keys.
const MOVED_KEYS_RETENTION: Duration = Duration::from_secs(1);
