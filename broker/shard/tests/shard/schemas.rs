//! Tests the controller's planning of schema registry changes.

use proptest::prelude::*;
use raftline_proto::ids::{ClusterId, SchemaId};
use raftline_proto::metadata::{MetadataRecord, Schema, SchemaReference};
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::plan::plan;
use raftline_shard::controller::situation::{Quorum, Situation};
use raftline_shard::controller::snapshots::{parts, restored};
use raftline_shard::image::MetadataImage;
use raftline_shard::image::schemas::{SubjectImage, context_of, qualified};
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::limits::{
    SCHEMA_CONTEXTS_MAX, SCHEMAS_BYTES_MAX, SNAPSHOT_PART_BYTES, SUBJECTS_MAX,
};
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply, SchemaChange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

struct World {
    image: MetadataImage,
    /// The digest of the schema that each id was allocated to, including ids whose schemas were deleted since.
    given: BTreeMap<(String, SchemaId), [u8; 32]>,
}

type Decided = Result<ControllerReply, ControllerError>;

impl World {
    fn new() -> Self {
        let mut image = MetadataImage::default();
        let cluster = MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level: FEATURE_LEVEL_MIN,
        };
        apply(&mut image, &cluster).unwrap();

        Self {
            image,
            given: BTreeMap::new(),
        }
    }

    fn subject(&self, name: &str) -> SubjectImage {
        self.image
            .schemas
            .subject(name)
            .map(|subject| (**subject).clone())
            .unwrap_or_default()
    }

    /// Plans and applies a change that was validated against the subject's current state.
    fn change(&mut self, change: SchemaChange) -> Decided {
        let subject = match &change {
            SchemaChange::Register { subject, .. }
            | SchemaChange::Delete { subject, .. }
            | SchemaChange::Remove { subject, .. }
            | SchemaChange::Configure { subject, .. } => subject.clone(),
        };
        let judged = BTreeMap::from([(subject.clone(), self.subject(&subject))]);
        self.decide(judged, change)
    }

    fn decide(&mut self, judged: BTreeMap<String, SubjectImage>, change: SchemaChange) -> Decided {
        let alive = BTreeSet::new();
        let conditions = BTreeMap::new();
        let defaults = TopicDefaults::default();

        // An import from another registry specifies the schemas' ids.
        let is_copied = matches!(change, SchemaChange::Register { id: Some(_), .. });
        let image = &self.image;
        let quorum = Quorum::default();
        let situation = Situation {
            image,
            alive: &alive,
            conditions: &conditions,
            defaults,
            quorum,
        };

        let (records, reply) = plan(
            situation,
            &ControllerCommand::ChangeSchemas {
                expected_subjects: judged,
                change,
            },
        )?;

        for record in &records {
            apply(&mut self.image, record).unwrap_or_else(|error| panic!("{record:?}: {error}"));
            if let MetadataRecord::Schema {
                context,
                id,
                schema,
            } = record
            {
                let before = self.given.insert((context.clone(), *id), schema.digest);
                let is_free = is_copied || before.is_none_or(|before| before == schema.digest);
                assert!(is_free, "{id} was another schema's");
            }
        }

        self.check();
        Ok(reply)
    }

    fn check(&self) {
        let schemas = &self.image.schemas;
        let mut used = BTreeSet::new();
        for (name, subject) in schemas.subjects("") {
            let context = context_of(name);
            for (number, version) in &subject.versions {
                assert!(
                    schemas.schema(context, version.id).is_some(),
                    "{name} {number}"
                );
                assert!(
                    schemas
                        .versions_of(context, version.id)
                        .any(|found| found == (name, *number))
                );

                used.insert((context, version.id));
            }
        }

        assert_eq!(
            schemas.len(),
            used.len(),
            "a schema is removed with its last version"
        );
        assert_eq!(
            restored(&self.image, &parts(&self.image)).as_ref(),
            Ok(&self.image)
        );
    }

    fn register(&mut self, subject: &str, schema: &Arc<Schema>) -> Decided {
        let version = self
            .subject(subject)
            .versions
            .keys()
            .next_back()
            .map_or(1, |last| last + 1);

        self.change(SchemaChange::Register {
            subject: subject.into(),
            version,
            id: None,
            schema: schema.clone(),
        })
    }

    fn versions(&self, subject: &str) -> Vec<(u32, u32, bool)> {
        let subject = self.subject(subject);
        subject
            .versions
            .iter()
            .map(|(number, version)| (*number, version.id.0, version.is_deleted))
            .collect()
    }
}

