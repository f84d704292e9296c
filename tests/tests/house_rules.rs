//! The rules that hold the workspace together, checked on its own sources: who may import whom (ARCHITECTURE.md), which crates
//! stay pure, how long a file may be, and what a comment has to say.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use raftline_tests::mutations;
use toml::Table;

/// Package, folder, and which of ours it may import.
const EDGES: [(&str, &str, &[&str]); 14] = [
    ("raftline-model", "proto/model", &[]),
    ("raftline-proto", "proto", &["raftline-model"]),
    ("raftline-security", "proto/security", &["raftline-proto"]),
    ("raftline-raft", "raft", &["raftline-proto"]),
    ("raftline-storage", "storage", &["raftline-proto"]),
    ("raftline-shard", "broker/shard", &["raftline-proto", "raftline-raft"]),
    ("raftline-machines", "broker/machines", &["raftline-proto", "raftline-shard"]),
    ("raftline-kafka", "broker/kafka", &["raftline-proto"]),
    ("raftline-schemas", "broker/schemas", &[]),
    (
        "raftline-broker",
        "broker/node",
        &[
            "raftline-proto",
            "raftline-raft",
            "raftline-storage",
            "raftline-shard",
            "raftline-machines",
            "raftline-kafka",
            "raftline-security",
            "raftline-schemas",
        ],
    ),
    ("raftline-client", "client", &["raftline-proto", "raftline-security"]),
    ("raftline-tools", "tools", ANY),
    ("raftline-tests", "tests", ANY),
    ("raftline-benches", "benches", ANY),
];

/// A crate whose modules are rooms: which others each may use.
struct House {
    sources: &'static str,
    rooms: &'static [(&'static str, &'static [&'static str])],
    /// These serve all rooms, and use none.
    beside: &'static [&'static str],
    /// These may use every room.
    above: &'static [&'static str],
}

const HOUSES: [House; 3] = [
    House {
        sources: "broker/node/src",
        rooms: &[
            ("engine", &[]),
            ("peer", &["engine"]),
            ("services", &["engine", "peer"]),
            ("doors", &["engine", "peer", "services"]),
        ],
        beside: &[
            "allocator",
            "ballast",
            "capacity",
            "clock",
            "config",
            "eager",
            "free_addresses",
            "identity",
            "limits",
            "log_limit",
            "logging",
            "security",
            "shutdown",
        ],
        // `gate` is a name for a part of `services`, for those outside.
        above: &["lib", "main", "server", "restore", "greeting", "gate"],
    },
    House {
        sources: "broker/shard/src",
        rooms: &[
            ("group", &[]),
            ("coordinator", &["group"]),
            ("partition", &["group", "coordinator"]),
            ("kind", &["group", "coordinator", "partition"]),
            ("replica", &["group", "coordinator", "partition", "kind"]),
            ("shard", &["group", "coordinator", "partition", "kind", "replica"]),
        ],
        beside: &["config", "group_ranges", "image", "limits", "pacer", "peers", "pulse", "types", "wall"],
        above: &["lib"],
    },
    House {
        sources: "broker/machines/src",
        rooms: &[("machine", &[]), ("runtime", &["machine"]), ("consumer_groups", &["machine"])],
        beside: &["limits"],
        above: &["lib"],
    },
];

/// May import any of ours but those that nobody imports.
const ANY: &[&str] = &[
    "raftline-proto",
    "raftline-raft",
    "raftline-storage",
    "raftline-shard",
    "raftline-machines",
    "raftline-kafka",
    "raftline-schemas",
    "raftline-broker",
    "raftline-client",
    "raftline-security",
    "raftline-tools",
];

/// Pure crates: no standard library, no unsafe code, no dependency that is not ours but those named here, which come
/// without the standard library too.
const PURE: [(&str, &[&str]); 3] =
    [("raft", &[]), ("broker/shard", &["rpds"]), ("broker/machines", &["regex-automata", "regex-syntax"])];

/// The only files that may hold unsafe code.
const UNSAFE_FILES: [&str; 2] = ["storage/src/map.rs", "broker/node/src/allocator.rs"];

