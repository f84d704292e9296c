//! Decoders for binary keys and values. Numbers are big-endian, and the names follow Kafka's serializers.

use base64::prelude::{BASE64_STANDARD, Engine as _};

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Decoder {
    Hex,
    Base64,
    /// 16-bit signed integer, big-endian.
    Short,
    /// 32-bit signed integer, big-endian.
    Integer,
    /// 64-bit signed integer, big-endian.
    Long,
    /// 32-bit IEEE 754 number, big-endian.
    Float,
    /// 64-bit IEEE 754 number, big-endian.
    Double,
    /// 16-byte UUID.
    Uuid,
}

impl Decoder {
    /// Returns the number of bytes that the decoder needs, or `None` if it accepts any length.
    pub(super) const fn width(self) -> Option<usize> {
        match self {
            Self::Hex | Self::Base64 => None,
            Self::Short => Some(2),
            Self::Integer | Self::Float => Some(4),
            Self::Long | Self::Double => Some(8),
            Self::Uuid => Some(16),
        }
    }

    /// Decodes the bytes as text. Returns `None` if their length is wrong for this decoder.
    pub(super) fn decode(self, bytes: &[u8]) -> Option<String> {
        Some(match self {
            Self::Hex => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
            Self::Base64 => BASE64_STANDARD.encode(bytes),
            Self::Short => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Integer => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Long => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Float => f32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Double => f64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Uuid => uuid::Uuid::from_slice(bytes).ok()?.to_string(),
        })
    }
}