fn schema(number: u8, references: &[(&str, u32)]) -> Arc<Schema> {
    let reference = |(subject, version): &(&str, u32)| SchemaReference {
        name: format!("{subject}.{version}"),
        subject: (*subject).into(),
        version: *version,
    };

    Arc::new(Schema {
        language: "AVRO".into(),
        text: format!("schema {number}"),
        references: references.iter().map(reference).collect(),
        details: String::new(),
        digest: [number; 32],
    })
}

fn registered(id: u32) -> Decided {
    Ok(ControllerReply::SchemaRegistered(SchemaId(id)))
}

fn delete(subject: &str, versions: &[u32]) -> SchemaChange {
    SchemaChange::Delete {
        subject: subject.into(),
        versions: versions.into(),
    }
}

fn remove(subject: &str, versions: &[u32]) -> SchemaChange {
    SchemaChange::Remove {
        subject: subject.into(),
        versions: versions.into(),
    }
}

#[test]
fn a_schema_has_one_id_in_its_context() {
    let mut world = World::new();
    assert_eq!(world.register("a", &schema(1, &[])), registered(1));
    assert_eq!(world.register("a", &schema(2, &[])), registered(2));
    assert_eq!(world.register("b", &schema(2, &[])), registered(2));
    assert_eq!(
        world.register(":.other:a", &schema(2, &[])),
        registered(1),
        "each context has its own ids"
    );
    assert_eq!(world.versions("a"), [(1, 1, false), (2, 2, false)]);
    assert_eq!(world.versions("b"), [(1, 2, false)]);
}

#[test]
fn a_change_validated_against_stale_subjects_is_rejected() {
    let mut world = World::new();
    let judged = BTreeMap::from([
        ("a".to_owned(), SubjectImage::default()),
        (String::new(), SubjectImage::default()),
    ]);
    let first = |number| SchemaChange::Register {
        subject: "a".into(),
        version: 1,
        id: None,
        schema: schema(number, &[]),
    };
    assert_eq!(world.decide(judged.clone(), first(1)), registered(1));
    assert_eq!(
        world.decide(judged.clone(), first(2)),
        Err(ControllerError::SchemasChanged)
    );
    assert_eq!(world.versions("a"), [(1, 1, false)]);

    // A change of the global settings counts too.
    let configs = BTreeMap::from([("compatibility".to_owned(), "NONE".to_owned())]);
    world
        .change(SchemaChange::Configure {
            subject: String::new(),
            configs,
        })
        .unwrap();

    let judged = BTreeMap::from([(String::new(), SubjectImage::default())]);
    assert_eq!(
        world.decide(judged, first(1)),
        Err(ControllerError::SchemasChanged)
    );
}

#[test]
fn referenced_schemas_cannot_be_deleted() {
    let mut world = World::new();
    let unknown = ControllerError::UnknownReference {
        subject: "user".into(),
        version: 1,
    };
    assert_eq!(
        world.register("order", &schema(2, &[("user", 1)])),
        Err(unknown)
    );

    world.register("user", &schema(1, &[])).unwrap();
    world.register("order", &schema(2, &[("user", 1)])).unwrap();
    let named = Err(ControllerError::SchemaReferenced {
        subject: "user".into(),
        version: 1,
    });
    assert_eq!(world.change(delete("user", &[1])), named);

    world.change(delete("order", &[1])).unwrap();
    world.change(delete("user", &[1])).unwrap();
    assert_eq!(
        world.change(remove("user", &[1])),
        named,
        "a soft-deleted schema references it"
    );

    world.change(remove("order", &[1])).unwrap();
    world.change(remove("user", &[1])).unwrap();
    assert!(world.image.schemas.is_empty() && world.image.schemas.bytes() == 0);
}

