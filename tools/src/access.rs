//! Commands for users, permissions, quotas and certificates.

pub mod acl;
pub mod cert;
pub mod quota;
pub mod user;
