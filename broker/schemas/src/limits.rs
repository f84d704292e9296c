//! Bounds on what somebody sends as a schema.

/// The longest text of a schema, in bytes. Those that it refers to have as much each.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The longest full name of a type or a field, in bytes: whatever is named within it repeats it. Protoc takes packages of 511.
pub const NAME_BYTES_MAX: usize = 512;

/// How many parts a full name of Protobuf may have, or an option's: each is a scope to search, or a level of the stack.
pub const NAME_PARTS_MAX: usize = 64;

/// The `$id` of a JSON schema together with those around it, in bytes: each reference within it is resolved against that.
pub const BASE_URI_BYTES_MAX: usize = 2048;

/// How many schemas one may refer to, with those that they refer to.
pub const REFERENCES_MAX: usize = 256;

/// How far types may lead into each other, by their names, too: each step takes some of the stack. A text in JSON ends at 127 levels.
pub const DEPTH_MAX: usize = 1000;

/// What comparing has for a stack: a thread's own is too small for so many levels. They take 2 KiB each, 8 without optimisation; pages
/// that nobody touches cost nothing.
pub const STACK_BYTES: usize = 32 << 20;

/// How many things that do not fit are told of one type, with all that is in it. Types that are used twice, by types that are used
/// twice, would double them with each step.
pub const MISFITS_MAX: usize = 100;

/// How many pairs of types, fields and symbols are compared for one answer, and misfits noted. Real schemas have a few thousand; two
/// unions of many records could ask for millions.
pub const WORK_MAX: usize = 1 << 18;