/// The longest a source file may be.
const FILE_LINES_MAX: usize = 600;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests are a folder of the workspace")
        .to_owned()
}

fn manifest(folder: &str) -> Table {
    let path = root().join(folder).join("Cargo.toml");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Names of a manifest's dependencies in these tables, with how they are declared.
fn dependencies(manifest: &Table, tables: &[&str]) -> BTreeMap<String, toml::Value> {
    let of =
        |table: &&str| manifest.get(*table).and_then(|table| table.as_table()).cloned().unwrap_or_default();
    tables.iter().flat_map(of).collect()
}

/// Every source file of ours.
fn sources() -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = EDGES.iter().map(|(_, folder, _)| root().join(folder)).collect();
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the workspace") {
            let path = entry.expect("a readable folder").path();
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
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
        let shown = path.strip_prefix(root()).unwrap_or(path).display().to_string();
        let hits = text.lines().enumerate().filter(|(_, line)| matches(line));
        found.extend(hits.map(|(number, line)| format!("{shown}:{}: {}", number + 1, line.trim())));
    }
    found
}

#[test]
fn crates_import_only_what_the_design_lets_them() {
    for (package, folder, allowed) in EDGES {
        let manifest = manifest(folder);
        let name = manifest["package"]["name"].as_str().expect("a name");
        assert_eq!(name, package, "{folder}/Cargo.toml");
        for dependency in
            dependencies(&manifest, &["dependencies", "build-dependencies", "dev-dependencies"]).keys()
        {
            let ours = dependency.starts_with("raftline");
            assert!(
                !ours || allowed.contains(&dependency.as_str()),
                "{package} imports {dependency}; the design allows it {allowed:?}"
            );
        }
    }
}

