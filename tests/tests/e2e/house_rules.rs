//! Checks on the workspace's own sources that neither the compiler nor Clippy can make: the direction of dependencies, which crates
//! stay pure, and that public items are documented.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftline_tests::mutations;
use toml::Table;

/// Each crate's folder and layer. A crate may depend only on crates of lower layers.
const LAYERS: [(&str, u8); 46] = [
    ("storage/platform", 0),
    ("tests/wait", 0),
    ("proto/model", 0),
    ("proto/text", 0),
    ("storage/collections", 1),
    ("proto", 1),
    ("broker/formats/schemas", 2),
    ("proto/security", 2),
    ("raft", 2),
    ("storage", 2),
    ("broker/formats/kafka", 2),
    ("broker/machines/lua", 2),
    ("broker/core/common", 2),
    ("broker/shard", 3),
    ("broker/core/http-client", 3),
    ("broker/formats/codec", 3),
    ("client", 3),
    ("broker/transfers/kafka-client", 4),
    ("broker/transfers/balancer", 4),
    ("broker/transfers/redrive", 4),
    ("broker/machines/runtime", 4),
    ("broker/core/identity", 4),
    ("broker/machines/coordinators", 5),
    ("broker/core/config", 6),
    ("broker/core/executor", 6),
    ("broker/core/engine", 7),
    ("broker/transfers/tiering", 7),
    ("broker/transfers/bucket", 8),
    ("broker/core/peer", 8),
    // Above the engine, so that a change to a table does not rebuild the engine.
    ("broker/machines/tables", 8),
    ("broker/machines/applications", 8),
    ("tests/sim", 9),
    ("broker/services", 9),
    ("broker/admin", 10),
    ("broker/links", 11),
    ("broker/api/listener", 11),
    ("broker/api/grpc", 12),
    ("broker/api/http", 12),
    ("broker/api/kafka", 12),
    ("broker/api/redis", 12),
    ("broker/node", 13),
    ("broker/embed", 14),
    ("tests", 15),
    ("broker/range-store", 15),
    ("tools", 16),
    ("benches", 15),
];

/// Crates that may depend only on the listed workspace crates, although their layer would allow more. All may use
/// `raftline-collections`.
const RESTRICTED: [(&str, &[&str]); 8] = [
    ("proto/security", &["raftline-proto", "raftline-text"]),
    ("broker/machines/lua", &["raftline-proto"]),
    (
        "client",
        &["raftline-proto", "raftline-security", "raftline-wait"],
    ),
    ("broker/shard", &["raftline-proto", "raftline-raft"]),
    (
        "broker/transfers/balancer",
        &["raftline-proto", "raftline-shard"],
    ),
    (
        "broker/machines/runtime",
        &["raftline-proto", "raftline-shard"],
    ),
    (
        "broker/machines/coordinators",
        &["raftline-proto", "raftline-shard", "raftline-machines"],
    ),
    (
        "broker/machines/tables",
        &["raftline-proto", "raftline-shard", "raftline-machines"],
    ),
];

/// The layering of the top-level modules within one crate.
struct ModuleLayers {
    sources: &'static str,
    /// Each layered module, and the layered modules that it may use.
    layers: &'static [(&'static str, &'static [&'static str])],
    /// Modules that every layer may use, and that use no layer.
    shared: &'static [&'static str],
}

const MODULE_LAYERS: [ModuleLayers; 4] = [
    ModuleLayers {
        sources: "broker/shard/src",
        layers: &[
            ("group", &[]),
            ("controller", &["group"]),
            ("partition", &["group", "controller"]),
            ("kind", &["group", "controller", "partition"]),
            ("replica", &["group", "controller", "partition", "kind"]),
            (
                "shard",
                &["group", "controller", "partition", "kind", "replica"],
            ),
        ],
        shared: &[
            "clock_skew",
            "config",
            "deadlines",
            "group_ranges",
            "heartbeat",
            "image",
            "limits",
            "old_formats",
            "pacer",
            "peers",
            "topic_configs",
            "types",
        ],
    },
    ModuleLayers {
        sources: "broker/machines/runtime/src",
        layers: &[("machine", &[]), ("runtime", &["machine"]), ("links", &[])],
        shared: &["footprint", "history", "limits", "progress"],
    },
    ModuleLayers {
        sources: "broker/machines/coordinators/src",
        layers: &[
            ("consumer_groups", &[]),
            ("shares", &[]),
            ("transactions", &[]),
        ],
        shared: &["fields"],
    },
    ModuleLayers {
        sources: "broker/machines/tables/src",
        layers: &[("tables", &[]), ("redis", &["tables"])],
        shared: &[],
    },
];

