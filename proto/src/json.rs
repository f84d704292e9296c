//! The conversions that the JSON form of a message needs. `tests/formats/common/generator.rs` assigns them to fields.

use crate::backup_api::damaged_object::Damage;
use crate::link_api::{CutoverState, LinkState, PartitionState, Severity, TopicPhase};
use serde::Serializer;
use std::fmt;

/// Displays each enum's values in lower case and without their prefix, such as `failed_over`. The last column is the
/// name of the unspecified value, which also stands for the values of later releases.
macro_rules! named {
    ($($type:ty, $prefix:literal, $unspecified:literal;)+) => {$(
        impl fmt::Display for $type {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.as_str_name().trim_start_matches($prefix) {
                    "UNSPECIFIED" => formatter.pad($unspecified),
                    name => formatter.pad(&name.to_ascii_lowercase()),
                }
            }
        }
    )+};
}

named! {
    CutoverState, "CUTOVER_STATE_", "unknown";
    Damage, "DAMAGE_", "damaged";
    LinkState, "LINK_STATE_", "unknown";
    PartitionState, "PARTITION_STATE_", "unknown";
    Severity, "SEVERITY_", "warning";
    TopicPhase, "TOPIC_PHASE_", "unknown";
}

/// Writes the name of an enum's value, which a message stores as a number.
pub(crate) fn name<E, S>(number: &i32, serializer: S) -> Result<S::Ok, S::Error>
where
    E: TryFrom<i32> + Default + fmt::Display,
    S: Serializer,
{
    serializer.collect_str(&E::try_from(*number).unwrap_or_default())
}

pub(crate) fn null_if_empty<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    match text {
        "" => serializer.serialize_none(),
        text => serializer.serialize_str(text),
    }
}
