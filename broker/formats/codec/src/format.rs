//! Converts a key, value or header between bytes and displayed text.

use crate::limits::DISPLAY_BYTES_MAX;
use crate::marks::Marks;
use crate::protobuf_reader::Message;
use crate::{CodecError, Codecs, json, schema_id};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::borrow::Cow;
use uuid::Uuid;

/// A way to display bytes. Numbers are big-endian, and are named after Kafka's serializers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// The first that fits of a known schema, JSON, text and hex.
    #[default]
    Auto,
    Text,
    Json,
    Hex,
    Base64,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Uuid,
    /// The registered schema whose id starts the bytes.
    Schema,
    /// A record of a coordinator's topic.
    Internal,
}

/// A key, value or header as it is displayed.
#[derive(Debug)]
pub struct Decoded<'a> {
    pub bytes: &'a [u8],
    pub text: Cow<'a, str>,
    /// The format of `text`, which is never `Auto`.
    pub format: Format,
    pub schema_id: Option<u32>,
    /// The full name of the Protobuf message type.
    pub message: Option<String>,
    /// The reason why the chosen format or the schema was not used.
    pub error: Option<CodecError>,
    pub(crate) protobuf: Option<Message<'a>>,
    pub(crate) marks: Marks,
}

/// Decodes bytes for display. If they do not fit the format, the result is text or hex, with an error.
#[must_use]
pub fn decode<'a>(bytes: &'a [u8], format: Format, codecs: &Codecs) -> Decoded<'a> {
    let id = schema_id(bytes);
    let decoded = match (format, id.and_then(|id| codecs.get(&id))) {
        (Format::Auto | Format::Schema, Some(_)) if bytes.len() > DISPLAY_BYTES_MAX => {
            Err(CodecError::OverBudget)
        }
        (Format::Auto | Format::Schema, Some(codec)) => codec.display_bounded(bytes),
        (Format::Auto, None) => Ok(guess(bytes)),
        (Format::Schema, None) => Err(CodecError::Undecodable(match id {
            Some(id) => format!("schema {id} is not available"),
            None => "the data does not begin with a schema id".to_owned(),
        })),
        (chosen, _) => chosen
            .text(bytes)
            .map(|text| Decoded::new(bytes, text, chosen))
            .ok_or_else(|| {
                CodecError::Undecodable(format!(
                    "these {} bytes cannot be read as {}",
                    bytes.len(),
                    chosen.name()
                ))
            }),
    };

    decoded.unwrap_or_else(|error| Decoded {
        error: Some(error),
        ..guess(bytes)
    })
}

impl<'a> Decoded<'a> {
    pub(crate) const fn new(bytes: &'a [u8], text: Cow<'a, str>, format: Format) -> Self {
        Self {
            bytes,
            text,
            format,
            schema_id: None,
            message: None,
            error: None,
            protobuf: None,
            marks: Marks::new(),
        }
    }

    /// Returns the byte position at which `slice` starts, if it is a slice of this text.
    pub(crate) fn position_of(&self, slice: &str) -> Option<usize> {
        let position = slice.as_ptr().addr().checked_sub(self.text.as_ptr().addr());
        position.filter(|position| *position < self.text.len())
    }

    /// Returns the reason why a field of an otherwise decoded value is shown as bytes.
    pub(crate) fn field_error(&self) -> Option<CodecError> {
        let url = self.marks.undecoded_type.as_ref()?;
        Some(CodecError::Undecodable(format!(
            "a field holds a `{url}`, which the schema does not import or which is malformed"
        )))
    }

    /// Returns true if the text is valid, compact JSON.
    #[must_use]
    pub const fn is_json(&self) -> bool {
        matches!(
            self.format,
            Format::Json | Format::Schema | Format::Internal
        )
    }
}

impl Format {
    /// Returns the name used in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Text => "text",
            Self::Json => "json",
            Self::Hex => "hex",
            Self::Base64 => "base64",
            Self::Short => "short",
            Self::Integer => "integer",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Uuid => "uuid",
            Self::Schema => "schema",
            Self::Internal => "internal",
        }
    }

    /// Returns the displayed text, or `None` if the bytes do not fit or the format needs more than the bytes.
    #[must_use]
    pub fn text(self, bytes: &[u8]) -> Option<Cow<'_, str>> {
        Some(Cow::Owned(match self {
            Self::Auto => return Some(guess(bytes).text),
            Self::Text => return Some(String::from_utf8_lossy(bytes)),
            Self::Json => return json::checked(bytes).ok().map(json::compact),
            Self::Hex => const_hex::encode(bytes),
            Self::Base64 => BASE64_STANDARD.encode(bytes),
            Self::Short => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Integer => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Long => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Float => f32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Double => f64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Uuid => Uuid::from_slice(bytes).ok()?.to_string(),
            Self::Schema | Self::Internal => return None,
        }))
    }

    /// Encodes displayed text. `Auto` means text. For a schema, use [`crate::Codec::encode`].
    ///
    /// # Errors
    /// The text does not fit the format.
    pub fn encode(self, text: &str) -> Result<Vec<u8>, CodecError> {
        if self == Self::Json {
            json::checked(text.as_bytes()).map_err(CodecError::NotJson)?;
        }

        self.bytes(text).ok_or_else(|| {
            CodecError::Mismatch(format!("`{text:.60}` cannot be encoded as {}", self.name()))
        })
    }

    fn bytes(self, text: &str) -> Option<Vec<u8>> {
        let word = text.trim();
        // A float that is too large parses as an infinity.
        let is_name = word.ends_with(char::is_alphabetic);

        Some(match self {
            Self::Auto | Self::Text | Self::Json => text.into(),
            Self::Hex => from_hex(word)?,
            Self::Base64 => BASE64_STANDARD.decode(word).ok()?,
            Self::Short => word.parse::<i16>().ok()?.to_be_bytes().into(),
            Self::Integer => word.parse::<i32>().ok()?.to_be_bytes().into(),
            Self::Long => word.parse::<i64>().ok()?.to_be_bytes().into(),
            Self::Float => word
                .parse::<f32>()
                .ok()
                .filter(|it| is_name || it.is_finite())?
                .to_be_bytes()
                .into(),
            Self::Double => word
                .parse::<f64>()
                .ok()
                .filter(|it| is_name || it.is_finite())?
                .to_be_bytes()
                .into(),
            Self::Uuid => Uuid::try_parse(word).ok()?.into_bytes().into(),
            Self::Schema | Self::Internal => return None,
        })
    }
}

/// Displays bytes without a schema. Only objects and lists count as JSON, so that the key `17` stays text.
pub(crate) fn guess(bytes: &[u8]) -> Decoded<'_> {
    if matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..])
        && let Some(text) = Format::Json.text(bytes)
    {
        return Decoded::new(bytes, text, Format::Json);
    }

    let is_binary = |byte: &u8| *byte < b' ' && !b"\t\n\r\x1b".contains(byte);
    match str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().any(is_binary) => Decoded::new(bytes, text.into(), Format::Text),
        _ => Decoded::new(bytes, const_hex::encode(bytes).into(), Format::Hex),
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: String = text.split_whitespace().collect();
    const_hex::decode(digits).ok()
}
