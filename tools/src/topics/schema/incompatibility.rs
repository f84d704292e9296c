//! Turns the registry's incompatibility reports, which use Confluent's format, into plain sentences.

use raftline_client::AdminError;
use raftline_schemas::released_texts::without_roles;

/// Rewrites the message of a registration that was rejected as incompatible. Returns other errors unchanged.
pub(super) fn reword(mut error: AdminError, subject: &str) -> AdminError {
    if let AdminError::Refused(refusal) = &mut error
        && refusal
            .message
            .starts_with("Schema being registered is incompatible")
        && let Some((_, details)) = refusal.message.split_once("details: [")
    {
        refusal.message = describe(subject, details.strip_suffix(']').unwrap_or(details));
    }
    error
}

/// Describes the registry's comma-separated `details`, with one line per cause. Details in an unknown format are shown
/// unchanged.
pub(crate) fn describe(subject: &str, details: &str) -> String {
    // The text of the old schema follows its version, and may contain anything.
    let (reasons, rest) = details
        .split_once("{oldSchemaVersion: ")
        .unwrap_or((details, ""));
    let causes: String = reasons
        .split("description:'")
        .skip(1)
        .map(cause_line)
        .collect();
    if causes.is_empty() {
        return format!("the schema is not compatible with {subject}: {details}");
    }

    let version = rest
        .split_once('}')
        .map(|(version, _)| format!("version {version}"));
    let level = rest
        .rsplit_once("{compatibility: '")
        .and_then(|(_, level)| level.strip_suffix("'}"));
    let against = match (version, level) {
        (Some(version), Some(level)) => format!(" ({version}, compatibility level {level})"),
        (Some(version), None) => format!(" ({version})"),
        (None, _) => String::new(),
    };

    format!("the schema is not compatible with {subject}{against}:{causes}")
}

/// Formats one description, with "old schema" and "new schema" in place of "reader" and "writer".
fn cause_line(reason: &str) -> String {
    let text = reason
        .split_once("', additionalInfo:'")
        .map_or(reason, |(text, _)| text);
    format!("\n  {}", without_roles(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_becomes_plain_sentences() {
        let details = "{errorType:'READER_FIELD_MISSING_DEFAULT_VALUE', description:'The old schema (reader) cannot \
            read data written with the new schema (writer) at /fields/1: the writer lacks the field `email`, and \
            the reader has no default value for it', additionalInfo:'email'}, {oldSchemaVersion: 2}, \
            {oldSchema: 'description:'x'}, {compatibility: 'FORWARD'}";
        assert_eq!(
            describe("t-value", details),
            "the schema is not compatible with t-value (version 2, compatibility level FORWARD):\n  The old schema \
             cannot read data written with the new schema at /fields/1: the new schema lacks the field `email`, \
             and the old schema has no default value for it"
        );
    }

    #[test]
    fn an_unknown_format_is_shown_unchanged() {
        assert_eq!(
            describe("t-value", "why"),
            "the schema is not compatible with t-value: why"
        );
    }
}
