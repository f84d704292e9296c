//! Reads a whole text file, or stdin, for commands that take one.

use anyhow::Context as _;
use raftline_security::text;
use std::io::{self, Read as _};
use std::path::Path;

/// The file name that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// Returns the name by which error messages refer to an input file or stdin.
pub(crate) fn name(file: &Path) -> String {
    if file.as_os_str() == STDIN { "stdin".to_owned() } else { file.display().to_string() }
}

/// Blocks until the input ends, and decodes it with [`text::decode`].
pub(crate) fn read_text(file: &Path) -> anyhow::Result<String> {
    let read = || {
        let mut bytes = Vec::new();
        if file.as_os_str() == STDIN {
            io::stdin().read_to_end(&mut bytes)?;
        } else {
            bytes = std::fs::read(file)?;
        }
        anyhow::Ok(text::decode(&bytes)?)
    };
    read().with_context(|| format!("cannot read {}", name(file)))
}

/// Reads the first line of stdin, without its line ending. Does not wait for the input to end.
pub(crate) fn read_line() -> anyhow::Result<String> {
    let (mut stdin, mut bytes) = (io::stdin().lock(), Vec::new());
    io::BufRead::read_until(&mut stdin, b'\n', &mut bytes)?;
    if bytes.starts_with(b"\xff\xfe") {
        // In UTF-16LE, the line feed has a second byte.
        stdin.read_to_end(&mut bytes)?;
    }
    let text = text::decode(&bytes).context("cannot read stdin")?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
