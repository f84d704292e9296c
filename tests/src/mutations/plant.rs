//! Writes a copy of the sources that has every fault in it, each switched off.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::{Edit, PlantedFault, SWITCH};

/// The crate that every planted place asks.
const CRATE: &str = "raftline-planted";

/// The files that differ from those in `root`, and one crate more, by their path from there.
///
/// # Errors
/// What a fault replaces is not in the sources any more, or is there more than once.
pub fn plant(root: &Path, faults: &[PlantedFault]) -> Result<BTreeMap<PathBuf, String>> {
    let mut files: BTreeMap<&Path, Vec<EditPlace<'_>>> = BTreeMap::new();
    for fault in faults {
        for edit in &fault.edits {
            files.entry(&edit.file).or_default().push(EditPlace { range: 0..0, fault, edit });
        }
    }
    let mut planted = BTreeMap::new();
    for (file, mut places) in files {
        let text = std::fs::read_to_string(root.join(file)).with_context(|| file.display().to_string())?;
        for place in &mut places {
            place.range = find(&text, place.edit)
                .with_context(|| format!("fault {}: in {}", place.fault.name, file.display()))?;
        }
        places.sort_by_key(|place| (place.range.start, Reverse(place.range.end)));
        planted.insert(file.to_path_buf(), with_choices(&text, 0..text.len(), &places)?);
        let manifest =
            file.ancestors().map(|folder| folder.join("Cargo.toml")).find(|path| root.join(path).exists());
        let manifest = manifest.with_context(|| format!("{} belongs to no crate", file.display()))?;
        if let Entry::Vacant(place) = planted.entry(manifest) {
            let text = std::fs::read_to_string(root.join(place.key()))?;
            let ours = format!("[dependencies]\n{CRATE}.workspace = true\n");
            place.insert(text.replacen("[dependencies]\n", &ours, 1));
        }
    }
    let workspace = std::fs::read_to_string(root.join("Cargo.toml"))?;
    let dependencies = "[workspace.dependencies]\n";
    let known = format!("{dependencies}{CRATE} = {{ path = \"planted\" }}\n");
    let workspace = workspace.replacen(dependencies, &known, 1);
    let lints = "[workspace.lints.rust]\n";
    let untidy =
        ["unused_braces", "unused_parens", "unused_variables"].map(|lint| format!("{lint} = \"allow\"\n"));
    planted.insert("Cargo.toml".into(), workspace.replacen(lints, &format!("{lints}{}", untidy.concat()), 1));
    let manifest =
        format!("[package]\nname = \"{CRATE}\"\nversion = \"0.0.0\"\nedition = \"2024\"\npublish = false\n");
    planted.insert("planted/Cargo.toml".into(), manifest);
    let switch = format!(
        "//! Which of the planted faults is switched on.\n\
         use std::sync::LazyLock;\n\n\
         static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(\"{SWITCH}\").ok());\n\n\
         /// Whether it is this one.\n\
         pub fn is(fault: &str) -> bool {{\n    CHOSEN.as_deref() == Some(fault)\n}}\n"
    );
    planted.insert("planted/src/lib.rs".into(), switch);
    Ok(planted)
}

/// Where one fault changes a file.
struct EditPlace<'f> {
    range: Range<usize>,
    fault: &'f PlantedFault,
    edit: &'f Edit,
}

/// Where in `text` is what `edit` replaces?
fn find(text: &str, edit: &Edit) -> Result<Range<usize>> {
    let once = |what: &str| match text.matches(what).count() {
        1 => Ok(text.find(what).unwrap_or_default()),
        0 => bail!("there is no {what:?} any more"),
        more => bail!("{what:?} is there {more} times: say after what"),
    };
    let start = match &edit.after {
        None => once(&edit.old)?,
        Some(after) => {
            let from = once(after)? + after.len();
            let behind = text[from..].find(&edit.old);
            from + behind.with_context(|| format!("there is no {:?} after {after:?} any more", edit.old))?
        }
    };
    Ok(start..start + edit.old.len())
}

