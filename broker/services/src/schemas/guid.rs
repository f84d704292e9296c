//! A schema's GUID, which is the same in every schema context (namespace) and every Raftline registry. Some clients
//! write it into record headers.

use super::Schemas;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::Schema;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The GUID with which a schema was imported, or else the first 16 bytes of its digest. It is formatted as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Returns the JSON `details` of a schema, with this GUID as its first member. The digest does not cover it.
    pub(super) fn stored_in(self, details: &str) -> String {
        match details.strip_prefix('{') {
            Some(members) => format!("{IMPORTED_PREFIX}{self}\",{members}"),
            None => format!("{IMPORTED_PREFIX}{self}\"}}"),
        }
    }

    /// Returns the context and id of each schema whose digest gives this GUID.
    pub(super) fn computed_places(self, schemas: &Schemas) -> Vec<(Arc<str>, SchemaId)> {
        let places = schemas.with_digest(self.0);
        places
            .map(|(context, id)| (Arc::clone(context), id))
            .collect()
    }

    /// Returns the context and id of each schema that was imported with this GUID. It scans the whole registry.
    pub(super) fn imported_places(self, schemas: &Schemas) -> Vec<(Arc<str>, SchemaId)> {
        let wanted = self.to_string();
        let mut places = Vec::new();
        for context in schemas.contexts() {
            for (id, schema) in schemas.schemas(context) {
                if imported_text(schema) == Some(&wanted) {
                    places.push((Arc::clone(context), id));
                }
            }
        }
        places
    }
}

/// Returns the GUID with which a schema was imported.
pub(super) fn imported_text(schema: &Schema) -> Option<&str> {
    schema
        .details
        .strip_prefix(IMPORTED_PREFIX)?
        .split('"')
        .next()
}

/// The start of the details of a schema that has an imported GUID.
const IMPORTED_PREFIX: &str = r#"{"guid":""#;

impl From<&Schema> for Guid {
    fn from(schema: &Schema) -> Self {
        let imported = imported_text(schema).and_then(|text| text.parse().ok());
        imported.unwrap_or_else(|| Self(std::array::from_fn(|at| schema.digest[at])))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, byte) in self.0.iter().enumerate() {
            let hyphen = if HYPHENS.contains(&at) { "-" } else { "" };
            write!(formatter, "{hyphen}{byte:02x}")?;
        }
        Ok(())
    }
}

/// The indexes of the bytes that a hyphen precedes.
const HYPHENS: [usize; 4] = [4, 6, 8, 10];

impl FromStr for Guid {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let digits = text.replace('-', "");
        let number = u128::from_str_radix(&digits, 16).map_err(|_| ())?;
        if digits.len() == 32 {
            Ok(Self(number.to_be_bytes()))
        } else {
            Err(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guid_round_trips_through_uuid_text() {
        let guid = Guid(std::array::from_fn(|at| u8::try_from(at * 16).unwrap()));
        assert_eq!(guid.to_string(), "00102030-4050-6070-8090-a0b0c0d0e0f0");
        assert_eq!(guid.to_string().parse(), Ok(guid));
        for other in [
            "",
            "00102030-4050-6070-8090-a0b0c0d0e0",
            "x0102030-4050-6070-8090-a0b0c0d0e0f0",
        ] {
            assert_eq!(other.parse::<Guid>(), Err(()), "{other}");
        }
    }
}
