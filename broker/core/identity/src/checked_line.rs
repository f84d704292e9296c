//! Adds and verifies the checksum of the one-line files in the data directory, `recorded` and `clock`.
//!
//! The checksum is the line's last word, which earlier versions ignore.

/// Returns the file content for `line`.
pub fn encode(line: &str) -> String {
    format!(
        "{line}{SEPARATOR}{:08x}\n",
        crc32fast::hash(line.as_bytes())
    )
}

/// Returns the line without its checksum, or `None` if the file is corrupt. Lines of earlier versions have no checksum and are returned whole.
pub fn decode(text: &str) -> Option<&str> {
    match text.split_once(SEPARATOR) {
        Some((line, _)) => (encode(line) == text).then_some(line),
        // One flipped bit cannot remove both parts of the separator.
        None => (!text.contains("crc") && !text.contains('=')).then_some(text),
    }
}

const SEPARATOR: &str = " crc=";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_detected() {
        let text = encode("812 1050626 1764590000.123456789");
        assert_eq!(decode(&text), Some("812 1050626 1764590000.123456789"));

        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                std::str::from_utf8(&bytes).ok().and_then(decode),
                None,
                "bit {bit}"
            );
        }
    }
}