#[test]
fn schema_ids_are_never_reused() {
    let mut world = World::new();
    world.register("a", &schema(1, &[])).unwrap();
    world.change(delete("a", &[1])).unwrap();
    assert_eq!(
        world.register("a", &schema(1, &[])),
        registered(1),
        "the soft-deleted schema keeps its id"
    );
    assert_eq!(
        world.versions("a"),
        [(2, 1, false)],
        "the soft-deleted version is replaced"
    );

    world.change(delete("a", &[2])).unwrap();
    world.change(remove("a", &[2])).unwrap();
    assert_eq!(world.register("a", &schema(3, &[])), registered(2));
}

#[test]
fn subject_names_resolve_to_their_context() {
    for (name, context) in [
        ("a", ""),
        (":.c:a", ":.c:"),
        (":.c:", ":.c:"),
        (":a:b", ""),
        (":.c", ""),
        ("", ""),
    ] {
        assert_eq!(context_of(name), context, "{name}");
    }

    assert_eq!(qualified(":.c:", "a"), ":.c:a");
    assert_eq!(qualified(":.c:", ":.:a"), "a");
    assert_eq!(qualified(":.c:", ":.d:a"), ":.d:a");
}

impl World {
    /// Applies a registration without the controller's checks, as a replica does with the log of an earlier release.
    fn load(&mut self, subject: &str, schema: &Arc<Schema>) {
        let context = context_of(subject);
        let id = self.image.schemas.next_id(context);
        let records = [
            MetadataRecord::Schema {
                context: context.into(),
                id,
                schema: schema.clone(),
            },
            MetadataRecord::SubjectVersion {
                subject: subject.into(),
                version: 1,
                id,
                is_deleted: false,
            },
        ];

        for record in &records {
            apply(&mut self.image, record).unwrap();
        }
    }

    fn configure(&mut self, subject: &str, settings: &[(&str, &str)]) -> Decided {
        let configs = settings
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        self.change(SchemaChange::Configure {
            subject: subject.into(),
            configs,
        })
    }
}

fn exceeded_limit(decided: Decided) -> u64 {
    match decided {
        Err(ControllerError::LimitExceeded { max, .. }) => max,
        other => panic!("no limit was exceeded: {other:?}"),
    }
}

#[test]
fn metadata_counts_toward_the_memory_limit_and_a_full_registry_can_shrink() {
    let mut world = World::new();
    let large = Arc::new(Schema {
        details: "x".repeat(63_000),
        ..(*schema(1, &[])).clone()
    });
    for nth in 0..5_200 {
        world.load(&format!("s{nth}"), &large);
    }

    assert_eq!(
        exceeded_limit(world.register("new", &schema(2, &[]))),
        SCHEMAS_BYTES_MAX
    );
    assert_eq!(
        exceeded_limit(world.register("new", &large)),
        SCHEMAS_BYTES_MAX,
        "a known schema"
    );
    assert_eq!(
        exceeded_limit(world.configure("new", &[("normalize", "true")])),
        SCHEMAS_BYTES_MAX
    );
    assert_eq!(
        exceeded_limit(world.configure("s0", &[("normalize", "true")])),
        SCHEMAS_BYTES_MAX
    );

    world.configure("", &[("compatibility", "NONE")]).unwrap();
    world.configure("s0", &[("mode", "READWRITE")]).unwrap();
    let before = world.image.schemas.bytes();
    world.change(delete("s0", &[1])).unwrap();
    world.change(remove("s0", &[1])).unwrap();
    assert!(world.image.schemas.bytes() < before - 63_000);
}

