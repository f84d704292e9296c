//! An Avro schema as a graph of types. Names are resolved, and logical types are reduced to their underlying types.

/// The index of a type in its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeId(pub(super) usize);

/// A schema's root type and all types that it can reach.
#[derive(Clone, Debug)]
pub struct AvroGraph {
    pub(super) types: Vec<Type>,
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
    /// Whether a reader can supply a value if the writer's schema lacks the field.
    pub has_default: bool,
    pub of: TypeId,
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
}
