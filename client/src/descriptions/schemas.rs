//! The descriptions of schemas and subjects in the schema registry.

exchanged! {
    /// A schema's source text and references.
    SchemaText = SchemaText {
        /// The schema type: AVRO, JSON or PROTOBUF. Empty means AVRO.
        language: String,
        /// The schema's source text, at most 1 MiB.
        text: String,
        references: Vec<SchemaReference>,
    }

    /// A schema's reference to a version of another subject.
    SchemaReference = SchemaReference {
        /// The name that the referring schema uses, such as an import path or a URI.
        name: String,
        subject: String,
        version: u32,
    }

    /// A change to a subject's settings.
    SubjectChange = AlterSubjectRequest {
        /// The subject, or empty for the global defaults.
        subject: String,
        /// The new compatibility level, or empty to keep it.
        compatibility: String,
        /// The new mode, or empty to keep it.
        mode: String,
        /// Removes the subject's override, so that the global default applies.
        reset_compatibility: bool,
        reset_mode: bool,
        /// Allows IMPORT mode even if schemas exist.
        force: bool,
    }
}

received! {
    /// A registered schema, with its id, subject and version.
    RegisteredSchema = RegisteredSchema {
        /// The schema's subject. Empty after a lookup by id.
        subject: String,
        /// The version within the subject, from 1. It is 0 after a lookup by id.
        version: u32,
        /// The id that prefixes serialized records. Starts at 1.
        id: u32,
        schema: Option<SchemaText>,
    }

    /// A subject and its versions.
    SubjectInfo = SubjectInfo {
        name: String,
        versions: Vec<u32>,
    }

    /// A subject's compatibility level and mode.
    SubjectSettings = DescribeSubjectReply {
        /// The level, by Confluent's name, such as BACKWARD or FULL_TRANSITIVE.
        compatibility: String,
        /// True if the subject overrides the global level.
        own_compatibility: bool,
        /// READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.
        mode: String,
        own_mode: bool,
    }
}
