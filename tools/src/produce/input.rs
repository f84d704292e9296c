//! Where the lines of `raftline produce` come from.

use super::template::{self, Template};
use crate::format::parse_delimiter;
use crate::lines::Lines;
use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;
use tokio::sync::mpsc;

#[derive(Debug, Args)]
pub(super) struct InputArgs {
    /// Files to read; `-` is stdin.
    #[arg(default_value = STDIN)]
    files: Vec<PathBuf>,
    /// What ends a line: any text, with \n \r \t \0 \\ and \xHH as in C.
    #[arg(long, short = 'D', value_name = "TEXT", default_value = r"\n", value_parser = parse_delimiter, allow_hyphen_values = true)]
    delimiter: Bytes,
    #[arg(long, value_name = "TEXT", value_parser = Template::parse, conflicts_with_all = ["files", "delimiter"], help = template::HELP)]
    template: Option<Template>,
    /// How many lines --template makes.
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 1, requires = "template", conflicts_with_all = ["files", "delimiter"])]
    count: u64,
}

impl InputArgs {
    /// Whether a person writes the lines, and waits to see what becomes of each.
    pub(super) fn is_typed(&self) -> bool {
        self.template.is_none() && self.files == [PathBuf::from(STDIN)] && io::stdin().is_terminal()
    }

    /// Reads on a thread of its own: stdin blocks.
    pub(super) fn read_in_background(&self) -> anyhow::Result<mpsc::Receiver<io::Result<Bytes>>> {
        let (mut lines, (sender, receiver)) = (self.lines()?, mpsc::channel(LINES_AHEAD));
        // Nobody wants more lines after a failure.
        let read = move || lines.try_for_each(|line| sender.blocking_send(line));
        std::thread::Builder::new().name("lines".into()).spawn(read).context("cannot start a thread")?;
        Ok(receiver)
    }

    fn lines(&self) -> anyhow::Result<Box<dyn Iterator<Item = io::Result<Bytes>> + Send>> {
        if let Some(template) = self.template.clone() {
            return Ok(Box::new((1..=self.count).map(move |count| Ok(template.fill(count).into()))));
        }
        let mut sources = Vec::new();
        for file in &self.files {
            let source: Box<dyn Read + Send> = match file.as_os_str() == STDIN {
                true => Box::new(io::stdin()),
                false => {
                    Box::new(File::open(file).with_context(|| format!("cannot read {}", file.display()))?)
                }
            };
            sources.push(Lines::ending_in(self.delimiter.clone(), source));
        }
        Ok(Box::new(sources.into_iter().flatten()))
    }
}

const STDIN: &str = "-";

/// Lines read ahead of the producer.
const LINES_AHEAD: usize = 1024;