/// The modules right below the crate that a line of `module` names: by `crate::`, or by as many `super::` as lead there.
fn modules_named<'a>(line: &'a str, module: &[&'a str]) -> Vec<&'a str> {
    let code = line.split("//").next().unwrap_or_default();
    let first = |path: &'a str| path.split(|next: char| next != '_' && !next.is_alphanumeric()).next();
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
fn rooms_use_only_those_below_them() {
    let (mut wrong, mut unknown) = (Vec::new(), Vec::new());
    for House { sources: folder, rooms, beside, above } in HOUSES {
        let house = root().join(folder);
        for path in sources().into_iter().filter(|path| path.starts_with(&house)) {
            let place = path.strip_prefix(&house).expect("it is inside").with_extension("");
            let module: Vec<&str> =
                place.iter().filter_map(|part| part.to_str()).filter(|part| *part != "mod").collect();
            let own = module[0];
            if above.contains(&own) {
                continue;
            }
            let below = rooms.iter().find(|(room, _)| *room == own).map(|(_, below)| *below);
            if below.is_none() && !beside.contains(&own) {
                unknown.push(path.clone());
            }
            let forbidden = |named: &str| {
                let is_room = rooms.iter().any(|(room, _)| *room == named);
                let is_below = below.is_some_and(|below| below.contains(&named));
                above.contains(&named) || (is_room && named != own && !is_below)
            };
            wrong.extend(lines_where(std::slice::from_ref(&path), |line| {
                modules_named(line, &module).into_iter().any(forbidden)
            }));
        }
    }
    assert!(wrong.is_empty(), "a room uses one that is not below it: {wrong:#?}");
    assert!(unknown.is_empty(), "say which room this is, and whom it may use: {unknown:#?}");
    let grouped = lines_where(&sources(), |line| line.contains(concat!("use crate", "::{")));
    let is_in_a_house = |line: &&String| HOUSES.iter().any(|house| line.starts_with(house.sources));
    let grouped: Vec<_> = grouped.iter().filter(is_in_a_house).collect();
    assert!(grouped.is_empty(), "one line for each module, so that this test sees it: {grouped:#?}");
}

#[test]
fn doors_ask_services_and_not_each_other() {
    let below = |folder: &str| -> Vec<PathBuf> {
        let folder = root().join("broker/node/src").join(folder);
        sources().into_iter().filter(|path| path.starts_with(&folder)).collect()
    };
    let uses = |files: &[PathBuf], words: &[&str]| {
        lines_where(files, |line| {
            let code = line.split("//").next().unwrap_or_default();
            words.iter().any(|word| code.contains(word))
        })
    };
    let kafka = below("doors/kafka");
    let asks = [
        uses(&kafka, &["doors::grpc", "proto::api"]),
        uses(&below("doors/grpc"), &["doors::kafka", "raftline_kafka"]),
        uses(&below("services"), &["proto::api", "proto::peer", "raftline_kafka"]),
    ];
    assert!(
        asks.iter().all(Vec::is_empty),
        "one door asks another, or a service speaks a door's words: {asks:#?}"
    );
    // A connection asks the table; nothing that the table names asks a connection.
    let handlers: Vec<PathBuf> = kafka.into_iter().filter(|path| !path.ends_with("connection.rs")).collect();
    let circles = uses(&handlers, &["dispatch::", "connection::"]);
    assert!(circles.is_empty(), "a handler uses the table that names it: {circles:#?}");
}

#[test]
fn mutants_apply_to_the_source_and_name_existing_tests() {
    let faults = mutations::read(&root()).expect("tests/mutations can be read");
    mutations::plant::plant(&root(), &faults).expect("what each fault replaces is there, once");
    let sources = sources();
    let is_there = |name: &str| {
        let is_file = sources.iter().any(|path| path.with_extension("").ends_with(name));
        let called = [format!("mod {name}"), format!("fn {name}")];
        is_file || !lines_where(&sources, |line| called.iter().any(|called| line.contains(called))).is_empty()
    };
    let tests = faults.iter().filter_map(|fault| fault.tests());
    let gone: Vec<&str> = tests.filter(|tests| !tests.split("::").all(is_there)).collect();
    assert!(gone.is_empty(), "no test is named so, and none would notice the fault: {gone:?}");
}

#[test]
fn every_member_of_the_workspace_is_in_the_table() {
    let workspace = manifest(".");
    let members = workspace["workspace"]["members"].as_array().expect("members");
    let mut members: Vec<&str> = members.iter().filter_map(|member| member.as_str()).collect();
    let mut known: Vec<&str> = EDGES.iter().map(|(_, folder, _)| *folder).collect();
    members.sort_unstable();
    known.sort_unstable();
    assert_eq!(members, known);
}

#[test]
fn protos_services_stand_behind_their_feature() {
    let manifest = manifest("proto");
    for (name, declared) in dependencies(&manifest, &["dependencies"]) {
        if ["prost", "tonic", "tonic-prost"].contains(&name.as_str()) {
            let optional = declared.get("optional").and_then(|optional| optional.as_bool());
            assert_eq!(optional, Some(true), "{name} must only come with the feature grpc");
        }
    }
}

#[test]
fn pure_crates_are_pure() {
    let workspace = manifest(".");
    for (folder, allowed) in PURE {
        let path = root().join(folder).join("src/lib.rs");
        let text = fs::read_to_string(&path).expect("a front door");
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            assert!(
                text.lines().any(|line| line.trim() == attribute),
                "{folder}/src/lib.rs lacks {attribute}"
            );
        }
        for dependency in dependencies(&manifest(folder), &["dependencies", "build-dependencies"]).keys() {
            let is_ours = dependency.starts_with("raftline");
            assert!(
                is_ours || allowed.contains(&dependency.as_str()),
                "{folder} is pure and depends on {dependency}"
            );
            if !is_ours {
                let declared = &workspace["workspace"]["dependencies"][dependency];
                let with_std = declared.get("default-features").and_then(|default| default.as_bool());
                assert_eq!(with_std, Some(false), "{dependency} must come without its default features");
                let features = declared.get("features").and_then(|features| features.as_array());
                let has_std = features.is_some_and(|all| all.iter().any(|one| one.as_str() == Some("std")));
                assert!(!has_std, "{folder} is pure: {dependency} must come without std");
            }
        }
    }
    let pure =
        |path: &PathBuf| PURE.iter().any(|(folder, _)| path.starts_with(root().join(folder).join("src")));
    let files: Vec<PathBuf> = sources().into_iter().filter(pure).collect();
    let impure = lines_where(&files, |line| {
        let code = line.split("//").next().unwrap_or_default();
        ["HashMap", "HashSet", "std::time", "std::fs", "std::thread", "async fn"]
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
    assert!(found.is_empty(), "unsafe code outside {UNSAFE_FILES:?}: {found:#?}");
}

#[test]
fn files_stay_readable() {
    let mut long = Vec::new();
    for path in sources() {
        let lines = fs::read_to_string(&path).expect("a readable source").lines().count();
        if lines > FILE_LINES_MAX {
            long.push(format!("{}: {lines} lines", path.display()));
        }
    }
    assert!(long.is_empty(), "a file over {FILE_LINES_MAX} lines has two ideas: {long:#?}");
}

#[test]
fn no_test_is_switched_off_and_nothing_is_left_to_do() {
    // Written apart, so that this file does not find itself.
    let words = [concat!("#[", "ignore"), concat!("todo", "!("), concat!("unimplemented", "!(")];
    let found = lines_where(&sources(), |line| words.iter().any(|word| line.contains(word)));
    assert!(found.is_empty(), "{found:#?}");
}

/// Of a field or an accessor the name may say all; where it does not, a comment has the unit, the bound or the reason.
#[test]
fn public_types_and_functions_say_what_they_are() {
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
    const NAMED_BY_KAFKA: [&str; 2] = ["broker/kafka/src/error.rs", "broker/kafka/src/messages.rs"];
    let is_library = |path: &&PathBuf| {
        let name = path.strip_prefix(root()).expect("below the root").display().to_string();
        name.contains("/src/") && !name.contains("/tests") && !NAMED_BY_KAFKA.contains(&name.as_str())
    };
    let mut silent = Vec::new();
    for path in sources().iter().filter(is_library) {
        let text = fs::read_to_string(path).expect("readable");
        let mut above = "";
        for line in text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")) {
            if ITEMS.iter().any(|item| line.starts_with(item)) && !above.starts_with("///") {
                silent.push(format!("{}: {line}", path.display()));
            }
            above = if line.starts_with("#[") { above } else { line };
        }
    }
    assert!(silent.is_empty(), "a comment is missing: {silent:#?}");
}

#[test]
fn a_type_has_its_name_to_itself_in_its_crate() {
    let mut places: BTreeMap<(&str, String), Vec<PathBuf>> = BTreeMap::new();
    for (_, folder, _) in EDGES {
        let (folder_sources, of_tests) = (root().join(folder).join("src"), ["tests.rs", "testing.rs"]);
        let is_tested = |path: &PathBuf| {
            let inner = path
                .strip_prefix(&folder_sources)
                .is_ok_and(|inner| !inner.iter().any(|part| part == "tests"));
            inner && !of_tests.iter().any(|name| path.ends_with(name))
        };
        for path in sources().into_iter().filter(is_tested) {
            let text = fs::read_to_string(&path).expect("readable");
            // Those of a module for tests are indented.
            for line in text.lines().filter(|line| !line.starts_with([' ', '/', '#'])) {
                let mut words = line
                    .split([' ', '<', '(', ';', ':', '='])
                    .skip_while(|word| !["struct", "enum", "trait", "type"].contains(word));
                if let (Some(_), Some(name)) = (words.next(), words.next()) {
                    places.entry((folder, name.to_owned())).or_default().push(path.clone());
                }
            }
        }
    }
    places.retain(|_, places| places.len() > 1);
    assert!(places.is_empty(), "two types of one name, and probably two meanings: {places:#?}");
}

/// Words that tell nothing by themselves.
const SMALL_WORDS: [&str; 24] = [
    "a", "all", "an", "and", "are", "by", "each", "every", "for", "from", "has", "in", "is", "it", "its",
    "of", "one", "that", "the", "this", "to", "what", "with", "their",
];

/// Whether each word of a comment stands in the name of what it is about, in some form.
fn only_repeats(said: &str, name: &str) -> bool {
    let mut parts: Vec<String> = Vec::new();
    for letter in name.chars() {
        match parts.last_mut() {
            Some(part) if letter.is_lowercase() || part.ends_with(char::is_uppercase) => part.push(letter),
            _ => parts.push(letter.to_string()),
        }
    }
    let parts: Vec<String> = parts
        .iter()
        .map(|part| part.trim_matches('_').to_lowercase())
        .filter(|part| part.len() > 1)
        .collect();
    let stem = |word: &str| word.chars().take(word.len().saturating_sub(2).max(3)).collect::<String>();
    let words = said.split(|letter: char| !letter.is_alphanumeric()).map(str::to_lowercase);
    let mut words = words.filter(|word| !word.is_empty() && !SMALL_WORDS.contains(&word.as_str()));
    words.all(|word| parts.iter().any(|part| part.starts_with(&stem(&word)) || word.starts_with(&stem(part))))
}

#[test]
fn comments_say_more_than_the_names_below_them() {
    assert!(only_repeats("Starts one broker.", "start_broker") && only_repeats("One group.", "GroupState"));
    assert!(!only_repeats("Nobody waits.", "start_broker") && !only_repeats("In bytes.", "SIZE_MAX"));
    // Of the command line they are the help.
    let told = |path: &PathBuf| !path.starts_with(root().join("tools"));
    let mut repeating = Vec::new();
    for path in sources().into_iter().filter(told) {
        let text = fs::read_to_string(&path).expect("readable");
        let mut comment: Vec<&str> = Vec::new();
        for line in text.lines().map(str::trim) {
            if let Some(said) = line.strip_prefix("///") {
                comment.push(said);
            } else if !line.starts_with("#[") {
                let mut words = line
                    .split(' ')
                    .skip_while(|word| word.starts_with("pub") || ["async", "in", "super)"].contains(word));
                let is_item = words
                    .next()
                    .is_some_and(|word| ["fn", "struct", "enum", "trait", "type", "const"].contains(&word));
                let name = words.find(|word| *word != "fn").unwrap_or_default();
                let name = name.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
                if let ([said], Some(name), true) = (&comment[..], name, is_item)
                    && only_repeats(said, name)
                {
                    repeating.push(format!("{}:{said} {line}", path.display()));
                }
                comment.clear();
            }
        }
    }
    assert!(repeating.is_empty(), "say the unit, the bound or the reason, or nothing: {repeating:#?}");
}

/// A comment that only says "The field." or "To whom." costs a line and a look, and one that cites what is not here leads nowhere.
#[test]
fn comments_say_something_that_can_be_looked_up() {
    const EMPTY: [&str; 9] = ["The", "Its", "To", "Which", "Why", "How", "Who", "One", "All"];
    // Of the command line they are the help.
    let sources: Vec<PathBuf> =
        sources().into_iter().filter(|path| !path.starts_with(root().join("tools"))).collect();
    let mut empty = Vec::new();
    for path in &sources {
        let text = fs::read_to_string(path).expect("readable");
        let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
        for around in lines.windows(3) {
            let [before, line, after] = around else { continue };
            let alone = !before.starts_with("///") && !after.starts_with("///");
            let words = line
                .strip_prefix("/// ")
                .filter(|_| alone)
                .and_then(|said| said.strip_suffix('.')?.split_once(' '));
            let is_field = after.contains(": ") && !after.contains("fn ") && !after.starts_with("pub const");
            if is_field
                && words.is_some_and(|(first, rest)| EMPTY.contains(&first) && !rest.contains([' ', '\'']))
            {
                empty.push(format!("{}: {line} {after}", path.display()));
            }
        }
    }
    assert!(empty.is_empty(), "say the unit, the bound or the reason, or nothing: {empty:#?}");
    let elsewhere = [concat!("(DES", "IGN"), concat!("(FAU", "LTS"), concat!("(MEAS", "URED")];
    let cited = lines_where(&sources, |line| elsewhere.iter().any(|page| line.contains(page)));
    assert!(cited.is_empty(), "this is not in the repository: {cited:#?}");
}
