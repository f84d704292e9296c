//! The compatibility level, mode and other settings of a subject, a schema context (a namespace of subjects) or the
//! whole registry.

use super::names::ALL_CONTEXTS;
use super::{SchemaRefusal, SchemaRegistry, subject_of};
use futures_util::future::BoxFuture;
use raftline_engine::threads::controller::Reason;
use raftline_proto::time::Monotonic;
use raftline_schemas::Validation;
use raftline_shard::image::Schemas;
use raftline_shard::image::schemas::context_of;
use raftline_shard::types::SchemaChange;
use std::collections::BTreeMap;

/// The rule that a new version must satisfy against earlier versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compatibility {
    None,
    /// The new schema can read data written with the latest version.
    Backward,
    /// The new schema can read data written with any version.
    BackwardTransitive,
    /// The latest version can read data written with the new schema.
    Forward,
    /// Every version can read data written with the new schema.
    ForwardTransitive,
    Full,
    FullTransitive,
}

/// The changes that a subject accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    ReadWrite,
    ReadOnly,
    /// Read-only, overriding the modes of individual subjects.
    ReadOnlyOverride,
    /// Accepts schemas from another registry, with their ids.
    Import,
}

/// The group of settings to reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settings {
    Compatibility,
    Mode,
}

impl Compatibility {
    const ALL: [(Self, &str); 7] = [
        (Self::None, "NONE"),
        (Self::Backward, "BACKWARD"),
        (Self::BackwardTransitive, "BACKWARD_TRANSITIVE"),
        (Self::Forward, "FORWARD"),
        (Self::ForwardTransitive, "FORWARD_TRANSITIVE"),
        (Self::Full, "FULL"),
        (Self::FullTransitive, "FULL_TRANSITIVE"),
    ];

    /// Parses the name that Confluent's registry uses, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        named(&Self::ALL, name)
    }

    pub fn name(self) -> &'static str {
        name_of(&Self::ALL, self)
    }

    /// Returns the valid levels as a list for error messages.
    pub fn names() -> String {
        Self::ALL.map(|(_, name)| name).join(", ")
    }

    /// Returns whether a schema is checked against all versions, not only the latest.
    pub(crate) const fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

impl Mode {
    const ALL: [(Self, &str); 4] = [
        (Self::ReadWrite, "READWRITE"),
        (Self::ReadOnly, "READONLY"),
        (Self::ReadOnlyOverride, "READONLY_OVERRIDE"),
        (Self::Import, "IMPORT"),
    ];

    pub fn named(name: &str) -> Option<Self> {
        named(&Self::ALL, name)
    }

    pub fn name(self) -> &'static str {
        name_of(&Self::ALL, self)
    }

    /// Returns the valid modes as a list for error messages.
    pub fn names() -> String {
        Self::ALL.map(|(_, name)| name).join(", ")
    }
}

fn named<T: Copy>(all: &[(T, &str)], name: &str) -> Option<T> {
    all.iter()
        .find(|(_, known)| known.eq_ignore_ascii_case(name))
        .map(|(one, _)| *one)
}

fn name_of<T: Copy + PartialEq>(all: &[(T, &'static str)], wanted: T) -> &'static str {
    all.iter()
        .find(|(one, _)| *one == wanted)
        .map_or("", |(_, name)| name)
}

const COMPATIBILITY: &str = "compatibility";
const COMPATIBILITY_GROUP: &str = "compatibilityGroup";
const NORMALIZE: &str = "normalize";
const VALIDATE_NEW_SCHEMAS: &str = "validateNewSchemas";
const MODE: &str = "mode";
const CONFIG_KEYS: [&str; 4] = [
    COMPATIBILITY,
    COMPATIBILITY_GROUP,
    NORMALIZE,
    VALIDATE_NEW_SCHEMAS,
];

/// Returns a setting that is set directly on `scope`, ignoring inherited values. The scope is a subject, a schema
/// context (namespace) or the whole registry.
fn own<'s>(schemas: &'s Schemas, scope: &str, key: &str) -> Option<&'s str> {
    schemas.subject(scope)?.configs.get(key).map(String::as_str)
}

/// Returns the names under which settings that apply to a subject are stored, most specific first: the subject, its
/// schema context (namespace), and all contexts.
pub(super) fn scopes(subject: &str) -> [&str; 3] {
    [subject, context_of(subject), ALL_CONTEXTS]
}

/// Returns whether `scope` names the whole registry. Such a scope reports the default settings if none are set.
pub fn is_for_all(scope: &str) -> bool {
    scope.is_empty() || scope == ALL_CONTEXTS
}

/// Returns the value of a setting that applies to a subject: its own, or else that of its schema context (namespace),
/// or else the global one.
fn in_scope<'s>(schemas: &'s Schemas, subject: &str, key: &str) -> Option<&'s str> {
    scopes(subject)
        .into_iter()
        .find_map(|scope| own(schemas, scope, key))
}

