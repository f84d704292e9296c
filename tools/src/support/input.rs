//! Reads a whole text file, or stdin, for commands that take one, and asks for confirmations.

use crate::support::escape;
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::note;
use anyhow::Context as _;
use raftline_text as text;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

/// The error for JSON input whose first line is only the start of a document.
pub(crate) const ONE_OBJECT_PER_LINE: &str = "expected one JSON object per line: convert a JSON list with \
    `jq -c '.[]'`, or objects that span several lines with `jq -c .`";

/// The file name that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// Returns the name by which error messages refer to an input file or stdin.
pub(crate) fn name(file: &Path) -> String {
    if file.as_os_str() == STDIN {
        "stdin".to_owned()
    } else {
        file.display().to_string()
    }
}

/// Blocks until the input ends, and decodes it with [`text::decode`].
pub(crate) fn read_text(file: &Path) -> anyhow::Result<String> {
    let read = || anyhow::Ok(text::decode(&read_bytes(file)?)?);
    read().with_context(|| format!("cannot read {}", name(file)))
}

/// Blocks until the input ends.
pub(crate) fn read_bytes(file: &Path) -> io::Result<Vec<u8>> {
    if file.as_os_str() != STDIN {
        return std::fs::read(file);
    }

    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads the first line of stdin, without its line ending. Does not wait for the input to end, unless it is UTF-16.
pub(crate) fn read_line() -> anyhow::Result<String> {
    let mut stdin = io::stdin().lock();
    let mut bytes = Vec::new();
    io::BufRead::read_until(&mut stdin, b'\n', &mut bytes)?;
    if text::has_utf16_mark(&bytes) {
        stdin.read_to_end(&mut bytes)?;
    }
    let text = text::decode(&bytes).context("cannot read stdin")?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Reads the answer to a `[y/N]` question, and returns true for yes.
pub(crate) async fn read_yes_or_no() -> anyhow::Result<bool> {
    let answer = tokio::task::spawn_blocking(read_line).await??;
    Ok(["y", "yes"].contains(&&*answer.trim().to_ascii_lowercase()))
}

/// Returns true if a person can answer a question.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal()
}

/// Shows a question on the terminal, even if stderr goes to a pipe or a file.
fn show_question(text: &str) {
    let on_terminal = || {
        let mut terminal = File::options().write(true).open("/dev/tty")?;
        writeln!(terminal, "{}", escape::text(text))
    };

    if io::stderr().is_terminal() || on_terminal().is_err() {
        note(text);
    }
}

/// Returns true if a command must ask before it deletes data.
pub(crate) fn must_ask(common: &GlobalOptions) -> bool {
    !common.yes && has_terminal()
}

/// Shows what a command is about to delete, and fails unless the user agrees on a terminal.
pub(crate) async fn confirm_deletion(summary: &str) -> anyhow::Result<()> {
    confirm(summary, "nothing was deleted").await
}

/// Shows an irreversible change, and fails unless the user agrees on a terminal. The error starts with `outcome`.
pub(crate) async fn confirm(summary: &str, outcome: &str) -> anyhow::Result<()> {
    require!(
        has_terminal(),
        Code::NotConfirmed,
        "{outcome}, because there is no terminal on which to confirm: add --yes, or preview with --dry-run"
    );

    show_question(&format!(
        "{summary}\nThis cannot be undone. Continue? [y/N]"
    ));

    require!(
        read_yes_or_no().await?,
        Code::NotConfirmed,
        "{outcome}, because the answer was not y. To skip the question, add --yes"
    );

    Ok(())
}
