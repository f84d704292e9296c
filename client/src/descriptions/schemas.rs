//! The schema registry.

exchanged! {
    /// A schema as it is written, with the others that it needs.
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

    /// Which settings of a subject become what.
    SubjectChange = AlterSubjectRequest {
        /// Empty: all for which nothing is set.
        subject: String,
        /// Empty: it stays.
        compatibility: String,
        /// Empty: it stays.
        mode: String,
        /// Takes back what is set for the subject itself.
        reset_compatibility: bool,
        reset_mode: bool,
        /// Lets IMPORT begin though there are schemas.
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
        /// What stands in front of records. From 1.
        id: u32,
        schema: Option<SchemaText>,
    }

    /// The versions that a subject has.
    SubjectInfo = SubjectInfo {
        name: String,
        versions: Vec<u32>,
    }

    /// What new versions have to fit, and what may be done.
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