/// Returns the compatibility level that applies to a subject. The default is `BACKWARD`.
pub fn compatibility(schemas: &Schemas, subject: &str) -> Compatibility {
    in_scope(schemas, subject, COMPATIBILITY)
        .and_then(Compatibility::named)
        .unwrap_or(Compatibility::Backward)
}

/// Returns the compatibility level that is set directly on `scope`, ignoring inherited values. The scope is a subject,
/// a schema context (namespace) or the whole registry.
pub fn own_compatibility(schemas: &Schemas, scope: &str) -> Option<Compatibility> {
    own(schemas, scope, COMPATIBILITY).and_then(Compatibility::named)
}

/// Returns the name of the metadata property that groups a subject's versions. Only versions with the same value for it
/// must be compatible with each other.
pub fn compatibility_group<'s>(schemas: &'s Schemas, subject: &str) -> Option<&'s str> {
    in_scope(schemas, subject, COMPATIBILITY_GROUP)
}

/// Returns whether new versions of a subject are stored in normalised form.
pub fn is_normalizing(schemas: &Schemas, subject: &str) -> bool {
    in_scope(schemas, subject, NORMALIZE) == Some("true")
}

/// Returns the `validateNewSchemas` setting that applies to a subject, if any scope sets it.
pub fn validates_new_schemas(schemas: &Schemas, subject: &str) -> Option<bool> {
    in_scope(schemas, subject, VALIDATE_NEW_SCHEMAS).map(|set| set == "true")
}

/// Returns true if a setting that `/config` reports is set directly on `scope`: a subject, a schema context (namespace)
/// or the whole registry.
pub fn has_own_config(schemas: &Schemas, scope: &str) -> bool {
    CONFIG_KEYS
        .iter()
        .any(|key| own(schemas, scope, key).is_some())
}

/// Returns the checks that a new version of a subject must pass.
pub(super) fn validation(schemas: &Schemas, subject: &str) -> Validation {
    let is_lenient = mode(schemas, subject) == Mode::Import
        || validates_new_schemas(schemas, subject) == Some(false);
    if is_lenient {
        Validation::Lenient
    } else {
        Validation::Strict
    }
}

/// Returns the mode that applies to a subject. The default is `READWRITE`.
pub fn mode(schemas: &Schemas, subject: &str) -> Mode {
    let [_, of_context, of_all] = scopes(subject);
    let scopes = [of_context, of_all];
    let set = |scope: &&str| own(schemas, scope, MODE).and_then(Mode::named);
    if scopes
        .iter()
        .filter_map(set)
        .any(|mode| mode == Mode::ReadOnlyOverride)
    {
        return Mode::ReadOnlyOverride;
    }

    in_scope(schemas, subject, MODE)
        .and_then(Mode::named)
        .unwrap_or(Mode::ReadWrite)
}

/// Checks that a subject may be changed.
///
/// # Errors
/// Fails if the subject is in a read-only mode.
pub(super) fn check_writable(schemas: &Schemas, subject: &str) -> Result<(), SchemaRefusal> {
    match mode(schemas, subject) {
        Mode::ReadOnly | Mode::ReadOnlyOverride => Err(SchemaRefusal::NotPermitted(format!(
            "Subject {subject} is in read-only mode"
        ))),
        Mode::ReadWrite | Mode::Import => Ok(()),
    }
}

/// Returns the mode that is set directly on `scope`, ignoring inherited values. The scope is a subject, a schema
/// context (namespace) or the whole registry.
pub fn own_mode(schemas: &Schemas, scope: &str) -> Option<Mode> {
    own(schemas, scope, MODE).and_then(Mode::named)
}

/// A change to the settings of a subject, a schema context (namespace) or the whole registry. A `None` field is left
/// unchanged.
#[derive(Clone, Debug, Default)]
pub struct NewSettings {
    /// The compatibility level that new versions must satisfy.
    pub compatibility: Option<Compatibility>,
    /// The metadata property that divides a subject's versions into groups for compatibility checks; see
    /// [`compatibility_group`]. An empty string removes the setting.
    pub compatibility_group: Option<String>,
    /// Whether new versions are stored in normalised form.
    pub is_normalizing: Option<bool>,
    /// Whether new schemas are validated strictly. If false, every schema that mode `IMPORT` accepts is accepted.
    pub validates_new_schemas: Option<bool>,
}

