//! Maps groups to coordinator partitions, generates member ids, and validates names in requests.

use super::limits::{MEMBER_ID_BYTES_MAX, NAME_BYTES_MAX};
use super::types::GroupError;
use alloc::format;
use alloc::string::String;

/// Returns the partition of `__consumer_offsets` that coordinates a group. As in Kafka, this is the absolute value of
/// Java's hash of the id, modulo `partitions`. The partition count must never change while groups exist.
///
/// # Panics
/// If `partitions` is zero.
#[must_use]
pub fn coordinator_partition(group: &str, partitions: u32) -> u32 {
    let hash = group.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    let absolute = if hash == i32::MIN {
        0
    } else {
        hash.unsigned_abs()
    };
    absolute % partitions
}

/// Builds a member id from a client or instance id and 128 random bits, formatted as a UUID.
pub(super) fn member_id(prefix: &str, fresh_id: u128) -> String {
    format!("{prefix}-{}", uuid(fresh_id))
}

/// Formats 128 bits as hyphenated hexadecimal.
pub(super) fn uuid(id: u128) -> String {
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        id >> 96,
        (id >> 80) & 0xffff,
        (id >> 64) & 0xffff,
        (id >> 48) & 0xffff,
        id & 0xffff_ffff_ffff
    )
}

/// Checks that a group id is neither empty nor too long.
pub(super) fn check_group(group: &str) -> Result<(), GroupError> {
    if group.is_empty() || group.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    Ok(())
}

/// Checks the length of a name, which may be empty. `what` names the field in the error.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), GroupError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidRequest(
            format!("the {what} is longer than 1024 bytes").into(),
        ));
    }
    Ok(())
}

/// Checks that a name, if present, is neither empty nor too long. `config` is the consumer config that sets it.
pub(super) fn check_optional_name(
    what: &str,
    config: &str,
    name: Option<&String>,
) -> Result<(), GroupError> {
    match name {
        Some(name) if name.is_empty() => Err(GroupError::InvalidRequest(
            format!(
                "the {what} is empty: give the consumer's {config} a value, or remove that config"
            )
            .into(),
        )),
        Some(name) => check_name(what, name),
        None => Ok(()),
    }
}

/// Checks the length of a member id, which may be empty.
pub(super) fn check_member_id(id: &str) -> Result<(), GroupError> {
    if id.len() > MEMBER_ID_BYTES_MAX {
        return Err(GroupError::InvalidRequest(
            "the client sent a member id that is too long (over 1061 bytes). This is a bug in the client \
             library: upgrade it"
                .into(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected hashes are those of Java's `String.hashCode`.
    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        assert_eq!(coordinator_partition("", 50), 0);
        assert_eq!(coordinator_partition("abc", 50), 96_354 % 50);
        // Java hashes the first string to 1498789909, and the second to i32::MIN.
        assert_eq!(
            coordinator_partition("Hello, World!", 50),
            1_498_789_909 % 50
        );
        assert_eq!(coordinator_partition("polygenelubricants", 50), 0);
    }

    #[test]
    fn a_member_id_ends_in_a_uuid() {
        let id = member_id("client", 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        assert_eq!(id, "client-01234567-89ab-cdef-0123-456789abcdef");
        assert_eq!(member_id("", u128::MAX).len(), 37);
    }
}