/// Pure crates, with the only outside dependencies that they may have. Neither they nor these use the standard library.
const PURE: [(&str, &[&str]); 7] = [
    ("raft", &[]),
    ("broker/shard", &["rpds", "smallvec"]),
    ("broker/transfers/balancer", &[]),
    ("broker/machines/runtime", &["bytes"]),
    ("broker/machines/applications", &["bytes"]),
    (
        "broker/machines/coordinators",
        &["bytes", "regex-automata", "regex-syntax"],
    ),
    (
        "broker/machines/tables",
        &["bytes", "lexical-write-float", "prost"],
    ),
];

/// The only files that may hold unsafe code.
const UNSAFE_FILES: [&str; 3] = [
    "storage/platform/src/ffi.rs",
    "storage/src/map.rs",
    "broker/core/common/src/allocator.rs",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests are a folder of the workspace")
        .to_owned()
}

fn manifest(folder: &str) -> Table {
    let path = root().join(folder).join("Cargo.toml");
    let text =
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse()
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Names of a manifest's dependencies in these tables, with how they are declared.
fn dependencies(manifest: &Table, tables: &[&str]) -> BTreeMap<String, toml::Value> {
    let of = |table: &&str| {
        manifest
            .get(*table)
            .and_then(|table| table.as_table())
            .cloned()
            .unwrap_or_default()
    };
    tables.iter().flat_map(of).collect()
}

/// Every source file of ours.
fn sources() -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = LAYERS
        .iter()
        .map(|(folder, _)| root().join(folder))
        .collect();
    let mut files = Vec::new();

    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the workspace") {
            let path = entry.expect("a readable folder").path();
            let name = path
                .file_name()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default();

            if path.is_dir() && name != "target" && name != "generated" && !name.starts_with('.') {
                folders.push(path);
            } else if name.ends_with(".rs") && !files.contains(&path) {
                files.push(path);
            }
        }
    }

    files.sort();
    files
}

/// Lines that match, as `file:line: text`.
fn lines_where(files: &[PathBuf], matches: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for path in files {
        let text = fs::read_to_string(path).expect("a readable source");
        let shown = path
            .strip_prefix(root())
            .unwrap_or(path)
            .display()
            .to_string();
        let hits = text.lines().enumerate().filter(|(_, line)| matches(line));
        found.extend(hits.map(|(number, line)| format!("{shown}:{}: {}", number + 1, line.trim())));
    }

    found
}

/// Returns the names of the workspace crates that the crate in `folder` depends on, also in its tests.
fn workspace_dependencies(folder: &str) -> Vec<String> {
    let manifest = manifest(folder);
    let mut all = dependencies(&manifest, &["dev-dependencies"]);
    // The tests of every layer start their brokers with this crate's fixture.
    all.remove("raftline-tests");
    all.extend(dependencies(
        &manifest,
        &["dependencies", "build-dependencies"],
    ));

    all.into_keys()
        .filter(|name| name.starts_with("raftline"))
        .collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let name = |folder| {
        manifest(folder)["package"]["name"]
            .as_str()
            .expect("a name")
            .to_owned()
    };
    let layers: BTreeMap<String, u8> = LAYERS.map(|(folder, layer)| (name(folder), layer)).into();

    for (folder, layer) in LAYERS {
        let only = RESTRICTED
            .iter()
            .find(|(restricted, _)| *restricted == folder)
            .map(|(_, only)| *only);

        for dependency in workspace_dependencies(folder) {
            let is_listed = dependency == "raftline-collections"
                || only.is_none_or(|only| only.contains(&dependency.as_str()));
            assert!(
                layers[&dependency] < layer && is_listed,
                "{folder} must not depend on {dependency}"
            );

            let is_api = folder.starts_with("broker/api/");
            let is_engine = ["raftline-engine", "raftline-executor"].contains(&dependency.as_str());
            assert!(
                !(is_api && is_engine),
                "{folder} must reach {dependency} through the services"
            );

            let is_client = dependency == "raftline-client";
            // The library re-exports the client, for the tables, locks and topics of an embedded node.
            let is_broker = folder.starts_with("broker/") && folder != "broker/embed";
            assert!(
                !(is_broker && is_client),
                "{folder} must not use the client"
            );
        }
    }
}