#[test]
fn names_and_references_count_toward_memory_and_snapshot_parts() {
    let mut world = World::new();
    let long = "n".repeat(1_000);
    let referring = schema(1, &[(long.as_str(), 1); 250]);
    for nth in 0..40 {
        world.load(&format!("s{nth}"), &referring);
    }
    for nth in 0..5_000 {
        world.load(&format!("{long}{nth}"), &schema(2, &[]));
    }

    let stored_bytes = 40 * 250 * 2_000 + 5_000 * 1_000;
    assert!(world.image.schemas.bytes() > stored_bytes as u64);
    assert!(parts(&world.image).len() > stored_bytes / SNAPSHOT_PART_BYTES);
}

#[test]
fn the_number_of_contexts_is_limited() {
    let mut world = World::new();
    for nth in 1..SCHEMA_CONTEXTS_MAX {
        world.load(&format!(":.c{nth}:s"), &schema(1, &[]));
    }
    world.register(":.last:s", &schema(1, &[])).unwrap();
    assert_eq!(
        exceeded_limit(world.register(":.extra:s", &schema(1, &[]))),
        SCHEMA_CONTEXTS_MAX as u64
    );

    world.register(":.last:other", &schema(1, &[])).unwrap();
    world.register("default", &schema(1, &[])).unwrap();
}

#[test]
fn the_number_of_subjects_is_limited() {
    let mut world = World::new();
    let configs = BTreeMap::from([("normalize".to_owned(), "true".to_owned())]);
    for nth in 0..SUBJECTS_MAX {
        let record = MetadataRecord::SubjectConfigured {
            subject: format!("s{nth}"),
            configs: configs.clone(),
        };
        apply(&mut world.image, &record).unwrap();
    }

    assert_eq!(
        exceeded_limit(world.register("extra", &schema(1, &[]))),
        SUBJECTS_MAX as u64
    );
    assert_eq!(
        exceeded_limit(world.configure("extra", &[("mode", "IMPORT")])),
        SUBJECTS_MAX as u64
    );
}

#[derive(Clone, Debug)]
enum Step {
    Register {
        subject: usize,
        schema: u8,
        named: Option<(u8, u8)>,
        id: Option<u32>,
    },
    Delete {
        subject: usize,
        version: u32,
    },
    Remove {
        subject: usize,
        version: u32,
    },
}

const SUBJECTS: [&str; 4] = ["a", "b", ":.c:a", ":.c:b"];

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let place = || (0..SUBJECTS.len(), 1..4_u32);
    let id = prop::option::weighted(0.1, 1..6_u32);
    let step = prop_oneof![
        3 => (0..SUBJECTS.len(), 0..6_u8, prop::option::weighted(0.3, (0..4_u8, 1..4_u8)), id)
            .prop_map(|(subject, schema, named, id)| Step::Register { subject, schema, named, id }),
        2 => place().prop_map(|(subject, version)| Step::Delete { subject, version }),
        1 => place().prop_map(|(subject, version)| Step::Remove { subject, version }),
    ];
    prop::collection::vec(step, 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// [`World::check`] verifies the invariants after each step.
    #[test]
    fn random_changes_preserve_the_invariants(steps in steps()) {
        let mut world = World::new();
        for step in steps {
            let _decided = match step {
                Step::Register { subject, schema: number, named, id } => {
                    // Schemas with different references must get different digests.
                    let mark = named.map_or(0, |(subject, version)| 1 + subject * 4 + version);
                    let named = named.map(|(subject, version)| (SUBJECTS[usize::from(subject)], u32::from(version)));
                    let wanted = schema(number * 20 + mark, named.as_slice());
                    let last = world.subject(SUBJECTS[subject]).versions.keys().next_back().copied();
                    world.change(SchemaChange::Register {
                        subject: SUBJECTS[subject].into(),
                        version: last.map_or(1, |last| last + 1),
                        id: id.map(SchemaId),
                        schema: wanted,
                    })
                }
                Step::Delete { subject, version } => world.change(delete(SUBJECTS[subject], &[version])),
                Step::Remove { subject, version } => world.change(remove(SUBJECTS[subject], &[version])),
            };
        }
    }
}
