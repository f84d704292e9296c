//! SHA-256, for fingerprints of files and schemas.

use aws_lc_rs::digest::{Context, SHA256};

/// Returns the SHA-256 digest of the concatenated `parts`.
pub fn sha256(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part.as_ref());
    }
    context
        .finish()
        .as_ref()
        .try_into()
        .expect("a SHA-256 digest has 32 bytes")
}

#[cfg(test)]
mod tests {
    #[test]
    fn parts_hash_like_their_concatenation() {
        let digest = super::sha256(["a", "", "bc"])
            .map(|byte| format!("{byte:02x}"))
            .concat();
        // The test vector for "abc" in FIPS 180-2.
        assert_eq!(
            digest,
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }
}
