//! The encoding of values in URLs.

/// Percent-encodes every byte but the unreserved characters of RFC 3986, for use in a path, a query or a form.
#[must_use]
pub fn percent_encode(text: &str) -> String {
    let mut escaped = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }

    escaped
}
