//! Rewrites the broker's messages for a program, which has no command line.

use raftline_broker::config::Key;

/// Replaces each flag of `raftlined`, and a value that follows it, with the builder's call.
pub(super) fn with_builder_calls(message: &str) -> String {
    let mut pieces = Vec::new();

    for (number, piece) in message.split('`').enumerate() {
        let is_quoted = number % 2 == 1;
        if is_quoted {
            // Only a leading flag is replaced, because a command of the CLI keeps its flags.
            let (flag, value) = piece.split_once(' ').unzip();
            let call = key_of(flag.unwrap_or(piece)).map(|key| builder_call(key, value));
            pieces.push(call.unwrap_or_else(|| piece.to_owned()));
        } else {
            pieces.push(rewrite_prose(piece));
        }
    }

    pieces.join("`")
}

/// Like [`with_builder_calls`], but also replaces the names of the options that only the builder sets.
pub(super) fn config_error_with_builder_calls(message: &str) -> String {
    let mut rewritten = with_builder_calls(message);
    for key in ["node-id", "peer", "grpc"]
        .into_iter()
        .filter_map(Key::find)
    {
        let call = builder_call(key, None);
        rewritten = rewritten.replace(&format!("`{}`", key.name), &format!("`{call}`"));
    }

    rewritten
}

fn rewrite_prose(prose: &str) -> String {
    let mut rewritten = Vec::new();
    let mut words = prose.split(' ').peekable();

    while let Some(word) = words.next() {
        let opening = if word.starts_with('(') { "(" } else { "" };
        let (flag, mut closing) = split_punctuation(&word[opening.len()..]);
        let Some(key) = key_of(flag) else {
            rewritten.push(word.to_owned());
            continue;
        };

        let mut value = None;
        if closing.is_empty()
            && let Some(next) = words.next_if(|next| is_value(next))
        {
            let (text, punctuation) = split_punctuation(next);
            value = Some(text);
            closing = punctuation;
        }

        let call = builder_call(key, value);
        rewritten.push(format!("{opening}`{call}`{closing}"));
    }

    rewritten.join(" ")
}

fn builder_call(key: &Key, value: Option<&str>) -> String {
    let argument = match value {
        Some(text) => format!("{text:?}"),
        None if key.value.is_empty() => "true".to_owned(),
        None => "..".to_owned(),
    };

    match key.name {
        "node-id" => "Node::builder(id, _)".to_owned(),
        "data-dir" => "Node::builder(_, data_dir)".to_owned(),
        "peer" => ".peers(..)".to_owned(),
        "grpc" => format!(".listen({argument})"),
        "cluster" => format!(".cluster({argument})"),
        "join" => format!(".join({argument})"),
        name => format!(".option({name:?}, {argument})"),
    }
}

fn key_of(flag: &str) -> Option<&'static Key> {
    Key::find(flag.strip_prefix("--")?)
}

/// Returns whether a word is a number, a token, an address or a placeholder, rather than prose.
fn is_value(word: &str) -> bool {
    let (text, _) = split_punctuation(word);
    text.contains(|character: char| character.is_ascii_digit() || ":=".contains(character))
}

/// Splits a word from the punctuation that follows it.
fn split_punctuation(word: &str) -> (&str, &str) {
    word.split_at(word.trim_end_matches(['.', ',', ':', ';', ')']).len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_calls() {
        for (message, expected) in [
            (
                "--grpc 10.0.0.1:7001 is exposed: pass --insecure-listen to accept",
                r#"`.listen("10.0.0.1:7001")` is exposed: pass `.option("insecure-listen", true)` to accept"#,
            ),
            (
                "its directory (--data-dir), or --peer.",
                "its directory (`Node::builder(_, data_dir)`), or `.peers(..)`.",
            ),
            (
                "start with --adopt-copy-token 3fa9. It needs `--peer-tls required`",
                r#"start with `.option("adopt-copy-token", "3fa9")`. It needs `.option("peer-tls", "required")`"#,
            ),
        ] {
            assert_eq!(with_builder_calls(message), expected);
        }
    }

    #[test]
    fn commands_paths_and_unknown_flags_stay() {
        let message = "run `raftline broker --cluster a` in /data/x--join, with  --no-such-flag";
        assert_eq!(with_builder_calls(message), message);
    }
}
