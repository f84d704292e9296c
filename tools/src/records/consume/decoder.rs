//! Decoders for binary keys and values. Numbers are big-endian, and the names follow Kafka's serializers.

use raftline_codec::Format;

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
        Format::from(self).text(bytes).map(String::from)
    }
}

impl From<Decoder> for Format {
    fn from(decoder: Decoder) -> Self {
        match decoder {
            Decoder::Hex => Self::Hex,
            Decoder::Base64 => Self::Base64,
            Decoder::Short => Self::Short,
            Decoder::Integer => Self::Integer,
            Decoder::Long => Self::Long,
            Decoder::Float => Self::Float,
            Decoder::Double => Self::Double,
            Decoder::Uuid => Self::Uuid,
        }
    }
}
