//! Limits on the size of schemas and on the work of comparing them.

/// The longest text of a schema. The limit applies to each reference separately.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The maximum length of a type's or field's full name. It is bounded because every nested name repeats it. Protoc
/// accepts packages of up to 511 bytes.
pub const NAME_BYTES_MAX: usize = 512;

/// The most dot-separated parts in a Protobuf full name or option name. The limit bounds the work, because each part
/// adds a scope to search or a level of recursion.
pub const NAME_PARTS_MAX: usize = 64;

/// The longest `$id` of a JSON Schema, including the enclosing ids. Every reference inside it is resolved against that
/// URI.
pub const BASE_URI_BYTES_MAX: usize = 2048;

/// The most references of one schema, including indirect ones.
pub const REFERENCES_MAX: usize = 256;

/// The deepest nesting of types in a comparison, including nesting through named types. Without named types, the JSON
/// parser already limits nesting to 127 levels.
pub const DEPTH_MAX: usize = 1000;

/// The size of the separate stack on which deeply nested schemas are processed, because a thread's own stack is too
/// small. One level of recursion uses 2 KiB, or 8 KiB in debug builds. Untouched pages cost no memory.
pub const STACK_BYTES: usize = 32 << 20;

/// The most incompatibilities reported for one type, including its nested types. Without a limit, the count could grow
/// exponentially: if each type in a chain uses the next one twice, it doubles at every level.
pub const INCOMPATIBILITIES_MAX: usize = 100;

/// The most type pairs, fields, symbols and incompatibilities that one comparison processes. Real schemas need a few
/// thousand, while two large unions of records could need millions.
pub const WORK_MAX: usize = 1 << 18;
