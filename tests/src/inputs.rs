//! Input for the end-to-end tests: real or generated log files, split into lines that join back to the same bytes.

use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// One file, split into lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// The name of the topic for this file.
    pub name: String,
    /// The bytes between line feeds, including carriage returns and empty lines. A final line feed is followed by an
    /// empty line, so that joining the lines restores the file.
    pub lines: Vec<Vec<u8>>,
}

impl Input {
    /// Splits `content` at line feeds.
    #[must_use]
    pub fn new(name: &str, content: &[u8]) -> Self {
        let lines = content
            .split(|byte| *byte == b'\n')
            .map(<[u8]>::to_vec)
            .collect();
        Self {
            name: name.to_owned(),
            lines,
        }
    }

    /// Joins the lines into the original file.
    #[must_use]
    pub fn content(&self) -> Vec<u8> {
        self.lines.join(&b'\n')
    }
}

/// The environment variable that names the directory of the Loghub sample log files. Without it, they are looked for
/// next to the workspace directory.
pub const FOLDER_VARIABLE: &str = "RAFTLINE_LOGHUB";

/// Reads the Loghub sample files, or returns `None` if there are none.
#[must_use]
pub fn loghub() -> Option<Vec<Input>> {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/data/loghub");
    let folder = std::env::var_os(FOLDER_VARIABLE).map_or(beside, PathBuf::from);
    let mut paths: Vec<PathBuf> = std::fs::read_dir(folder)
        .ok()?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();

    let inputs: Vec<Input> = paths
        .iter()
        .filter_map(|path| {
            Some(Input::new(
                path.file_stem()?.to_str()?,
                &std::fs::read(path).ok()?,
            ))
        })
        .collect();
    (!inputs.is_empty()).then_some(inputs)
}

/// Generates log files from a seed. They include CR LF endings, bare carriage returns, invalid UTF-8, very long and
/// empty lines, a file without a final line feed, and an empty file.
#[must_use]
pub fn generated(seed: u64) -> Vec<Input> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut inputs: Vec<Input> = (0..14)
        .map(|file| {
            let mut content = Vec::new();
            for line in 0..rng.random_range(200..=600) {
                generate_line(&mut rng, file, line, &mut content);
            }
            if file == 3 {
                content.pop();
            }
            Input::new(&format!("generated-{file}"), &content)
        })
        .collect();

    inputs.push(Input::new("generated-empty", b""));
    inputs.push(Input::new("generated-blank", b"\n\n\r\n\r\r\n\n"));
    inputs
}

fn generate_line(rng: &mut StdRng, file: u64, line: u64, content: &mut Vec<u8>) {
    match rng.random_range(0..=19) {
        0 => {}
        1 => content.extend_from_slice(b"progress 10%\rprogress 50%\rdone"),
        2 => {
            let count = rng.random_range(1..=200);
            content.extend([0xff, 0xfe, 0x00, 0xc3].into_iter().cycle().take(count));
        }
        3 if line.is_multiple_of(7) => {
            let long = rng.random_range(20_000..=200_000);
            content.extend(std::iter::repeat_n(b'x', long));
        }
        _ => {
            let words = format!(
                "2024-01-01 00:00:{:02} file {file} line {line} value {}",
                line % 60,
                rng.random::<u64>()
            );
            content.extend_from_slice(words.as_bytes());
        }
    }

    content.extend_from_slice(if file % 3 == 1 { b"\r\n" } else { b"\n" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_the_lines_restores_the_file() {
        for content in [&b""[..], b"\n", b"a\r\n\rb\n\n", b"no end", b"\xff\xfe\n"] {
            assert_eq!(Input::new("x", content).content(), content);
        }
    }

    #[test]
    fn generated_files_cover_all_edge_cases_and_are_deterministic() {
        let inputs = generated(1);
        assert_eq!(inputs.len(), 16);
        let lines = || inputs.iter().flat_map(|input| &input.lines);
        assert!(lines().any(|line| line.ends_with(b"\r")));
        assert!(lines().any(|line| line.len() > 20_000));
        assert!(lines().any(Vec::is_empty));
        assert!(lines().any(|line| std::str::from_utf8(line).is_err()));
        assert_eq!(inputs, generated(1), "the same seed, the same files");
    }
}
