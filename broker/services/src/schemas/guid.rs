//! A schema's GUID, which is the same in every schema context (namespace) and every Raftline registry. Some clients
//! write it into record headers.

use raftline_proto::metadata::Schema;
use std::fmt;
use std::str::FromStr;

/// The first 16 bytes of a schema's digest, formatted as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guid(pub [u8; 16]);

impl From<&Schema> for Guid {
    fn from(schema: &Schema) -> Self {
        Self(std::array::from_fn(|at| schema.digest[at]))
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
