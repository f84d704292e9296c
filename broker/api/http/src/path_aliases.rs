//! Rewrites path aliases to the paths that the router serves.
//!
//! - A trailing slash is ignored: `/subjects/` is `/subjects`.
//! - A client's base URL may include a schema context, which is a namespace of subjects
//!   (`http://HOST:PORT/contexts/.shop`). The context then prefixes every path:
//!   `/contexts/.shop/subjects/orders-value/versions` is `/subjects/:.shop:orders-value/versions`.

use axum::http::Uri;
use raftline_shard::image::schemas::DEFAULT_CONTEXT;

/// Replaces an alias with the canonical path and query.
pub(crate) fn canonicalize(uri: &mut Uri) {
    let path = uri.path().trim_end_matches('/');
    let within = path
        .strip_prefix("/contexts/")
        .and_then(|rest| rest.split_once('/'));
    if path.len() == uri.path().len() && within.is_none() {
        return;
    }

    let query = uri.query().unwrap_or_default();
    let (path, query) = match within {
        Some((context, rest)) => in_context(context, rest, query),
        None if path.is_empty() => return,
        None => (path.to_owned(), query.to_owned()),
    };
    let question = if query.is_empty() { "" } else { "?" };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{path}{question}{query}").parse().ok();

    if let Ok(plain) = Uri::from_parts(parts) {
        *uri = plain;
    }
}

/// Rewrites a path and query that had a `/contexts/NAME` prefix. The name of the schema context (namespace) is added to
/// the subject names instead.
fn in_context(context: &str, path: &str, query: &str) -> (String, String) {
    let context = context.replace("%3A", ":").replace("%3a", ":");
    let prefix = match context.trim_matches(':').trim_start_matches('.') {
        "" => DEFAULT_CONTEXT.to_owned(),
        name => format!(":.{name}:"),
    };

    let says_its_own = |name: &str| {
        let start = name
            .get(..6)
            .unwrap_or(name)
            .replace("%3A", ":")
            .replace("%3a", ":");
        start.starts_with(":.") || start.starts_with(":*:")
    };

    let mut plain = String::new();
    let mut is_subject = false;
    for (at, part) in path.split('/').enumerate() {
        plain.push('/');
        if is_subject && !says_its_own(part) {
            plain.push_str(&prefix);
        }
        plain.push_str(part);
        is_subject =
            !is_subject && (part == "subjects" || (at == 0 && matches!(part, "config" | "mode")));
    }

    if matches!(plain.as_str(), "/config" | "/mode") {
        plain = format!("{plain}/{prefix}");
    }

    let named = match plain.as_str() {
        "/subjects" | "/schemas" => Some("subjectPrefix="),
        path if path.starts_with("/schemas/ids/") => Some("subject="),
        _ => None,
    };
    let Some(named) = named else {
        return (plain, query.to_owned());
    };

    let mut is_named = false;
    let parts = query
        .split('&')
        .filter(|part| !part.is_empty())
        .map(|part| match part.strip_prefix(named) {
            Some(value) => {
                is_named = true;
                if says_its_own(value) {
                    part.to_owned()
                } else {
                    format!("{named}{prefix}{value}")
                }
            }
            None => part.to_owned(),
        });

    let mut parts: Vec<String> = parts.collect();
    if !is_named {
        parts.push(format!("{named}{prefix}"));
    }
    (plain, parts.join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_prefix_moves_into_the_subject_name() {
        for (asked, served) in [
            ("/subjects", "/subjects"),
            ("/subjects/", "/subjects"),
            ("/", "/"),
            ("/contexts", "/contexts"),
            ("/contexts/?x=1", "/contexts?x=1"),
            (
                "/contexts/.c/subjects/s/versions/1",
                "/subjects/:.c:s/versions/1",
            ),
            ("/contexts/:.c:/subjects/:.d:s", "/subjects/:.d:s"),
            (
                "/contexts/%3A.c%3A/compatibility/subjects/s/versions",
                "/compatibility/subjects/:.c:s/versions",
            ),
            ("/contexts/./subjects/s", "/subjects/:.:s"),
            (
                "/contexts/c/subjects/?deleted=true",
                "/subjects?deleted=true&subjectPrefix=:.c:",
            ),
            (
                "/contexts/.c/schemas?subjectPrefix=a",
                "/schemas?subjectPrefix=:.c:a",
            ),
            (
                "/contexts/.c/schemas/ids/7?subject=s&format=x",
                "/schemas/ids/7?subject=:.c:s&format=x",
            ),
            ("/contexts/.c/config", "/config/:.c:"),
            (
                "/contexts/.c/mode/config?force=true",
                "/mode/:.c:config?force=true",
            ),
        ] {
            let mut uri: Uri = asked.parse().unwrap();
            canonicalize(&mut uri);
            assert_eq!(uri.to_string(), served, "{asked}");
        }
    }
}
