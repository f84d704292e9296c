//! Users, ACLs and quotas, as stored by the metadata group.
//!
//! Their names and numeric codes are Kafka's, both on the wire and on disk.

/// Declares an enum whose variants each have a numeric code and a name.
macro_rules! coded {
    ($(#[$doc:meta])* $type:ident { $($(#[$case_doc:meta])* $case:ident = $code:literal, $name:literal;)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[$case_doc])* $case = $code,)+
        }

        impl $type {
            /// All variants, in ascending order of their codes.
            pub const ALL: &[Self] = &[$(Self::$case,)+];

            /// Returns the code used on the wire and on disk, from 1 to 127.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// Converts a code, or returns `None` if it is unknown.
            pub fn from_code(code: impl Into<i32>) -> Option<Self> {
                let code = code.into();
                Self::ALL.iter().copied().find(|case| i32::from(case.code()) == code)
            }

            /// Returns the human-readable name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$case => $name,)+
                }
            }
        }

        impl core::fmt::Display for $type {
            fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                formatter.write_str(self.name())
            }
        }

        /// Ignores case, dashes and underscores. The error lists the valid names.
        impl core::str::FromStr for $type {
            type Err = alloc::string::String;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let plain = |name: &str| name.replace(['-', '_'], "").to_ascii_lowercase();
                let found = Self::ALL.iter().copied().find(|case| plain(case.name()) == plain(text));
                found.ok_or_else(|| alloc::format!("expected one of {}", [$($name),+].join(", ")))
            }
        }
    };
}

mod acl;
mod hosts;

pub use acl::{
    Acl, AclFilter, CLUSTER_NAME, EVERYBODY, Operation, PatternFilter, PatternType, Permission,
    Resource, ResourcePattern, ResourceType, WILDCARD,
};
pub use hosts::Hosts;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// An idempotent change to a credential, ACL or quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessRecord {
    AclCreated(Acl),
    AclDeleted(Acl),
    /// Sets a credential, or deletes it with `None`. A user without credentials no longer exists.
    Credential {
        user: Arc<str>,
        mechanism: ScramMechanism,
        credential: Option<ScramCredential>,
    },
    /// Sets a quota, or deletes it with `None`.
    Quota {
        entity: QuotaEntity,
        kind: QuotaKind,
        rate: Option<QuotaRate>,
    },
}

coded! {
    /// The hash function of a credential (KIP-554).
    ScramMechanism {
        Sha256 = 1, "SCRAM-SHA-256";
        Sha512 = 2, "SCRAM-SHA-512";
    }
}

impl ScramMechanism {
    /// Returns the size of a hash, which is also the size of every key and proof.
    #[must_use]
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// The stored form of a password (RFC 5802, section 3). It cannot be used to log in, but allows offline password guessing.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The PBKDF2 iteration count, from 4,096 to 16,384.
    pub iterations: u32,
    /// The salt, of 1 to 255 bytes.
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

/// Omits the salt and the keys, because metadata records are logged and dumped.
impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// The subject of a quota (KIP-546): a user, a client id, both, or an IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity {
    pub user: Option<EntityName>,
    pub client_id: Option<EntityName>,
    pub ip: Option<EntityName>,
}

/// One part of a [`QuotaEntity`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityName {
    /// The default entity. Its quota applies separately to each user, client id or IP address that has no quota of its
    /// own.
    Default,
    Named(Arc<str>),
}

impl QuotaEntity {
    /// Kafka's entity types, in the order of [`QuotaEntity::parts`].
    pub const TYPES: [&str; 3] = ["user", "client-id", "ip"];

    /// Returns the parts that are set, each with its entity type.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &EntityName)> {
        let parts = Self::TYPES
            .into_iter()
            .zip([&self.user, &self.client_id, &self.ip]);
        parts.filter_map(|(entity_type, name)| Some((entity_type, name.as_ref()?)))
    }

    /// Builds an entity from types and names. A name of `None` means the default. IP addresses are normalized.
    ///
    /// # Errors
    /// An entity type is unknown or repeated, or an IP address is invalid.
    pub fn from_parts<'a>(
        parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, &'static str> {
        let mut entity = Self::default();
        for (entity_type, name) in parts {
            let (part, name) = match (entity_type, name) {
                ("user", _) => (&mut entity.user, name.map(Arc::from)),
                ("client-id", _) => (&mut entity.client_id, name.map(Arc::from)),
                ("ip", None) => (&mut entity.ip, None),
                ("ip", Some(name)) => {
                    let ip: core::net::IpAddr = name.parse().or(Err(
                        "the name of an ip entity must be a single IP address, such as 10.0.0.7",
                    ))?;
                    (
                        &mut entity.ip,
                        Some(alloc::format!("{}", ip.to_canonical()).into()),
                    )
                }
                _ => return Err("a quota's entity type must be user, client-id or ip"),
            };

            if part
                .replace(name.map_or(EntityName::Default, EntityName::Named))
                .is_some()
            {
                return Err("a quota names the same entity type (user, client-id or ip) twice");
            }
        }

        Ok(entity)
    }
}

impl EntityName {
    /// Returns the name, or `None` for the default.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (entity_type, name)) in self.parts().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(
                formatter,
                "{comma}{entity_type}={}",
                name.name().unwrap_or("<default>")
            )?;
        }
        Ok(())
    }
}

coded! {
    /// The quantity that a quota limits. Each broker enforces it separately.
    QuotaKind {
        /// Produced bytes per second.
        Produce = 1, "producer_byte_rate";
        /// Fetched bytes per second.
        Fetch = 2, "consumer_byte_rate";
        /// Percent of one thread's time (KIP-124).
        RequestTime = 3, "request_percentage";
        /// New connections per second from one IP address (KIP-612).
        Connections = 4, "connection_creation_rate";
    }
}

/// A finite number above zero, in the unit of its [`QuotaKind`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QuotaRate(f64);

impl Eq for QuotaRate {}

impl QuotaRate {
    /// Creates a rate.
    ///
    /// # Errors
    /// The number is zero, negative or not finite.
    pub fn new(rate: f64) -> Result<Self, &'static str> {
        if rate.is_normal() && rate > 0.0 {
            Ok(Self(rate))
        } else {
            Err("a quota must be a number above 0")
        }
    }

    #[must_use]
    pub const fn get(self) -> f64 {
        self.0
    }
}