#[test]
fn the_simulator_does_not_depend_on_tokio() {
    let arguments = "tree --offline --package raftline-sim --edges normal --prefix none".split(' ');
    let tree = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        tree.status.success(),
        "{}",
        String::from_utf8_lossy(&tree.stderr)
    );

    let tree = String::from_utf8_lossy(&tree.stdout);
    assert!(
        tree.contains("raftline-executor ") && !tree.contains("tokio "),
        "{tree}"
    );
}

/// Returns the top-level modules that a line in `module` refers to, through `crate::` or `super::`.
fn modules_named<'a>(line: &'a str, module: &[&'a str]) -> Vec<&'a str> {
    let code = line.split("//").next().unwrap_or_default();
    let first = |path: &'a str| {
        path.split(|next: char| next != '_' && !next.is_alphanumeric())
            .next()
    };

    let mut named: Vec<&str> = code.split("crate::").skip(1).filter_map(first).collect();
    for (at, _) in code.match_indices("super::") {
        let before = &code[..at];
        if before.ends_with("super::") {
            continue;
        }

        let after = code[at..].trim_start_matches("super::");
        let ups = (code.len() - at - after.len()) / "super::".len();
        named.extend(match module.len().checked_sub(ups) {
            Some(0) => first(after),
            Some(_) => module.first().copied(),
            None => None,
        });
    }

    named
}

#[test]
fn paths_are_followed_to_their_module() {
    let named = |line| modules_named(line, &["doors", "grpc", "fetch"]);
    assert_eq!(named("use crate::engine::view;"), ["engine"]);
    assert_eq!(named("use super::errors;"), ["doors"]);
    assert_eq!(
        named("let found = super::super::super::services::gate::ask(crate::peer::Peers);"),
        ["peer", "services"]
    );
    assert_eq!(named("// crate::engine"), [""; 0]);
}

#[test]
fn modules_use_only_lower_layers() {
    let mut wrong = Vec::new();
    let mut unknown = Vec::new();
    for ModuleLayers {
        sources: folder,
        layers,
        shared,
    } in MODULE_LAYERS
    {
        let folder = root().join(folder);
        for path in sources()
            .into_iter()
            .filter(|path| path.starts_with(&folder))
        {
            let relative = path
                .strip_prefix(&folder)
                .expect("it is inside")
                .with_extension("");
            let module: Vec<&str> = relative.iter().filter_map(|part| part.to_str()).collect();
            let own = module[0];
            if own == "lib" {
                continue;
            }

            let below = layers
                .iter()
                .find(|(layer, _)| *layer == own)
                .map(|(_, below)| *below);
            if below.is_none() && !shared.contains(&own) {
                unknown.push(path.clone());
            }

            let forbidden = |named: &str| {
                let is_layer = layers.iter().any(|(layer, _)| *layer == named);
                is_layer && named != own && !below.is_some_and(|below| below.contains(&named))
            };

            // A grouped import would hide its modules from this test.
            wrong.extend(lines_where(std::slice::from_ref(&path), |line| {
                line.contains("use crate::{")
                    || modules_named(line, &module).into_iter().any(forbidden)
            }));
        }
    }

    assert!(
        wrong.is_empty(),
        "a module uses a higher layer, or groups its `crate::` imports: {wrong:#?}"
    );
    assert!(
        unknown.is_empty(),
        "add these modules to MODULE_LAYERS: {unknown:#?}"
    );
}

#[test]
fn services_do_not_use_the_apis_message_types() {
    let folder = root().join("broker/services/src");
    // The memory budgets depend on the size limits of the protocols.
    let is_service = |path: &PathBuf| path.starts_with(&folder) && !path.ends_with("limits.rs");
    let files: Vec<PathBuf> = sources().into_iter().filter(is_service).collect();
    let found = lines_where(&files, |line| {
        let code = line.split("//").next().unwrap_or_default();
        ["proto::api", "proto::peer", "raftline_kafka"]
            .iter()
            .any(|path| code.contains(path))
    });
    assert!(!files.is_empty() && found.is_empty(), "{found:#?}");
}