/// The text in `range`, with a choice at each of these places, which are in order, outer ones before those inside.
fn with_choices(text: &str, range: Range<usize>, mut places: &[EditPlace<'_>]) -> Result<String> {
    let mut planted = String::new();
    let mut at = range.start;
    while let Some(EditPlace { range: here, fault, .. }) = places.first() {
        let same = places.iter().take_while(|place| place.range == *here).count();
        let inside = places[same..].iter().take_while(|place| place.range.start < here.end).count();
        let (alternatives, rest) = places.split_at(same);
        let (inside, rest) = rest.split_at(inside);
        for place in inside {
            ensure!(place.range.end <= here.end, "faults {} and {} overlap", fault.name, place.fault.name);
        }
        let old = with_choices(text, here.clone(), inside)?;
        planted.push_str(&text[at..here.start]);
        planted.push_str(&choice(alternatives, &old));
        at = here.end;
        places = rest;
    }
    planted.push_str(&text[at..range.end]);
    Ok(planted)
}

/// What the chosen fault says, else what was there.
fn choice(alternatives: &[EditPlace<'_>], old: &str) -> String {
    let mut choice = String::new();
    for EditPlace { fault, edit, .. } in alternatives {
        choice.push_str(&format!("if raftline_planted::is({:?}) {{ {} }} else ", fault.name, edit.new));
    }
    choice.push_str(&format!("{{ {old} }}"));
    // Statements stay some; an expression may be an operand.
    if old.ends_with([';', '}']) { choice } else { format!("({choice})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(name: &str, edits: &[(&str, &str)]) -> PlantedFault {
        let edit = |(old, new): &(&str, &str)| Edit {
            file: "lib.rs".into(),
            after: None,
            old: (*old).into(),
            new: (*new).into(),
        };
        PlantedFault {
            name: name.into(),
            what: String::new(),
            essential: false,
            test: None,
            seeds: 1,
            edits: edits.iter().map(edit).collect(),
        }
    }

    fn planted(text: &str, faults: &[PlantedFault]) -> Result<String> {
        let root = tempfile::tempdir()?;
        std::fs::write(root.path().join("lib.rs"), text)?;
        std::fs::write(root.path().join("Cargo.toml"), "[workspace.dependencies]\n[dependencies]\n")?;
        let files = plant(root.path(), faults)?;
        Ok(files.get(Path::new("lib.rs")).cloned().unwrap_or_default())
    }

    #[test]
    fn each_place_asks_for_its_fault_and_places_may_hold_others() {
        let faults =
            [fault("a", &[("x < y", "true")]), fault("b", &[("x", "0")]), fault("c", &[("x < y", "false")])];
        let text = planted("while x < y { go(); }", &faults).unwrap();
        let expected = r#"while (if raftline_planted::is("a") { true } else if raftline_planted::is("c") { false } else "#;
        assert_eq!(
            text,
            format!(
                r#"{expected}{{ (if raftline_planted::is("b") {{ 0 }} else {{ x }}) < y }}) {{ go(); }}"#
            )
        );
    }

    #[test]
    fn statements_stay_statements() {
        let text = planted("f(); g();", &[fault("quiet", &[("f();", "")])]).unwrap();
        assert_eq!(text, r#"if raftline_planted::is("quiet") {  } else { f(); } g();"#);
    }

    #[test]
    fn what_is_gone_not_unique_or_overlaps_is_an_error() {
        let said = |faults: &[PlantedFault]| format!("{:#}", planted("a + b + b", faults).unwrap_err());
        assert_eq!(said(&[fault("f", &[("c", "d")])]), r#"fault f: in lib.rs: there is no "c" any more"#);
        assert_eq!(
            said(&[fault("f", &[("b", "d")])]),
            r#"fault f: in lib.rs: "b" is there 2 times: say after what"#
        );
        assert_eq!(
            said(&[fault("f", &[("a + b", "d")]), fault("g", &[("+ b +", "-")])]),
            "faults f and g overlap"
        );
    }
}
