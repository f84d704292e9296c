//! The sections of docs/recovery.md, and the commands in them.

use regex::Regex;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Some sections of the page.
pub struct Procedure {
    text: String,
    /// The `raftline` commands in the text, without that word.
    commands: BTreeSet<String>,
    used: RefCell<BTreeSet<String>>,
}

impl Procedure {
    pub fn of(titles: &[&str]) -> Self {
        let sections = sections();
        let text: String = titles
            .iter()
            .map(|title| sections[*title].as_str())
            .collect();

        let pattern = Regex::new(r"(?m)(?:`|^\$ |^)raftline ([^`\n]+)").unwrap();
        let commands = pattern
            .captures_iter(&text)
            .map(|found| found[1].to_owned())
            .collect();

        Self {
            text,
            commands,
            used: RefCell::default(),
        }
    }

    /// Returns `command`, after asserting that the page gives exactly this command.
    #[track_caller]
    pub fn command<'a>(&self, command: &'a str) -> &'a str {
        assert!(
            self.commands.contains(command),
            "`{command}` is not among {:?}",
            self.commands
        );

        self.used.borrow_mut().insert(command.to_owned());
        command
    }

    /// Returns a flag, file name or output, after asserting that the page mentions it.
    #[track_caller]
    pub fn quote<'a>(&self, text: &'a str) -> &'a str {
        assert!(self.text.contains(text), "the page does not say `{text}`");
        text
    }

    /// Asserts that the test has used every command.
    pub fn assert_complete(self) {
        assert_eq!(self.used.into_inner(), self.commands);
    }
}

/// Returns the text under each heading of any level, by title.
pub fn sections() -> BTreeMap<String, String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/recovery.md");
    let page = std::fs::read_to_string(path).unwrap();

    let mut sections = BTreeMap::new();
    for section in Regex::new("(?m)^#+ ").unwrap().split(&page).skip(1) {
        let (title, text) = section.split_once('\n').unwrap();
        let earlier = sections.insert(title.to_owned(), text.to_owned());
        assert_eq!(earlier, None, "two sections are titled `{title}`");
    }
    sections
}
