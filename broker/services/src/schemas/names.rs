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
    let kept = normal_name(name);
    let is_context = context_of(kept) == kept;
    let is_reserved = kept[context_of(kept).len()..] == *"__EMPTY";
    let is_long = kept.len() > TEXT_BYTES_MAX;
    if is_context || is_reserved || is_long || kept.trim().is_empty() || kept.chars().any(char::is_control) {
        return Err(SchemaRefusal::InvalidSubject(name.to_owned()));
    }
    Ok(kept)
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
