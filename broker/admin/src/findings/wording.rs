//! The formats of sizes, durations, brokers and partitions in findings. The CLI's other output uses them too.

use raftline_config::units::format_millis;

/// Formats a count with thousands separators.
pub fn count(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a number with its noun, such as `1 topic` or `1,200 topics`.
pub fn counted(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{} {noun}s", count(number)),
    }
}

/// The maximum number of partitions that one message names.
const PARTITIONS_NAMED_MAX: usize = 3;

/// Formats a size with a suitable binary unit.
pub fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).to_string()
}

/// Formats an estimated duration. From two minutes on, it is rounded up to whole minutes.
pub fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => format_millis(seconds * 1000),
        120.. => format_millis(seconds.div_ceil(60).saturating_mul(60_000)),
    }
}

/// Formats node ids as a comma-separated list, or a dash if there are none.
pub fn nodes(nodes: &[u32]) -> String {
    if nodes.is_empty() {
        return "-".into();
    }

    let ids: Vec<String> = nodes.iter().map(u32::to_string).collect();
    ids.join(",")
}

/// Names brokers in a sentence, such as `broker 1` or `brokers 1, 2 and 3`.
pub fn brokers(ids: &[u32]) -> String {
    match ids {
        [] => "no broker".to_owned(),
        [one] => format!("broker {one}"),
        [some @ .., last] => format!("brokers {} and {last}", nodes(some).replace(',', ", ")),
    }
}

/// Names a Raft group: `topic/partition`, a label for the metadata log, or else its id.
pub fn group_name(group: u64, topic: &str, partition: u32) -> String {
    match (group, topic) {
        (0, _) => "the metadata log".into(),
        (_, "") => format!("Raft group {group}"),
        _ => format!("{topic}/{partition}"),
    }
}

/// Joins partition names into a short list, such as `t/0, t/1, t/2 and 9 more`.
pub(crate) fn abbreviate(places: &[impl ToString]) -> String {
    let named = places.iter().take(PARTITIONS_NAMED_MAX);
    let names: Vec<String> = named.map(ToString::to_string).collect();

    match places.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Replaces control characters, including line breaks, with `?`. Use it for names that clients choose.
pub fn printable(text: &str) -> String {
    text.replace(is_unsafe, "?")
}

/// Returns true for control characters, and for the Unicode controls that reorder the text after them.
pub fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
