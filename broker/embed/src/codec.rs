//! The encoding of commands, queries and their results.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};

/// A type that can be stored in the log and sent between nodes.
///
/// Every serde type is encoded with [postcard](https://postcard.rs/wire/1.1/), which stores no field
/// names. To change such a type later, only add enum variants at the end. For another format, implement this trait for a
/// type of your own, or use [`RawBytes`].
pub trait Codec: Sized {
    /// Encodes the value. Equal replies must have encodings of equal size on all replicas.
    ///
    /// # Errors
    /// Fails if the format cannot represent the value.
    fn encode(&self) -> io::Result<Vec<u8>>;

    /// Decodes a value.
    ///
    /// # Errors
    /// Fails unless the bytes are exactly one value.
    fn decode(bytes: &[u8]) -> io::Result<Self>;
}

impl<T: Serialize + DeserializeOwned> Codec for T {
    fn encode(&self) -> io::Result<Vec<u8>> {
        postcard::to_vec(self).map_err(invalid)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        // A replica that ignored a field of a newer program would silently differ from the other replicas.
        match postcard::take_from_bytes(bytes).map_err(invalid)? {
            (value, []) => Ok(value),
            (_, rest) => Err(invalid(format!("{} bytes follow the value", rest.len()))),
        }
    }
}

/// Bytes that are stored and sent as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawBytes(pub Vec<u8>);

impl Codec for RawBytes {
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        Ok(Self(bytes.to_vec()))
    }
}

fn invalid(cause: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause.to_string())
}
