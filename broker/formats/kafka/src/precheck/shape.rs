//! Types that describe a request's wire layout: its fields, their versions and their encodings.

use crate::limits::{DECODED_FACTOR_MAX, NESTING_MAX};
use crate::wire::Encoding;
use kafka_protocol::protocol::StrBytes;

/// The wire layout of one structure, in all its versions.
#[derive(Debug)]
pub struct Shape {
    name: &'static str,
    /// The fields, in wire order.
    fields: &'static [Field],
    /// The size of the decoded structure, excluding heap allocations.
    decoded_bytes: usize,
}

/// One member of a structure, with its type and version range.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    name: &'static str,
    /// The first API version that contains the field.
    first: i16,
    /// The last API version that contains the field.
    last: i16,
    kind: Kind,
    null: Null,
}

/// The wire type of a field.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A fixed-size value, such as an integer, of this many bytes.
    Fixed(usize),
    /// A string: a 16-bit or varint size, then UTF-8.
    Text,
    /// A byte field: a 32-bit or varint size, then the bytes.
    Bytes,
    /// An array: a 32-bit or varint count, then the elements.
    Array(Element),
    /// A marker byte, followed by a structure if the marker is 1.
    Optional(&'static Shape),
}

/// The wire type of an array's items.
#[derive(Clone, Copy, Debug)]
pub enum Element {
    /// An integer of this many bytes, both on the wire and in memory.
    Fixed(usize),
    /// A string, which must not be null.
    Text,
    Structure(&'static Shape),
}

/// Whether a field may be null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Null {
    Allowed,
    Refused,
}

impl Shape {
    /// Describes a structure that decodes to a `T`.
    ///
    /// # Panics
    /// At compile time, if the nesting exceeds `NESTING_MAX` or an array element can exceed `DECODED_FACTOR_MAX`.
    pub(crate) const fn of<T>(name: &'static str, fields: &'static [Field]) -> Self {
        let shape = Self {
            name,
            fields,
            decoded_bytes: size_of::<T>(),
        };
        assert!(shape.nesting() <= NESTING_MAX);

        let mut at = 0;
        while at < fields.len() {
            fields[at].assert_factor();
            at += 1;
        }
        shape
    }

    /// Returns the structure's name in Kafka's message schemas.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the fields that exist in `version`, in wire order.
    pub fn fields(&self, version: i16) -> impl Iterator<Item = &Field> + use<'_> {
        self.fields.iter().filter(move |field| field.is_in(version))
    }

    const fn nesting(&self) -> usize {
        let mut deepest = 0;
        let mut at = 0;
        while at < self.fields.len() {
            if let Kind::Array(Element::Structure(shape)) | Kind::Optional(shape) =
                self.fields[at].kind
                && shape.nesting() > deepest
            {
                deepest = shape.nesting();
            }
            at += 1;
        }

        deepest + 1
    }

    /// Returns the smallest encoded size of the structure.
    const fn bytes_min(&self, version: i16, encoding: Encoding) -> usize {
        let mut bytes = match encoding {
            Encoding::Fixed => 0,
            Encoding::Flexible => 1,
        };
        let mut at = 0;

        while at < self.fields.len() {
            if self.fields[at].is_in(version) {
                bytes += self.fields[at].kind.bytes_min(encoding);
            }
            at += 1;
        }

        bytes
    }
}

impl Field {
    const fn new(name: &'static str, kind: Kind) -> Self {
        Self {
            name,
            first: 0,
            last: i16::MAX,
            kind,
            null: Null::Refused,
        }
    }

    /// Describes an 8-bit integer or a boolean.
    pub(crate) const fn i8(name: &'static str) -> Self {
        Self::new(name, Kind::Fixed(1))
    }

    pub(crate) const fn i16(name: &'static str) -> Self {
        Self::new(name, Kind::Fixed(2))
    }

    pub(crate) const fn i32(name: &'static str) -> Self {
        Self::new(name, Kind::Fixed(4))
    }

    pub(crate) const fn i64(name: &'static str) -> Self {
        Self::new(name, Kind::Fixed(8))
    }

    pub(crate) const fn uuid(name: &'static str) -> Self {
        Self::new(name, Kind::Fixed(16))
    }

    pub(crate) const fn text(name: &'static str) -> Self {
        Self::new(name, Kind::Text)
    }

    pub(crate) const fn bytes(name: &'static str) -> Self {
        Self::new(name, Kind::Bytes)
    }

    pub(crate) const fn i8s(name: &'static str) -> Self {
        Self::new(name, Kind::Array(Element::Fixed(size_of::<i8>())))
    }

    pub(crate) const fn i32s(name: &'static str) -> Self {
        Self::new(name, Kind::Array(Element::Fixed(4)))
    }

    pub(crate) const fn i64s(name: &'static str) -> Self {
        Self::new(name, Kind::Array(Element::Fixed(8)))
    }

    pub(crate) const fn texts(name: &'static str) -> Self {
        Self::new(name, Kind::Array(Element::Text))
    }

    pub(crate) const fn array(name: &'static str, shape: &'static Shape) -> Self {
        Self::new(name, Kind::Array(Element::Structure(shape)))
    }

    pub(crate) const fn optional(name: &'static str, shape: &'static Shape) -> Self {
        Self::new(name, Kind::Optional(shape)).or_null()
    }

    /// Makes the field nullable.
    pub(crate) const fn or_null(self) -> Self {
        Self {
            null: Null::Allowed,
            ..self
        }
    }

    /// Restricts the field to version `first` and later.
    pub(crate) const fn since(self, first: i16) -> Self {
        Self { first, ..self }
    }

    /// Restricts the field to version `last` and earlier.
    pub(crate) const fn through(self, last: i16) -> Self {
        Self { last, ..self }
    }

    /// Returns the field's name in Kafka's message schemas.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the field's wire type.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns whether the field is nullable. Fixed-size fields never are.
    #[must_use]
    pub const fn null(&self) -> Null {
        self.null
    }

    const fn assert_factor(&self) {
        let Kind::Array(element) = self.kind else {
            return;
        };
        let mut version = self.first;
        while version <= VERSION_MAX && version <= self.last {
            let bytes_min = element.bytes_min(version, Encoding::Flexible);
            assert!(element.decoded_bytes() <= bytes_min * DECODED_FACTOR_MAX);
            version += 1;
        }
    }

    const fn is_in(&self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }
}

impl Kind {
    const fn bytes_min(self, encoding: Encoding) -> usize {
        match (self, encoding) {
            (Self::Fixed(bytes), _) => bytes,
            (Self::Optional(_), _)
            | (Self::Text | Self::Bytes | Self::Array(_), Encoding::Flexible) => 1,
            (Self::Text, Encoding::Fixed) => size_of::<i16>(),
            (Self::Bytes | Self::Array(_), Encoding::Fixed) => size_of::<i32>(),
        }
    }
}

impl Element {
    pub(super) const fn bytes_min(self, version: i16, encoding: Encoding) -> usize {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Text => Kind::Text.bytes_min(encoding),
            Self::Structure(shape) => shape.bytes_min(version, encoding),
        }
    }

    pub(super) const fn decoded_bytes(self) -> usize {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Text => size_of::<StrBytes>(),
            Self::Structure(shape) => shape.decoded_bytes,
        }
    }
}

/// An upper bound on the version number of any Kafka API.
const VERSION_MAX: i16 = 32;
