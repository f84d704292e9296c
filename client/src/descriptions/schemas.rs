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
        /// If true, removes the subject's own compatibility level, so that the global default applies.
        reset_compatibility: bool,
        reset_mode: bool,
        /// If true, the mode can be set to IMPORT even if schemas exist.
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
        /// The compatibility level under Confluent's name for it, such as BACKWARD or FULL_TRANSITIVE.
        compatibility: String,
        /// True if the subject has its own compatibility level, and does not use the global one.
        own_compatibility: bool,
        /// The subject's mode: READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.
        mode: String,
        own_mode: bool,
    }
}
