//! The schema registry.

exchanged! {
    /// A schema's source text and references.
    SchemaText = SchemaText {
        /// AVRO, JSON or PROTOBUF; empty: AVRO.
        language: String,
        /// At most 1 MiB.
        text: String,
        references: Vec<SchemaReference>,
    }

    /// A version of a subject that a schema uses.
    SchemaReference = SchemaReference {
        /// As the schema calls it: the name of an imported file, a URI.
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
    /// A schema with the id that records name it by.
    RegisteredSchema = RegisteredSchema {
        /// Empty where a schema was asked for by its id.
        subject: String,
        /// From 1; 0 where a schema was asked for by its id.
        version: u32,
        /// The id that prefixes serialized records. Starts at 1.
        id: u32,
        schema: Option<SchemaText>,
    }

    /// The versions that a subject has.
    SubjectInfo = SubjectInfo {
        name: String,
        versions: Vec<u32>,
    }

    /// A subject's compatibility level and mode.
    SubjectSettings = DescribeSubjectReply {
        /// As Confluent's registry calls it: BACKWARD, FULL_TRANSITIVE, and so on.
        compatibility: String,
        /// Whether that is set for the subject itself.
        own_compatibility: bool,
        /// READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.
        mode: String,
        own_mode: bool,
    }
}
