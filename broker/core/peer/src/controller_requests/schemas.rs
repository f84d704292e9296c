//! Converts schema changes to and from protobuf.

use raftline_collections::CollectOrdered;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_proto::peer as pb;
use raftline_proto::peer::change_schemas::Change;
use raftline_shard::image::schemas::{SubjectImage, SubjectVersion};
use raftline_shard::types::{ControllerCommand, SchemaChange};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn request(
    judged: BTreeMap<String, SubjectImage>,
    change: SchemaChange,
) -> pb::ChangeSchemas {
    let change = match change {
        SchemaChange::Register {
            subject,
            version,
            id,
            schema,
        } => {
            let Schema {
                language,
                text,
                references,
                details,
                digest,
            } = Arc::unwrap_or_clone(schema);

            Change::Register(pb::RegisterSchema {
                subject,
                version,
                id: id.map(SchemaId::get),
                language,
                text,
                references: references.into_iter().map(encode_reference).collect(),
                details,
                digest: bytes::Bytes::copy_from_slice(&digest),
            })
        }
        SchemaChange::Delete { subject, versions } => Change::Delete(pb::SubjectVersions {
            subject,
            numbers: versions,
        }),
        SchemaChange::Remove { subject, versions } => Change::Remove(pb::SubjectVersions {
            subject,
            numbers: versions,
        }),
        SchemaChange::Configure {
            subject: name,
            configs,
        } => Change::Configure(pb::Subject {
            name,
            versions: Vec::new(),
            configs,
        }),
    };

    let version = |(number, version): (u32, SubjectVersion)| pb::SubjectVersion {
        number,
        schema_id: version.id.0,
        is_deleted: version.is_deleted,
    };
    let subject = |(name, image): (String, SubjectImage)| pb::Subject {
        name,
        versions: image.versions.into_iter().map(version).collect(),
        configs: image.configs,
    };

    pb::ChangeSchemas {
        judged: judged.into_iter().map(subject).collect(),
        change: Some(change),
    }
}

/// Decodes a schema command. Returns `None` if it is invalid or unknown to this version.
pub(super) fn command(asked: pb::ChangeSchemas) -> Option<ControllerCommand> {
    let change = match asked.change? {
        Change::Register(register) => SchemaChange::Register {
            subject: register.subject,
            version: register.version,
            id: register.id.map(SchemaId),
            schema: Arc::new(Schema {
                language: register.language,
                text: register.text,
                references: register.references.into_iter().map(reference).collect(),
                details: register.details,
                digest: register.digest.as_ref().try_into().ok()?,
            }),
        },
        Change::Delete(delete) => SchemaChange::Delete {
            subject: delete.subject,
            versions: delete.numbers,
        },
        Change::Remove(remove) => SchemaChange::Remove {
            subject: remove.subject,
            versions: remove.numbers,
        },
        Change::Configure(subject) => SchemaChange::Configure {
            subject: subject.name,
            configs: subject.configs,
        },
    };

    let version = |version: pb::SubjectVersion| {
        let id = SchemaId(version.schema_id);
        (
            version.number,
            SubjectVersion {
                id,
                is_deleted: version.is_deleted,
            },
        )
    };

    let subject = |subject: pb::Subject| {
        let versions = subject.versions.into_iter().map(version).collect_map();
        (
            subject.name,
            SubjectImage {
                versions,
                configs: subject.configs,
            },
        )
    };
    let judged = asked.judged.into_iter().map(subject).collect_map();

    Some(ControllerCommand::ChangeSchemas {
        expected_subjects: judged,
        change,
    })
}

fn encode_reference(reference: SchemaReference) -> pb::SchemaReference {
    let SchemaReference {
        name,
        subject,
        version,
    } = reference;
    pb::SchemaReference {
        name,
        subject,
        version,
    }
}

fn reference(reference: pb::SchemaReference) -> SchemaReference {
    let pb::SchemaReference {
        name,
        subject,
        version,
    } = reference;
    SchemaReference {
        name,
        subject,
        version,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns one command of each kind.
    pub(in crate::controller_requests) fn commands() -> [ControllerCommand; 4] {
        let subject = || ":.c:orders-value".to_owned();
        let reference = SchemaReference {
            name: "User".into(),
            subject: "user".into(),
            version: 3,
        };
        let schema = Schema {
            language: "AVRO".into(),
            text: "\"int\"".into(),
            references: vec![reference],
            details: "{}".into(),
            digest: [7; 32],
        };

        let configs = BTreeMap::from([("compatibility".to_owned(), "FULL".to_owned())]);
        let version = SubjectVersion {
            id: SchemaId(4),
            is_deleted: true,
        };
        let image = SubjectImage {
            versions: [(2, version)].into(),
            configs: configs.clone(),
        };
        let judged = BTreeMap::from([(subject(), image), (String::new(), SubjectImage::default())]);

        [
            SchemaChange::Register {
                subject: subject(),
                version: 3,
                id: None,
                schema: Arc::new(schema),
            },
            SchemaChange::Delete {
                subject: subject(),
                versions: vec![1, 2],
            },
            SchemaChange::Remove {
                subject: subject(),
                versions: vec![1],
            },
            SchemaChange::Configure {
                subject: subject(),
                configs,
            },
        ]
        .map(|change| ControllerCommand::ChangeSchemas {
            expected_subjects: judged.clone(),
            change,
        })
    }
}
