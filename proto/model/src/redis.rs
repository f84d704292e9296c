//! The replies of Redis commands.

use alloc::string::String;
use alloc::vec::Vec;

/// The reply to one Redis command, with the types of RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedisReply {
    /// A status such as `OK`.
    Status(String),
    /// An error, whose first word is a code such as `WRONGTYPE`.
    Error(String),
    Integer(i64),
    Bytes(Vec<u8>),
    /// A missing value, or an aborted transaction.
    Null,
    Array(Vec<RedisReply>),
}
