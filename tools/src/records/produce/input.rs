//! The input of `raftline produce`: files, stdin or a template, read on a background thread.

use super::template::{self, Template};
use super::text_lines::{JsonInput, LineContent, TextLines};
use crate::support::format::parse_delimiter;
use crate::support::input::{self, STDIN};
use crate::support::lines::Lines;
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
    pub(super) files: Vec<PathBuf>,
    /// Record delimiter: any text, with \n \r \t \0 \\ and \xHH as in C.
    #[arg(long, short = 'D', value_name = "TEXT", default_value = r"\n", value_parser = parse_delimiter, allow_hyphen_values = true)]
    delimiter: Bytes,
    /// Treat the input as raw bytes: keep a byte order mark, and do not check the text encoding or line endings. The
    /// input is still split at --delimiter.
    #[arg(long, conflicts_with_all = ["json", "schema"])]
    binary: bool,
    #[arg(long, value_name = "TEXT", value_parser = Template::parse, conflicts_with_all = ["files", "delimiter"], help = template::HELP)]
    template: Option<Template>,
    /// Number of lines to generate with --template.
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 1, requires = "template", conflicts_with_all = ["files", "delimiter"])]
    count: u64,
}

/// A line of input, or the failure to read it.
pub(super) struct InputLine {
    pub(super) bytes: io::Result<Bytes>,
    pub(super) position: LinePosition,
}

#[derive(Clone, Copy)]
pub(super) struct LinePosition {
    /// The index of the line's file among the command's file arguments.
    file: usize,
    /// The line number, counted from 1 in each file.
    line: u64,
}

impl InputArgs {
    /// Returns `line 3 of FILE`, or `line 3` if there is only stdin.
    pub(super) fn describe(&self, LinePosition { file, line }: LinePosition) -> String {
        match &self.files[..] {
            [only] if only.as_os_str() == STDIN => format!("line {line}"),
            files => format!("line {line} of {}", input::name(&files[file])),
        }
    }

    /// Returns true if input is split as text at `\n`, so that a CRLF line ending leaves a CR at the end of each line.
    pub(super) fn leaves_carriage_returns(&self) -> bool {
        !self.binary && self.delimiter == "\n"
    }

    /// Returns true if the lines are typed on a terminal, so that the user expects feedback on each.
    pub(super) fn is_typed(&self) -> bool {
        self.template.is_none() && self.files == [PathBuf::from(STDIN)] && io::stdin().is_terminal()
    }

    /// Reads the lines on a separate thread, because stdin blocks.
    pub(super) fn read_in_background(
        &self,
        content: LineContent,
    ) -> anyhow::Result<mpsc::Receiver<InputLine>> {
        let mut lines = self.lines(content)?;
        let (sender, receiver) = mpsc::channel(LINES_AHEAD);
        // The send fails once the command has stopped, which ends the thread.
        let read = move || lines.try_for_each(|line| sender.blocking_send(line));
        std::thread::Builder::new().name("lines".into()).spawn(read).context(
            "cannot start a thread to read the input. Check the free memory and the process limit (ulimit \
             -u). The system reported",
        )?;
        Ok(receiver)
    }

    fn lines(
        &self,
        content: LineContent,
    ) -> anyhow::Result<impl Iterator<Item = InputLine> + Send + use<>> {
        let mut sources: Vec<Box<dyn Iterator<Item = io::Result<Bytes>> + Send>> = Vec::new();
        if let Some(template) = self.template.clone() {
            sources.push(Box::new(
                (1..=self.count).map(move |count| Ok(template.fill(count).into())),
            ));
        }

        for file in self.files.iter().filter(|_| self.template.is_none()) {
            let mut source: Box<dyn Read + Send> = match file.as_os_str() == STDIN {
                true => Box::new(io::stdin()),
                false => Box::new(
                    File::open(file).with_context(|| format!("cannot read {}", file.display()))?,
                ),
            };
            if content == LineContent::Json {
                source = Box::new(JsonInput::new(source));
            }
            let lines = Lines::ending_in(self.delimiter.clone(), source);

            sources.push(match self.binary {
                true => Box::new(lines),
                false => Box::new(TextLines::new(lines, input::name(file), content)),
            });
        }

        Ok(sources.into_iter().enumerate().flat_map(|(file, lines)| {
            (1..).zip(lines).map(move |(line, bytes)| InputLine {
                bytes,
                position: LinePosition { file, line },
            })
        }))
    }
}

/// The number of lines read ahead of the producer.
pub(super) const LINES_AHEAD: usize = 1024;
