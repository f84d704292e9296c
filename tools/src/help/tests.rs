use super::*;

/// The last words of the commands that change nothing. Every other command needs an example.
const READING_COMMANDS: &str = "alerts bindings change check clients completions config-reference configs consume \
    dashboard describe diff dump export find-hanging get health lag latency list nodes partition runbook scan status \
    test top unhealthy watch";

/// The other commands that change nothing. Their last words also name commands that do.
const READING_PATHS: [&str; 4] = [
    "raftline backup restore",
    "raftline generate config",
    "raftline link verify",
    "raftline log verify",
];

/// Returns every command with its full name.
fn commands() -> Vec<(String, Command)> {
    let mut found = Vec::new();
    let mut waiting = vec![("raftline".to_owned(), full_grammar())];
    while let Some((path, command)) = waiting.pop() {
        for child in command.get_subcommands() {
            waiting.push((format!("{path} {}", child.get_name()), child.clone()));
        }
        found.push((path, command));
    }

    found
}

/// Returns a command's examples, without the part of a pipeline that comes before `raftline`.
fn examples(command: &Command) -> Vec<String> {
    let notes = command.get_after_help().map(ToString::to_string);
    let mut found = Vec::new();
    for line in notes.unwrap_or_default().lines() {
        if line.starts_with("  ")
            && let Some(start) = line.find("raftline ")
        {
            found.push(line[start..].to_owned());
        }
    }

    found
}

/// Splits a line as a shell does, up to a redirection, a pipe or a comment. Only single quotes are understood.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }

    let is_argument = |word: &&str| !["<", ">", "|", "#"].contains(word);
    words.into_iter().take_while(is_argument).collect()
}

fn help(line: &str) -> String {
    let error = grammar().try_get_matches_from(words(line)).unwrap_err();
    error.to_string()
}

#[test]
fn every_example_parses() {
    let mut parser = Cli::command();
    let mut shown = Vec::new();
    for (_, command) in commands() {
        shown.extend(examples(&command));
    }

    for example in &shown {
        if let Err(error) = parser.try_get_matches_from_mut(words(example)) {
            panic!("{example}\n{error}");
        }
    }

    for line in EXAMPLES.lines() {
        let is_shown = shown.iter().any(|example| example == line);
        assert!(
            is_shown || line.is_empty() || line.starts_with('#'),
            "no help shows `{line}`"
        );
    }
}

#[test]
fn every_command_that_changes_something_has_an_example() {
    let mut missing = Vec::new();
    for (path, command) in commands() {
        let only_reads = READING_PATHS.contains(&path.as_str())
            || READING_COMMANDS
                .split(' ')
                .any(|name| name == command.get_name());

        if !command.has_subcommands() && !only_reads && examples(&command).is_empty() {
            missing.push(path);
        }
    }

    assert!(missing.is_empty(), "add to help/examples.txt: {missing:?}");
}

#[test]
fn the_top_level_lists_each_command_once_and_all_global_options() {
    let text = help("raftline --help");
    for command in Cli::command().get_subcommands() {
        let row = format!("\n  {} ", command.get_name());
        assert_eq!(text.matches(&row).count(), 1, "{row}: {text}");
    }

    for part in ["\nTables and locks:\n  table ", "RAFTLINE_YES", "--ca-cert"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn subcommands_fold_the_global_options_into_one_line() {
    grammar().debug_assert();

    for line in [
        "raftline topic -h",
        "raftline topic create --help",
        "raftline help topic create",
        "raftline -b one.example:9192 topic create --tls -h",
    ] {
        let text = help(line);
        assert!(text.contains("raftline topic create orders"), "{text}");
        assert!(text.trim_end().ends_with(GLOBAL_OPTIONS), "{text}");
        assert!(!text.contains("--ca-cert"), "{text}");
    }
}
