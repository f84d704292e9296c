//! Subject names. The form `:.context:subject` places a subject in a context, a namespace with its own schema ids.
//! `:.:subject` is in the default context, and is the same as `subject`.

use super::SchemaRefusal;
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_shard::image::schemas::{DEFAULT_CONTEXT, context_of};

/// The name under which the settings that apply to all schema contexts (namespaces) are stored.
pub(super) const ALL_CONTEXTS: &str = ":.__GLOBAL:";

/// Returns the form in which a subject name is stored. `:.:`, which names the default schema context (namespace),
/// becomes the empty string.
pub fn normal_name(name: &str) -> &str {
    match name {
        "__GLOBAL" => ALL_CONTEXTS,
        _ => name.strip_prefix(DEFAULT_CONTEXT).unwrap_or(name),
    }
}

/// Validates a subject name and returns the form in which it is stored.
///
/// # Errors
/// Fails if the name denotes a whole schema context (namespace), is reserved, too long or blank, or contains control
/// characters.
pub fn subject_name(name: &str) -> Result<&str, SchemaRefusal> {
    match name_fault(name) {
        Some(_) => Err(SchemaRefusal::InvalidSubject(name.to_owned())),
        None => Ok(normal_name(name)),
    }
}

/// Returns a sentence that says why a subject name is invalid, or `None` if it is valid.
pub(super) fn name_fault(name: &str) -> Option<String> {
    let kept = normal_name(name);
    Some(if kept.trim().is_empty() {
        "The name is blank".into()
    } else if context_of(kept) == kept {
        "The name has a context, but no subject after the context".into()
    } else if kept[context_of(kept).len()..] == *"__EMPTY" {
        "The name __EMPTY is reserved".into()
    } else if kept.len() > TEXT_BYTES_MAX {
        format!("The name is longer than {TEXT_BYTES_MAX} bytes")
    } else if kept.chars().any(char::is_control) {
        "The name contains a control character, such as a line break or tab".into()
    } else {
        return None;
    })
}

/// Returns whether a subject matches a prefix. The prefix can select one schema context (namespace), the default
/// context (`:.:`), or all contexts (`:*:`).
pub fn has_prefix(subject: &str, prefix: &str) -> bool {
    let within = context_of(subject);
    if let Some(prefix) = prefix.strip_prefix(":*:") {
        return subject[within.len()..].starts_with(prefix);
    }
    match prefix.strip_prefix(DEFAULT_CONTEXT) {
        Some(prefix) => within.is_empty() && subject.starts_with(prefix),
        None => subject.starts_with(prefix),
    }
}
