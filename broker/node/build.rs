//! Gives the crate its version text, which includes the commit in a release build from a git checkout of Raftline.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = commit();
    let suffix = commit
        .as_ref()
        .map(|commit| format!(" ({commit})"))
        .unwrap_or_default();
    println!(
        "cargo::rustc-env=RAFTLINE_BUILD_VERSION={}{suffix}",
        env!("CARGO_PKG_VERSION")
    );

    println!(
        "cargo::rustc-env=RAFTLINE_BUILD_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
}

fn commit() -> Option<String> {
    // With the id in debug builds, every commit would compile this crate and its dependents again.
    if std::env::var("PROFILE").ok()? != "release" {
        return None;
    }

    // The sources may have been unpacked inside another project's repository.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "broker/node/")?;

    // Git appends to the reflog of HEAD at every commit and checkout.
    let watched = ["HEAD", "logs/HEAD"].map(|name| git(&["rev-parse", "--git-path", name]));
    for path in watched
        .iter()
        .flatten()
        .filter(|path| Path::new(path).exists())
    {
        println!("cargo::rerun-if-changed={path}");
    }

    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