impl SchemaRegistry {
    /// Changes the settings that apply to new versions in a subject, a schema context (namespace) or the whole
    /// registry.
    pub fn configure<'a>(
        &'a self,
        scope: &'a str,
        NewSettings {
            compatibility,
            compatibility_group,
            is_normalizing,
            validates_new_schemas,
        }: NewSettings,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<(), SchemaRefusal>> {
        Box::pin(async move {
            let set = |schemas: &Schemas, configs: &mut BTreeMap<String, String>| {
                check_writable(schemas, scope)?;
                if let Some(compatibility) = compatibility {
                    configs.insert(COMPATIBILITY.to_owned(), compatibility.name().to_owned());
                }

                match compatibility_group.as_deref() {
                    Some("") => drop(configs.remove(COMPATIBILITY_GROUP)),
                    Some(group) => {
                        drop(configs.insert(COMPATIBILITY_GROUP.to_owned(), group.to_owned()))
                    }
                    None => {}
                }

                if let Some(is_normalizing) = is_normalizing {
                    configs.insert(NORMALIZE.to_owned(), is_normalizing.to_string());
                }
                if let Some(validates) = validates_new_schemas {
                    configs.insert(VALIDATE_NEW_SCHEMAS.to_owned(), validates.to_string());
                }

                Ok(())
            };

            self.set(scope, set, deadline).await
        })
    }

    /// Sets the mode of a subject, a schema context (namespace) or the whole registry. Unless the change is forced,
    /// `IMPORT` is allowed only if all versions there are deleted.
    pub fn set_mode<'a>(
        &'a self,
        scope: &'a str,
        mode: Mode,
        is_forced: bool,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<(), SchemaRefusal>> {
        Box::pin(async move {
            if mode == Mode::Import && !is_forced {
                let image = self.current(deadline).await?;
                let is_there = image.schemas.subjects("").any(|(name, subject)| {
                    scopes(name).contains(&scope)
                        && subject.versions.values().any(|version| !version.is_deleted)
                });
                if is_there {
                    let why = "cannot switch to IMPORT mode because there are subjects already: delete them \
                        first, or switch anyway with --force (force=true in the REST API)";
                    return Err(SchemaRefusal::NotPermitted(why.to_owned()));
                }
            }

            let set = |_: &Schemas, configs: &mut BTreeMap<String, String>| {
                configs.insert(MODE.to_owned(), mode.name().to_owned());
                Ok(())
            };
            self.set(scope, set, deadline).await
        })
    }

    /// Removes the settings of a subject, a schema context (namespace) or the whole registry, so that the inherited or
    /// default settings apply again.
    pub fn reset<'a>(
        &'a self,
        scope: &'a str,
        which: Settings,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<(), SchemaRefusal>> {
        Box::pin(async move {
            let keys: &[&str] = match which {
                Settings::Compatibility => &CONFIG_KEYS,
                Settings::Mode => &[MODE],
            };
            let reset = |_: &Schemas, configs: &mut BTreeMap<String, String>| {
                let is_set = keys
                    .iter()
                    .filter(|key| configs.remove(**key).is_some())
                    .count()
                    > 0;

                if is_set || is_for_all(scope) {
                    Ok(())
                } else {
                    Err(SchemaRefusal::SubjectNotFound(scope.to_owned()))
                }
            };

            self.set(scope, reset, deadline).await
        })
    }

    async fn set(
        &self,
        scope: &str,
        set: impl Fn(&Schemas, &mut BTreeMap<String, String>) -> Result<(), SchemaRefusal>,
        deadline: Option<Monotonic>,
    ) -> Result<(), SchemaRefusal> {
        loop {
            let image = self.current(deadline).await?;
            let before = subject_of(&image.schemas, scope).configs;
            let mut configs = before.clone();
            set(&image.schemas, &mut configs)?;

            if configs == before {
                return Ok(());
            }

            let change = SchemaChange::Configure {
                subject: scope.to_owned(),
                configs,
            };

            match self.change(&image.schemas, scope, change, deadline).await {
                Ok(_) => return Ok(()),
                // The scope changed concurrently. Apply this change on top of the new settings.
                Err(refused) if refused.reason == Reason::SchemasChanged => {}
                Err(refused) => return Err(refused.into()),
            }
        }
    }
}
