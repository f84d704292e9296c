//! Finds the files that `-f` names, and reads each in its format.

use super::desired::Desired;
use super::limits::FILE_BYTES_MAX;
use super::node::{Node, json_reader, toml_reader, yaml_reader};
use crate::support::failure::{Code, require};
use crate::support::input;
use anyhow::Context as _;
use raftline_collections::Order;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The format of a topic file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    Yaml,
    Toml,
    Json,
}

impl Format {
    fn of(file: &Path) -> Option<Self> {
        match file.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// Returns the documents of a file that are not empty.
    pub(super) fn read(self, file: &Arc<str>, text: &str) -> anyhow::Result<Vec<Node>> {
        let mut documents = match self {
            _ if text.trim().is_empty() => Vec::new(),
            Self::Yaml => yaml_reader::read(file, text)?,
            Self::Toml => vec![toml_reader::read(file, text)?],
            Self::Json => vec![json_reader::read(file, text)?],
        };

        documents.retain(|it| !it.is_null() && !it.mapping().is_ok_and(|keys| keys.is_empty()));
        Ok(documents)
    }
}

/// Reads files, folders and stdin into one model. `format` applies where no extension names the format.
pub(super) fn read(paths: &[PathBuf], format: Option<Format>) -> anyhow::Result<Desired> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(files_in(path)?);
        } else {
            files.push(path.clone());
        }
    }

    let mut desired = Desired::default();
    for file in &files {
        let name: Arc<str> = input::name(file).into();
        let text = read_text(file)?;

        let guessed = if text.trim_start().starts_with('{') {
            Format::Json
        } else if text.lines().any(|line| line.starts_with("[[")) {
            Format::Toml
        } else {
            Format::Yaml
        };
        let format = Format::of(file).or(format).unwrap_or(guessed);

        // A failed command leaves an empty file behind, which must not count as applied.
        let documents = format.read(&name, &text)?;
        require!(
            !documents.is_empty(),
            Code::InvalidInput,
            "{name} is empty: add topics, groups, acls, quotas or schemas"
        );

        let folder = file.parent().unwrap_or(Path::new(""));
        for document in &documents {
            desired.add_document(document, folder)?;
        }
    }

    Ok(desired)
}

/// Reads and decodes a file or stdin of at most [`FILE_BYTES_MAX`].
pub(super) fn read_text(file: &Path) -> anyhow::Result<String> {
    let read = || -> anyhow::Result<String> {
        let source: Box<dyn io::Read> = if file.as_os_str() == input::STDIN {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(file)?)
        };

        let mut bytes = Vec::new();
        source
            .take(FILE_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)?;
        require!(
            bytes.len() <= FILE_BYTES_MAX,
            Code::InvalidInput,
            "it is larger than {} MiB: split it",
            FILE_BYTES_MAX >> 20
        );

        raftline_text::decode(&bytes)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error).into())
    };

    read().with_context(|| format!("cannot read {}", input::name(file)))
}

/// Lists a folder's topic files by name, without those of its subfolders.
fn files_in(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let cannot_read = || format!("cannot read {}", folder.display());

    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(cannot_read)? {
        let entry = entry.with_context(cannot_read)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();

        let is_skipped = name.starts_with('.') || name.ends_with(".schema.json") || path.is_dir();
        if !is_skipped && Format::of(&path).is_some() {
            files.push(path);
        }
    }

    require!(
        !files.is_empty(),
        Code::InvalidInput,
        "the folder {} has no file that ends in .yaml, .yml, .toml or .json",
        folder.display()
    );

    files.order();
    Ok(files)
}
