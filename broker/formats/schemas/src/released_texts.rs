//! The wording of incompatibility reports that released CLIs recognise, from 35f1a8a0 on.
//!
//! Confluent's report format has no field for the direction of a check. These texts are therefore
//! part of the protocol, and must never be reworded.

/// The start of a description of a failed backward check.
pub const NEW_CANNOT_READ_OLD: &str =
    "The new schema (reader) cannot read data written with the old schema (writer)";

/// The start of a description of a failed forward check.
pub const OLD_CANNOT_READ_NEW: &str =
    "The old schema (reader) cannot read data written with the new schema (writer)";

/// Puts "old schema" and "new schema" in place of "reader" and "writer". Returns a description
/// without a direction unchanged.
#[must_use]
pub fn without_roles(description: &str) -> String {
    let (reader, writer) = if description.starts_with(NEW_CANNOT_READ_OLD) {
        ("the new schema", "the old schema")
    } else if description.starts_with(OLD_CANNOT_READ_NEW) {
        ("the old schema", "the new schema")
    } else {
        return description.to_owned();
    };

    description
        .replacen(" (reader)", "", 1)
        .replacen(" (writer)", "", 1)
        .replace("the reader", reader)
        .replace("the writer", writer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wording_of_35f1a8a0_is_sent_and_recognised() {
        for (sent, reader, writer) in [
            (NEW_CANNOT_READ_OLD, "new schema", "old schema"),
            (OLD_CANNOT_READ_NEW, "old schema", "new schema"),
        ] {
            let released = format!(
                "The {reader} (reader) cannot read data written with the {writer} (writer)"
            );
            assert_eq!(sent, released);

            assert_eq!(
                without_roles(&format!("{released}: the reader lacks the writer's field")),
                format!(
                    "The {reader} cannot read data written with the {writer}: the {reader} lacks \
                     the {writer}'s field"
                )
            );
        }

        assert_eq!(without_roles("the reader"), "the reader");
    }
}