#[test]
fn kafka_handlers_do_not_use_the_dispatcher_or_the_connection() {
    let folder = root().join("broker/api/kafka/src");
    let is_handler = |path: &PathBuf| {
        path.starts_with(&folder) && !path.ends_with("connection.rs") && !path.ends_with("lib.rs")
    };
    let handlers: Vec<PathBuf> = sources().into_iter().filter(is_handler).collect();
    let found = lines_where(&handlers, |line| {
        let code = line.split("//").next().unwrap_or_default();
        code.contains("dispatch::") || code.contains("connection::")
    });
    assert!(!handlers.is_empty() && found.is_empty(), "{found:#?}");
}

#[test]
fn mutants_apply_to_the_source_and_name_existing_tests() {
    let faults = mutations::read(&root()).expect("tests/mutations can be read");
    mutations::instrumentation::instrument(&root(), &faults)
        .expect("what each fault replaces is there, once");

    let sources = sources();
    let mut items = Vec::new();
    for path in &sources {
        let text = fs::read_to_string(path).expect("a readable source");
        for line in text.lines() {
            let line = line
                .trim_start()
                .trim_start_matches("pub ")
                .trim_start_matches("async ");
            if let Some(item) = line.strip_prefix("fn ").or(line.strip_prefix("mod ")) {
                items.push(item.to_owned());
            }
        }
    }

    let is_there = |name: &str| {
        let is_file = sources
            .iter()
            .any(|path| path.with_extension("").ends_with(name));
        is_file || items.iter().any(|item| item.starts_with(name))
    };

    let tests = faults.iter().filter_map(|fault| fault.tests());
    let gone: Vec<&str> = tests
        .filter(|tests| !tests.split("::").all(is_there))
        .collect();
    assert!(
        gone.is_empty(),
        "no test is named so, and none would notice the fault: {gone:?}"
    );
}

#[test]
fn every_member_of_the_workspace_is_in_the_table() {
    let workspace = manifest(".");
    let members = workspace["workspace"]["members"]
        .as_array()
        .expect("members");
    let mut members: Vec<&str> = members
        .iter()
        .filter_map(|member| member.as_str())
        .collect();

    let mut known: Vec<&str> = LAYERS.iter().map(|(folder, _)| *folder).collect();
    members.sort_unstable();
    known.sort_unstable();
    assert_eq!(members, known);
}

#[test]
fn grpc_dependencies_of_proto_are_optional() {
    let manifest = manifest("proto");
    for (name, declared) in dependencies(&manifest, &["dependencies"]) {
        if ["prost", "tonic", "tonic-prost"].contains(&name.as_str()) {
            let optional = declared
                .get("optional")
                .and_then(|optional| optional.as_bool());
            assert_eq!(
                optional,
                Some(true),
                "{name} must only come with the feature grpc"
            );
        }
    }
}

#[test]
fn pure_crates_are_pure() {
    let workspace = manifest(".");
    for (folder, allowed) in PURE {
        let path = root().join(folder).join("src/lib.rs");
        let text = fs::read_to_string(&path).expect("a crate root");
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            assert!(
                text.lines().any(|line| line.trim() == attribute),
                "{folder}/src/lib.rs lacks {attribute}"
            );
        }

        for dependency in
            dependencies(&manifest(folder), &["dependencies", "build-dependencies"]).keys()
        {
            let is_ours = dependency.starts_with("raftline");
            assert!(
                is_ours || allowed.contains(&dependency.as_str()),
                "{folder} is pure and depends on {dependency}"
            );

            if !is_ours {
                let declared = &workspace["workspace"]["dependencies"][dependency];
                let with_std = declared
                    .get("default-features")
                    .and_then(|default| default.as_bool());
                assert_eq!(
                    with_std,
                    Some(false),
                    "{dependency} must come without its default features"
                );

                let features = declared
                    .get("features")
                    .and_then(|features| features.as_array());
                let has_std =
                    features.is_some_and(|all| all.iter().any(|one| one.as_str() == Some("std")));
                assert!(
                    !has_std,
                    "{folder} is pure: {dependency} must come without std"
                );
            }
        }
    }

    let pure = |path: &PathBuf| {
        PURE.iter()
            .any(|(folder, _)| path.starts_with(root().join(folder).join("src")))
    };
    let files: Vec<PathBuf> = sources().into_iter().filter(pure).collect();
    let impure = lines_where(&files, |line| {
        let code = line.split("//").next().unwrap_or_default();
        [
            "HashMap",
            "HashSet",
            "std::time",
            "std::fs",
            "std::thread",
            "async fn",
        ]
        .iter()
        .any(|word| code.contains(word))
    });

    assert!(impure.is_empty(), "impure: {impure:#?}");
}

