//! Runs Redis scripts on Lua 5.1, within limits of work and memory.
//!
//! [`LuaEngine`] is the entry point. `sandbox.lua` builds the environment that scripts see, and `meter` counts their work.
//! Library functions in Rust never call a script's functions, so their buffers and stack frames cannot pile up.

#![forbid(unsafe_code)]

mod bit;
mod command_reply;
mod engine;
mod errors;
mod interpreter;
mod json;
mod limits;
mod message_pack;
mod meter;
mod native;
mod numbers;
mod pattern;
mod random;
mod redis;
mod sandbox;
mod script_reply;
mod source;
mod strings;
mod structs;

pub use engine::LuaEngine;
pub use source::digest;
