//! Commands for users, permissions, quotas and certificates.

pub mod acl;
pub(crate) mod acl_mistakes;
pub mod cert;
pub mod quota;
pub mod user;
