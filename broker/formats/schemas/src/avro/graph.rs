//! An Avro schema as a graph of types. Names are resolved, and logical types are kept apart from their underlying types.

use super::LogicalType;
use std::collections::HashMap;

/// The index of a type in its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeId(pub(super) usize);

/// A schema's root type and all types that it can reach.
#[derive(Clone, Debug)]
pub struct AvroGraph {
    pub(super) types: Vec<Type>,
    pub(super) logical_types: HashMap<TypeId, LogicalType>,
    pub(super) root: TypeId,
}

/// An Avro type, with the details that affect its encoding and compatibility.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    /// An array with this item type.
    Array(TypeId),
    /// A map from strings to this value type.
    Map(TypeId),
    Union(Vec<TypeId>),
    Record {
        name: TypeName,
        fields: Vec<RecordField>,
    },
    Enum {
        name: TypeName,
        symbols: Vec<String>,
        /// Whether a reader substitutes a default for unknown symbols.
        has_default: bool,
    },
    Fixed {
        name: TypeName,
        /// The length in bytes.
        size: u64,
    },
}

/// The full name and the aliases of a record, enum or fixed type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeName {
    /// The name, including any namespace.
    pub full: String,
    /// The type's former full names.
    pub aliases: Vec<String>,
}

/// The name, type and resolution attributes of one field of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordField {
    pub name: String,
    /// The field's former names.
    pub aliases: Vec<String>,
    /// The value, as JSON text, that a reader supplies if the writer's schema lacks the field.
    pub default: Option<String>,
    pub of: TypeId,
}

impl Type {
    /// Returns the name of a record, enum or fixed type.
    #[must_use]
    pub const fn name(&self) -> Option<&TypeName> {
        match self {
            Self::Record { name, .. } | Self::Enum { name, .. } | Self::Fixed { name, .. } => {
                Some(name)
            }
            _ => None,
        }
    }
}

impl TypeName {
    /// Returns the name without its namespace.
    #[must_use]
    pub fn short(&self) -> &str {
        self.full.rsplit('.').next().unwrap_or_default()
    }
}

impl AvroGraph {
    /// Returns the schema's top-level type.
    #[must_use]
    pub const fn root(&self) -> TypeId {
        self.root
    }

    /// Returns the type with this id.
    ///
    /// # Panics
    /// May panic if the id belongs to another graph.
    #[must_use]
    pub fn get(&self, at: TypeId) -> &Type {
        &self.types[at.0]
    }

    #[must_use]
    pub fn logical_type(&self, at: TypeId) -> Option<LogicalType> {
        self.logical_types.get(&at).copied()
    }

    /// Returns whether the type is a union with the variant `null`.
    #[must_use]
    pub fn is_nullable(&self, at: TypeId) -> bool {
        let Type::Union(variants) = self.get(at) else {
            return false;
        };
        variants
            .iter()
            .any(|variant| *self.get(*variant) == Type::Null)
    }
}