#[test]
fn unsafe_code_stays_in_its_file() {
    let others: Vec<PathBuf> = sources()
        .into_iter()
        .filter(|path| !UNSAFE_FILES.iter().any(|allowed| path.ends_with(allowed)))
        .collect();
    let found = lines_where(&others, |line| {
        let code = line.split("//").next().unwrap_or_default();
        ["unsafe {", "unsafe fn", "unsafe impl", "allow(unsafe_code)"]
            .iter()
            .any(|word| code.contains(word) && !code.contains('"'))
    });
    assert!(
        found.is_empty(),
        "unsafe code outside {UNSAFE_FILES:?}: {found:#?}"
    );
}

/// Tests and benchmarks are exempt, because they run only on Linux.
#[test]
fn linux_only_calls_stay_in_the_platform_layer() {
    // The last two exist on macOS, but do not flush the drive's cache there.
    const WORDS: &str = "\"/proc \"/sys/ target_os os::linux Boottime MonotonicCoarse OFlags::DIRECT \
        O_DIRECT HugePage FallocateFlags RenameFlags F_SETLEASE fadvise( syncfs( sync_file_range \
        sysinfo( timerfd_ eventfd epoll pidfd prctl( prlimit subreaper sched_setaffinity ::nice( \
        ::fsync ::fdatasync";

    let mut found = Vec::new();
    for path in sources() {
        let name = path
            .strip_prefix(root())
            .expect("below the root")
            .display()
            .to_string();
        if name.starts_with("storage/platform/")
            || name.starts_with("benches/")
            || name.contains("tests")
        {
            continue;
        }

        let text = fs::read_to_string(&path).expect("a readable source");
        for line in text.lines().take_while(|line| *line != "mod tests {") {
            let code = line.split("//").next().unwrap_or_default();
            if WORDS.split(' ').any(|word| code.contains(word)) {
                found.push(format!("{name}: {}", line.trim()));
            }
        }
    }

    assert!(
        found.is_empty(),
        "move these to `storage/platform`: {found:#?}"
    );
}

#[test]
fn there_are_no_ignored_tests_or_stubs() {
    // Written apart, so that this file does not find itself.
    let words = [
        concat!("#[", "ignore"),
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
    ];
    let found = lines_where(&sources(), |line| {
        words.iter().any(|word| line.contains(word))
    });
    assert!(found.is_empty(), "{found:#?}");
}

/// Fields and methods are exempt, because their names often say enough.
#[test]
fn public_types_and_functions_are_documented() {
    const ITEMS: [&str; 8] = [
        "pub struct ",
        "pub enum ",
        "pub trait ",
        "pub type ",
        "pub const ",
        "pub static ",
        "pub fn ",
        "pub async fn ",
    ];

    // Their names are those of Kafka's APIs, messages and errors.
    const NAMED_BY_KAFKA: [&str; 2] = [
        "broker/formats/kafka/src/error.rs",
        "broker/formats/kafka/src/messages.rs",
    ];

    let is_library = |path: &&PathBuf| {
        let name = path
            .strip_prefix(root())
            .expect("below the root")
            .display()
            .to_string();
        name.contains("/src/")
            && !name.contains("/tests")
            && !NAMED_BY_KAFKA.contains(&name.as_str())
    };

    let mut silent = Vec::new();
    for path in sources().iter().filter(is_library) {
        let text = fs::read_to_string(path).expect("readable");
        let mut above = "";
        let mut is_in_attribute = false;
        for line in text
            .lines()
            .take_while(|line| !line.starts_with("#[cfg(test)]"))
        {
            if ITEMS.iter().any(|item| line.starts_with(item)) && !above.starts_with("///") {
                silent.push(format!("{}: {line}", path.display()));
            }
            let is_attribute = is_in_attribute || line.starts_with("#[");
            is_in_attribute = is_attribute && !line.ends_with(']');
            above = if is_attribute { above } else { line };
        }
    }

    assert!(silent.is_empty(), "a comment is missing: {silent:#?}");
}
