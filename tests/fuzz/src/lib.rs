//! The shared body of the schema fuzz targets, which runs every operation that a broker applies to a client's schema.

use raftline_schemas::{Language, Reference, framing, parse, record_name, stored_text};

/// Splits `text` at zero bytes, and compares the last two parts as versions of a schema. Earlier parts are references.
///
/// # Panics
/// If a schema is incompatible with itself, or its stored text has a different meaning.
pub fn compare(language: Language, text: &str) {
    let parts: Vec<&str> = text.split('\0').collect();
    let (versions, others) = match parts.as_slice() {
        [others @ .., old, new] => (vec![*old, *new], others),
        _ => (parts, &[][..]),
    };
    let names: Vec<String> = (0..others.len()).map(|nth| format!("other{nth}")).collect();
    let others: Vec<Reference<'_>> = names
        .iter()
        .zip(others)
        .map(|(name, text)| Reference { name, text })
        .collect();

    let mut parsed = Vec::new();
    for version in versions {
        let Ok(schema) = parse(language, version, &others) else {
            continue;
        };

        // The comparison may fail with `TooComplex`, which is not a bug.
        if let Ok(incompatibilities) = schema.incompatibilities(&schema) {
            assert!(
                incompatibilities.is_empty(),
                "the schema is incompatible with itself: {incompatibilities:?}"
            );
        }

        let kept = stored_text(language, version);
        let again = parse(language, &kept, &others).expect("the stored text is a valid schema");
        assert_eq!(
            again.normal_form(),
            schema.normal_form(),
            "the stored text has a different meaning: {kept}"
        );

        let _ = record_name(language, version, &others, &[0]);
        parsed.push(schema);
    }

    if let [old, new] = parsed.as_slice() {
        let _ = (new.incompatibilities(old), old.incompatibilities(new));
    }

    let _ = framing::split(text.as_bytes()).and_then(|(_, rest)| framing::message(rest));
}
