//! A directory as a bucket, and the commands that its tests share.

use super::{Broker, files_below};
use raftline_wait::eventually;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The options of a topic whose records leave the disk right after their upload.
pub const TIERED: &str =
    "-p 1 -c remote.storage.enable=true -c local.retention.ms=1 -c remote.copy.lag.ms=1";

/// A temporary directory.
pub struct Bucket(tempfile::TempDir);

impl Bucket {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn url(&self) -> &str {
        self.path().to_str().unwrap()
    }

    /// Returns the flags of a broker that takes backups only on request, and whose retention reacts quickly.
    pub fn flags(&self) -> [&str; 6] {
        [
            "--bucket",
            self.url(),
            "--backup-interval-ms",
            "0",
            "--cleanup-interval-ms",
            "100",
        ]
    }

    /// Returns the objects with this extension, by their age.
    pub fn objects(&self, extension: &str) -> Vec<PathBuf> {
        let mut files = files_below(self.path());
        files.retain(|file| file.extension().is_some_and(|found| found == extension));
        files.sort_by_key(|file| file.metadata().and_then(|found| found.modified()).ok());
        files
    }

    /// Returns the object of batches that has this text.
    pub fn object_with(&self, text: &str) -> PathBuf {
        let has_text = |file: &PathBuf| {
            let bytes = std::fs::read(file).unwrap();
            bytes
                .windows(text.len())
                .any(|window| window == text.as_bytes())
        };
        self.objects("batches")
            .into_iter()
            .find(has_text)
            .expect(text)
    }
}

impl Broker {
    /// Runs a command line that must succeed, and returns its JSON.
    #[track_caller]
    pub fn line(&self, line: &str) -> Value {
        self.json(&words(line), b"")
    }

    /// Runs a command line that must exit with `status`, and returns its JSON.
    #[track_caller]
    pub fn line_exiting(&self, line: &str, status: i32) -> Value {
        let output = self.run(&words(&format!("{line} -o json")), b"");
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Produces one uncompressed record.
    pub fn append(&self, topic: &str, value: &str) {
        self.ok(
            &["produce", topic, "--compression", "none"],
            format!("{value}\n").as_bytes(),
        );
    }

    /// Returns a topic's committed values, separated by spaces.
    pub fn values(&self, topic: &str) -> String {
        let text = self.text(
            &[
                "consume",
                topic,
                "--until-end",
                "--isolation",
                "read-committed",
            ],
            b"",
        );
        Vec::from_iter(text.lines()).join(" ")
    }

    /// Waits until the records of a topic's first partition below `offset` are only in the bucket.
    pub fn until_remote(&self, topic: &str, offset: u64) {
        eventually("local retention", || {
            let topic = self.line(&format!("topic describe {topic}"));
            (topic["uploads"][0]["local_start_offset"] == offset)
                .then_some(())
                .ok_or(topic)
        });
    }

    /// Waits until the health has a warning with this code, and returns its message.
    pub fn until_warning(&self, code: &str) -> String {
        eventually(code, || warning(&self.healthy_report(), code))
    }

    /// Starts a broker on the directory that `cluster restore` with these options writes. Also returns its report.
    #[track_caller]
    pub fn restored(bucket: &Bucket, options: &str, status: i32) -> (Self, Value) {
        let mut broker = Self::unstarted();
        let to = broker.data().join("restored");
        let line = format!(
            "cluster restore --from-bucket {} --nodes 1 --to {} {options}",
            bucket.url(),
            to.display()
        );
        let report = broker.line_exiting(&line, status);

        std::fs::rename(to.join("node-1"), broker.data().join("data")).unwrap();
        let name = ["--cluster", report["cluster_name"].as_str().unwrap()];
        broker.start_again(&[&bucket.flags()[..], &name].concat());
        (broker, report)
    }
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Returns the messages of the health's warnings with this code, or else the whole health.
pub fn warning(health: &Value, code: &str) -> Result<String, Value> {
    let details = health["warning_details"].as_array().into_iter().flatten();
    let found = details.filter(|warning| warning["code"] == code);
    let messages: Vec<&str> = found
        .filter_map(|warning| warning["message"].as_str())
        .collect();

    if messages.is_empty() {
        Err(health.clone())
    } else {
        Ok(messages.join("\n"))
    }
}

/// Copies a directory's contents into another, which need not exist.
pub fn copy_directory(from: &Path, to: &Path) {
    let status = Command::new("cp")
        .arg("-R")
        .arg(from.join("."))
        .arg(to)
        .status()
        .unwrap();
    assert!(status.success());
}
