//! Generates a version of the source that contains every mutant, each behind a run-time switch.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::{Edit, Mutant, SWITCH};

/// The generated crate that reports which mutant is enabled.
const CRATE: &str = "raftline-planted";

/// Returns the contents of the changed files and of the generated crate, keyed by their path relative to `root`.
///
/// # Errors
/// Fails if the text that a mutant replaces is missing from the source or is not unique, or if an edit has
/// unbalanced brackets.
pub fn instrument(root: &Path, faults: &[Mutant]) -> Result<BTreeMap<PathBuf, String>> {
    let mut files: BTreeMap<&Path, Vec<EditPlace<'_>>> = BTreeMap::new();
    for fault in faults {
        for edit in &fault.edits {
            files.entry(&edit.file).or_default().push(EditPlace {
                range: 0..0,
                fault,
                edit,
            });
        }
    }

    let mut planted = BTreeMap::new();
    for (file, mut places) in files {
        let text =
            std::fs::read_to_string(root.join(file)).with_context(|| file.display().to_string())?;
        for place in &mut places {
            place.range = find(&text, place.edit)
                .with_context(|| format!("mutant {}: in {}", place.fault.name, file.display()))?;
        }

        places.sort_by_key(|place| (place.range.start, Reverse(place.range.end)));
        planted.insert(
            file.to_path_buf(),
            with_choices(&text, 0..text.len(), &places)?,
        );

        let manifest = file
            .ancestors()
            .map(|folder| folder.join("Cargo.toml"))
            .find(|path| root.join(path).exists());
        let manifest =
            manifest.with_context(|| format!("{} belongs to no crate", file.display()))?;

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
    let untidy = ["unused_braces", "unused_parens", "unused_variables"]
        .map(|lint| format!("{lint} = \"allow\"\n"));

    planted.insert(
        "Cargo.toml".into(),
        workspace.replacen(lints, &format!("{lints}{}", untidy.concat()), 1),
    );

    let manifest = format!(
        "[package]\nname = \"{CRATE}\"\nversion = \"0.0.0\"\nedition = \"2024\"\npublish = false\n"
    );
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

/// The byte range of a file that one edit of a mutant replaces.
struct EditPlace<'f> {
    range: Range<usize>,
    fault: &'f Mutant,
    edit: &'f Edit,
}

/// Returns the byte range of `text` that `edit` replaces.
fn find(text: &str, edit: &Edit) -> Result<Range<usize>> {
    for code in [&edit.old, &edit.new] {
        ensure!(
            has_balanced_brackets(code),
            "{code:?} has unbalanced brackets; replace a whole expression or whole statements"
        );
    }

    let once = |what: &str| match text.matches(what).count() {
        1 => Ok(text.find(what).unwrap_or_default()),
        0 => bail!("{what:?} was not found"),
        more => bail!("{what:?} occurs {more} times; set a unique `after`"),
    };
    let start = match &edit.after {
        None => once(&edit.old)?,
        Some(after) => {
            let from = once(after)? + after.len();
            let behind = text[from..].find(&edit.old);
            from + behind
                .with_context(|| format!("{:?} was not found after {after:?}", edit.old))?
        }
    };

    Ok(start..start + edit.old.len())
}

/// Returns whether `code` closes as many brackets of each kind as it opens. Otherwise it cannot be a branch of an `if`.
fn has_balanced_brackets(code: &str) -> bool {
    [('(', ')'), ('[', ']'), ('{', '}')]
        .into_iter()
        .all(|(open, close)| code.matches(open).count() == code.matches(close).count())
}

/// Returns the part `range` of the source `text`, in which each of `places` is replaced by code that chooses between
/// the original and the mutant at run time. The places must be sorted, with outer ranges before inner ones.
fn with_choices(text: &str, range: Range<usize>, mut places: &[EditPlace<'_>]) -> Result<String> {
    let mut planted = String::new();
    let mut at = range.start;
    while let Some(EditPlace {
        range: here, fault, ..
    }) = places.first()
    {
        let same = places
            .iter()
            .take_while(|place| place.range == *here)
            .count();
        let inside = places[same..]
            .iter()
            .take_while(|place| place.range.start < here.end)
            .count();

        let (alternatives, rest) = places.split_at(same);
        let (inside, rest) = rest.split_at(inside);
        for place in inside {
            ensure!(
                place.range.end <= here.end,
                "mutants {} and {} overlap",
                fault.name,
                place.fault.name
            );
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

/// Generates an `if` chain that runs the enabled mutant's code, or else `old`.
fn choice(alternatives: &[EditPlace<'_>], old: &str) -> String {
    let mut choice = String::new();
    for EditPlace { fault, edit, .. } in alternatives {
        choice.push_str(&format!(
            "if raftline_planted::is({:?}) {{ {} }} else ",
            fault.name, edit.new
        ));
    }

    choice.push_str(&format!("{{ {old} }}"));

    // Statements stay statements. An expression needs parentheses, since it may be an operand.
    if old.ends_with([';', '}']) {
        choice
    } else {
        format!("({choice})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(name: &str, edits: &[(&str, &str)]) -> Mutant {
        let edit = |(old, new): &(&str, &str)| Edit {
            file: "lib.rs".into(),
            after: None,
            old: (*old).into(),
            new: (*new).into(),
        };

        Mutant {
            name: name.into(),
            what: String::new(),
            essential: false,
            test: None,
            seeds: 1,
            edits: edits.iter().map(edit).collect(),
        }
    }

    fn planted(text: &str, faults: &[Mutant]) -> Result<String> {
        let root = tempfile::tempdir()?;
        std::fs::write(root.path().join("lib.rs"), text)?;
        std::fs::write(
            root.path().join("Cargo.toml"),
            "[workspace.dependencies]\n[dependencies]\n",
        )?;
        let files = instrument(root.path(), faults)?;
        Ok(files.get(Path::new("lib.rs")).cloned().unwrap_or_default())
    }

    #[test]
    fn each_edit_gets_a_switch_and_edits_can_nest() {
        let faults = [
            fault("a", &[("x < y", "true")]),
            fault("b", &[("x", "0")]),
            fault("c", &[("x < y", "false")]),
        ];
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
    fn replaced_statements_are_not_parenthesised() {
        let text = planted("f(); g();", &[fault("quiet", &[("f();", "")])]).unwrap();
        assert_eq!(
            text,
            r#"if raftline_planted::is("quiet") {  } else { f(); } g();"#
        );
    }

    #[test]
    fn an_edit_of_half_an_expression_is_an_error() {
        for edit in [("f(a,", "f(c,"), ("a", "g(a")] {
            let error = planted("f(a, b);", &[fault("half", &[edit])]).unwrap_err();
            assert!(format!("{error:#}").contains("unbalanced brackets"));
        }
    }

    #[test]
    fn missing_ambiguous_or_overlapping_edits_are_errors() {
        let said = |faults: &[Mutant]| format!("{:#}", planted("a + b + b", faults).unwrap_err());
        assert_eq!(
            said(&[fault("f", &[("c", "d")])]),
            r#"mutant f: in lib.rs: "c" was not found"#
        );
        assert_eq!(
            said(&[fault("f", &[("b", "d")])]),
            r#"mutant f: in lib.rs: "b" occurs 2 times; set a unique `after`"#
        );
        assert_eq!(
            said(&[fault("f", &[("a + b", "d")]), fault("g", &[("+ b +", "-")])]),
            "mutants f and g overlap"
        );
    }
}
