//! Validates topic names by Kafka's rules, which make them safe as file names, metric names and path segments.

use crate::types::InvalidTopicName;
use raftline_proto::limits::TOPIC_NAME_BYTES_MAX;

/// Checks that `name` is a legal topic name.
///
/// # Errors
/// Returns the rule that the name violates.
pub fn check_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    if name.is_empty() {
        return Err(InvalidTopicName::Empty);
    }

    if name == "." || name == ".." {
        return Err(InvalidTopicName::Reserved);
    }

    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(InvalidTopicName::TooLong);
    }

    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if !name.bytes().all(legal) {
        return Err(InvalidTopicName::IllegalCharacter);
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_topic_name;

    #[test]
    fn legal_names_are_accepted() {
        for name in ["a", "orders", "Orders.v2_x-1", "...", "-", &"x".repeat(249)] {
            assert_eq!(check_topic_name(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn illegal_names_are_rejected() {
        for name in [
            "",
            ".",
            "..",
            "a/b",
            "/",
            "a b",
            "ä",
            "a\\b",
            "a\0",
            "a\n",
            "a:b",
            &"x".repeat(250),
        ] {
            assert!(check_topic_name(name).is_err(), "{name:?}");
        }
    }
}
