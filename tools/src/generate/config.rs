//! The broker's keys as a sample file, and as a page of the documentation.

use raftline_broker::config::{Arity, KEYS, Key};

/// `#key = value` is a line to take in; `# ` begins an explanation.
pub(super) fn sample() -> String {
    let head = "# Configuration of raftlined. Flags and RAFTLINE_* variables go before it.\n\
                # node-id, cluster and data-dir have to be set. `raftlined --config FILE --check` says whether it would do.\n\
                # Values are the defaults, or else say in capitals what is expected.\n";
    let entries = KEYS.iter().map(|key| format!("\n# {}\n#{} = {}\n", key.help, key.name, written(key)));
    head.to_owned() + &entries.collect::<String>()
}

fn written(key: &Key) -> toml::Value {
    let text = key.default.unwrap_or(key.value);
    match (key.arity, text.parse(), text.parse()) {
        (Arity::Many, ..) => vec![text].into(),
        (_, Ok(number), _) => toml::Value::Integer(number),
        (.., Ok(switch)) => toml::Value::Boolean(switch),
        _ => text.into(),
    }
}

pub(super) fn reference() -> String {
    let head = "# Configuration\n\n<!-- Made by `raftline generate config-reference`. -->\n\n\
        Each key of `raftlined` is a flag (`--node-id`), a variable (`RAFTLINE_NODE_ID`), and a key in the file that `--config` or `RAFTLINE_CONFIG` names;\n\
        they go before each other in this order. The file is TOML, or JSON if its name ends in `.json`. What may be repeated is a list there, and has\n\
        commas in a variable. All are read at the start. What topics can be told is in [topic-configs.md](topic-configs.md).\n\n\
        - `raftline generate config` prints a file to begin with.\n\
        - `raftlined --check` reads the keys and the certificates, and exits with 0 if they would do. It touches neither ports nor the data directory.\n\
        - `raftlined --print-config`, or `--print-config=json`, tells each value and where it came from.\n\n\
        | key | value | default | with `--dev` | meaning |\n| --- | --- | --- | --- | --- |\n";
    let rows = KEYS.iter().map(|key| {
        let code = |text: Option<&str>| text.map(|text| format!("`{text}`")).unwrap_or_default();
        let value = match key.arity {
            Arity::Switch => "a switch".to_owned(),
            Arity::One => code(Some(key.value)),
            Arity::Many => code(Some(key.value)) + ", repeated",
        };
        let cells =
            [code(Some(key.name)), value, code(key.default), code(key.dev_default), key.help.to_owned()];
        format!("| {} |\n", cells.map(|cell| cell.replace('|', r"\|")).join(" | "))
    });
    head.to_owned() + &rows.collect::<String>()
}
