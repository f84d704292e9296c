//! Explains to users why two versions of a schema are incompatible.

use raftline_schemas::released_texts::{NEW_CANNOT_READ_OLD, OLD_CANNOT_READ_NEW};
use raftline_schemas::{Incompatibility, Language};

/// The schema that was the reader in a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reader {
    NewSchema,
    OldSchema,
}

/// Formats an incompatibility with the keys that Confluent's registry uses.
pub(super) fn explain(found: &Incompatibility, reader: Reader, language: Language) -> String {
    let Incompatibility { code, path, detail } = found;
    if *code == "UNRESOLVED_SCHEMA" {
        // The detail names the side that cannot be resolved.
        let side = if (detail == "reader") == matches!(reader, Reader::NewSchema) {
            "new"
        } else {
            "old"
        };

        return format!(
            "{{errorType:'{code}', description:'Compatibility cannot be checked, so the schema counts as \
             incompatible: the {side} schema uses types that cannot be resolved. To register the new \
             version anyway, set the compatibility level to NONE', additionalInfo:'{side} schema'}}"
        );
    }

    let outcome = match reader {
        Reader::NewSchema => NEW_CANNOT_READ_OLD,
        Reader::OldSchema => OLD_CANNOT_READ_NEW,
    };

    let place = match language {
        _ if path == "/" => String::new(),
        // The cause names the message already.
        Language::Protobuf
            if *code == "MESSAGE_REMOVED" && path.strip_prefix('/') == Some(detail) =>
        {
            String::new()
        }
        Language::Protobuf => format!(" at {}", protobuf_place(path)),
        Language::Avro | Language::Json => format!(" at {path}"),
    };

    let cause = cause(code, detail);
    format!(
        "{{errorType:'{code}', description:'{outcome}{place}: {cause}', additionalInfo:'{detail}'}}"
    )
}

/// Turns a path such as `/Order/1` into "field number 1 of message Order".
fn protobuf_place(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let Some(at) = parts.iter().position(|part| part.parse::<u32>().is_ok()) else {
        return parts.join(".");
    };

    let field = format!(
        "field number {} of message {}",
        parts[at],
        parts[..at].join(".")
    );
    match parts[at + 1..].join(".").as_str() {
        "" => field,
        inner => format!("field {inner} of the imported type used by {field}"),
    }
}

/// Returns the cause as a sentence. For the codes listed here, `detail` is only a name. For the others, it is a
/// sentence already.
fn cause(code: &str, detail: &str) -> String {
    match code {
        "MISSING_UNION_BRANCH" => {
            format!("no branch of the reader's union accepts the writer's type ({detail})")
        }
        "MISSING_ENUM_SYMBOLS" => {
            format!("the reader's enum has no default, and lacks the symbols {detail}")
        }
        "READER_FIELD_MISSING_DEFAULT_VALUE" => {
            format!(
                "the writer lacks the field `{detail}`, and the reader has no default value for it"
            )
        }
        "NAME_MISMATCH" => {
            format!(
                "the writer's type is named `{detail}`, but the reader's type has no such name or alias"
            )
        }
        "MESSAGE_REMOVED" => format!("the reader does not define the message `{detail}`"),
        "ONEOF_FIELD_REMOVED" => {
            format!("the writer has the oneof field `{detail}`, but the reader does not")
        }
        "REQUIRED_FIELD_REMOVED" => {
            format!("the reader lacks the writer's required field `{detail}`")
        }
        "REQUIRED_FIELD_ADDED" => {
            format!("the writer lacks the reader's required field `{detail}`")
        }
        "MULTIPLE_FIELDS_MOVED_TO_ONEOF" | "FIELD_MOVED_TO_EXISTING_ONEOF" => {
            format!(
                "the reader's oneof `{detail}` allows only one of its fields to be set, but the writer can \
                 set several"
            )
        }
        "PATTERN_ADDED" | "PATTERN_CHANGED" => {
            format!("the reader requires the pattern `{detail}`, but the writer does not")
        }
        "REQUIRED_ATTRIBUTE_ADDED" | "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL" => {
            format!("the reader requires the property `{detail}`, but the writer can omit it")
        }
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL" => {
            format!("the writer allows the property `{detail}`, but the reader does not")
        }
        "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
        | "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL" => {
            format!("the writer allows values for the property `{detail}` that the reader rejects")
        }
        "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
        | "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
        | "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL" => format!(
            "only the reader defines the property `{detail}`, but the writer allows additional properties, \
             so its data may have any value under that name"
        ),
        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL" => {
            format!("the writer allows an array item at index {detail}, but the reader does not")
        }
        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL"
        | "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
        | "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL" => {
            format!("the writer allows values at array index {detail} that the reader rejects")
        }
        "DEPENDENCY_ARRAY_ADDED"
        | "DEPENDENCY_ARRAY_EXTENDED"
        | "DEPENDENCY_ARRAY_CHANGED"
        | "DEPENDENCY_SCHEMA_ADDED" => {
            format!(
                "if the property `{detail}` is present, the reader has stricter requirements than the \
                 writer"
            )
        }
        _ => detail.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protobuf_path_is_explained_in_words() {
        assert_eq!(
            protobuf_place("/Order/Line/1"),
            "field number 1 of message Order.Line"
        );
        assert_eq!(protobuf_place("/Order/Line"), "Order.Line");
        assert_eq!(
            protobuf_place("/Order/1/2"),
            "field 2 of the imported type used by field number 1 of message Order"
        );
    }

    #[test]
    fn an_explanation_says_which_schema_is_the_reader() {
        let found = Incompatibility {
            code: "READER_FIELD_MISSING_DEFAULT_VALUE",
            path: "/fields/1".to_owned(),
            detail: "email".to_owned(),
        };
        assert_eq!(
            explain(&found, Reader::OldSchema, Language::Avro),
            "{errorType:'READER_FIELD_MISSING_DEFAULT_VALUE', description:'The old schema (reader) cannot \
             read data written with the new schema (writer) at /fields/1: the writer lacks the field \
             `email`, and the reader has no default value for it', additionalInfo:'email'}"
        );
    }
}
