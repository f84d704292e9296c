//! A range store on three processes. The program starts them, writes through a split and a killed leader, checks every
//! key and exits:
//!
//! ```text
//! Wrote 100 keys.
//! Wrote 100 keys while the store split into 2 regions.
//! Wrote 100 keys after killing the leader of the upper region.
//! Both remaining nodes return all 300 keys.
//! ```
//!
//! Each process is this program, with the arguments `ID DIRECTORY ADDRESS...`. It answers each line with one line.

use anyhow::{Context, Result, bail, ensure};
use raftline_embed::Node;
use raftline_range_store::{KeyRange, Options, RangeStore};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();

    match arguments.as_slice() {
        [_] => demonstrate(),
        [_, id, directory, addresses @ ..] => serve(id.parse()?, directory, addresses),
        _ => bail!("usage: range_store [ID DIRECTORY ADDRESS...]"),
    }
}

/// Runs one node until its input ends.
#[tokio::main]
async fn serve(id: u32, directory: &str, addresses: &[String]) -> Result<()> {
    let builder = Node::builder(id, directory).peers((1..).zip(addresses));
    let node = raftline_range_store::register(builder).start().await?;
    let store = RangeStore::open(&node, "users", Options::default().replicas(3)).await?;
    println!("ready");

    for line in io::stdin().lines() {
        println!("{}", execute(&store, &line?).await?);
    }

    Ok(node.shutdown().await?)
}

async fn execute(store: &RangeStore, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut answer = Vec::new();

    match words[..] {
        ["put", key, value] => store.put(key, value).await?,
        ["split", key] => store.split_at(key).await?,
        ["scan"] => {
            let mut scan = store.scan(KeyRange::all());
            while let Some((key, value)) = scan.next().await? {
                let pair = [key, value].join(&b'=');
                answer.push(String::from_utf8(pair)?);
            }
        }
        ["leaders"] => {
            for region in store.regions().await? {
                let leader = region.leader.context("a region has no leader")?;
                answer.push(leader.to_string());
            }
        }
        _ => bail!("type put KEY VALUE, split KEY, scan or leaders"),
    }

    Ok(answer.join(" "))
}

fn demonstrate() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let addresses = free_addresses()?;

    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(Process::start(id, directory.path(), &addresses)?);
    }
    for node in &mut nodes {
        node.read()?;
    }

    let mut expected = BTreeMap::new();
    write_round(&mut nodes[0], 0, &mut expected)?;
    println!("Wrote 100 keys.");

    nodes[1].send("split user-150")?;
    write_round(&mut nodes[0], 1, &mut expected)?;
    nodes[1].read()?;

    let leaders = nodes[1].ask("leaders")?;
    let (_, upper_leader) = leaders.split_once(' ').context("the store did not split")?;
    println!("Wrote 100 keys while the store split into 2 regions.");

    drop(nodes.remove(upper_leader.parse::<usize>()? - 1));
    write_round(&mut nodes[0], 2, &mut expected)?;
    println!("Wrote 100 keys after killing the leader of the upper region.");

    let pairs: Vec<String> = expected
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    for node in &mut nodes {
        let found = node.ask("scan")?;
        ensure!(found == pairs.join(" "), "a scan returned {found}");
    }
    println!("Both remaining nodes return all {} keys.", pairs.len());

    Ok(())
}

/// Writes every third key, so that each round reaches both regions.
fn write_round(
    node: &mut Process,
    round: usize,
    expected: &mut BTreeMap<String, usize>,
) -> Result<()> {
    for number in (round..300).step_by(3) {
        let key = format!("user-{number:03}");
        node.ask(&format!("put {key} {number}"))?;
        expected.insert(key, number);
    }

    Ok(())
}

fn free_addresses() -> io::Result<Vec<String>> {
    let listeners: io::Result<Vec<_>> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect();

    listeners?
        .iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect()
}

/// A node's process, which gets SIGKILL when this value is dropped.
struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Process {
    fn start(id: u32, directory: &Path, addresses: &[String]) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg(id.to_string())
            .arg(directory.join(id.to_string()))
            .args(addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().context("the node has no output")?);

        Ok(Self { child, output })
    }

    fn ask(&mut self, line: &str) -> Result<String> {
        self.send(line)?;
        self.read()
    }

    fn send(&mut self, line: &str) -> Result<()> {
        let input = self.child.stdin.as_mut().context("the node has no input")?;
        Ok(writeln!(input, "{line}")?)
    }

    fn read(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a node has ended");

        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
