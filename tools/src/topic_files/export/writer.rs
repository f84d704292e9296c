//! Writes an export in each format. A JSON string is also a YAML string and a TOML string, so every text is quoted as
//! in JSON, and no other tool takes a name such as `no` for a boolean.

use crate::support::output::json_object;
use serde_json::Value;

/// The keys and values of one topic, ACL, quota or schema, in the order in which to print them.
pub(super) type Entry = Vec<(&'static str, Value)>;

/// The name of a section, and its entries.
type Section = (&'static str, Vec<Entry>);

pub(super) fn yaml(sections: &[Section]) -> String {
    let mut text = String::new();
    for (name, entries) in sections {
        let empty_list = if entries.is_empty() { " []" } else { "" };
        text += &format!("{name}:{empty_list}\n");

        for entry in entries {
            let mut indent = "  - ";
            for (key, value) in entry {
                if let Value::Object(configs) = value {
                    text += &format!("{indent}{key}:\n");
                    for (config, value) in configs {
                        text += &format!("      {config}: {value}\n");
                    }
                } else {
                    text += &format!("{indent}{key}: {}\n", inline(value, ": "));
                }
                indent = "    ";
            }
        }
    }

    text
}

pub(super) fn toml(sections: &[Section]) -> String {
    // After a table's header, these keys would belong to that table.
    let mut text = String::new();
    for (name, entries) in sections {
        if entries.is_empty() {
            text += &format!("{name} = []\n");
        }
    }

    for (name, entries) in sections {
        for entry in entries {
            text += &format!("\n[[{name}]]\n");
            for (key, value) in entry {
                if let Value::Object(configs) = value {
                    for (config, value) in configs {
                        text += &format!("{key}.\"{config}\" = {value}\n");
                    }
                } else {
                    text += &format!("{key} = {}\n", inline(value, " = "));
                }
            }
        }
    }

    text.trim_start().to_owned()
}

pub(super) fn json(sections: &[Section]) -> Value {
    let object = |entry: &Entry| -> Value { json_object(entry.iter().cloned()) };

    let fields = sections
        .iter()
        .map(|(name, entries)| (*name, entries.iter().map(object).collect::<Value>()));

    json_object(fields)
}

/// Formats a value on one line, with `separator` between each key and its value.
fn inline(value: &Value, separator: &str) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| inline(item, separator)).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Object(fields) => {
            let fields: Vec<String> = fields
                .iter()
                .map(|(key, value)| format!("{key}{separator}{value}"))
                .collect();
            format!("{{{}}}", fields.join(", "))
        }
        scalar => scalar.to_string(),
    }
}
