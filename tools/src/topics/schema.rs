//! `raftline schema`: manages the schema registry's subjects and versions. `codec` encodes and decodes records for
//! `produce --schema` and `consume --schema`.

pub mod codec;
pub(crate) mod incompatibility;

use crate::support::failure::{Code, fail, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::{OutputFormat, print_json, printable, table};
use clap::{Args, Subcommand, ValueEnum};
use futures_util::TryFutureExt as _;
use raftline_client::descriptions::{
    RegisteredSchema, SchemaReference, SchemaText, SubjectChange, SubjectSettings,
};
use raftline_client::{Admin, AdminError, ErrorCode, SchemaName};
use raftline_proto::ids::SchemaId;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The subcommands of `raftline schema`.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// Register a new version of a subject. Topic T normally uses the subject T-value.
    Register {
        /// The subject, such as `orders-value`.
        subject: String,
        #[command(flatten)]
        schema: SchemaArgs,
        /// Normalize the schema before storing it.
        #[arg(long)]
        normalize: bool,
    },
    /// List subjects and their versions.
    #[command(visible_alias = "ls")]
    List {
        /// Only subjects with this prefix.
        #[arg(default_value = "")]
        prefix: String,
        /// Include soft-deleted versions.
        #[arg(long)]
        deleted: bool,
    },
    /// Show a subject's versions, compatibility level and latest schema.
    Describe {
        /// The subject, such as `orders-value`.
        subject: String,
    },
    /// Print a stored schema.
    #[command(disable_version_flag = true)]
    Get {
        /// Subject of the schema.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// This version [default: the latest].
        #[arg(long, short, value_name = "VERSION", requires = "subject", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
        /// Look up the schema by its id.
        #[arg(long, value_name = "ID", conflicts_with = "subject", value_parser = clap::value_parser!(u32).range(1..))]
        id: Option<u32>,
    },
    /// Check a schema's compatibility with a subject (exit code 0 if compatible, 1 if not).
    #[command(disable_version_flag = true)]
    Check {
        /// The subject, such as `orders-value`.
        subject: String,
        #[command(flatten)]
        schema: SchemaArgs,
        /// Compare with this version only.
        #[arg(long, short, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// Soft-delete versions. Records written with them remain readable.
    #[command(disable_version_flag = true)]
    Delete {
        /// The subject, such as `orders-value`.
        subject: String,
        /// This version [default: all].
        #[arg(long, short, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
        /// Permanently delete versions that are already soft-deleted.
        #[arg(long)]
        permanent: bool,
    },
    /// Show or set the compatibility level.
    Config {
        /// Subject [default: the global setting].
        subject: Option<String>,
        /// BACKWARD (a new version can read the previous version's data), FORWARD, FULL, any of these with _TRANSITIVE
        /// (all earlier versions), or NONE.
        #[arg(long, value_name = "LEVEL")]
        set: Option<String>,
        /// Remove the subject's own setting.
        #[arg(long, conflicts_with = "set")]
        reset: bool,
    },
    /// Show or set which changes the registry or a subject accepts, such as none (read-only).
    Mode {
        /// Subject [default: the global setting].
        subject: Option<String>,
        /// READWRITE, READONLY, READONLY_OVERRIDE (read-only, whatever the subjects' own modes are), or IMPORT (accept
        /// schemas from another registry, with their ids).
        #[arg(long, value_name = "MODE")]
        set: Option<String>,
        /// Remove the subject's own setting.
        #[arg(long, conflicts_with = "set")]
        reset: bool,
        /// Enter IMPORT mode even if schemas exist.
        #[arg(long, requires = "set")]
        force: bool,
    },
}

/// The options that specify a schema file.
#[derive(Debug, Args)]
pub struct SchemaArgs {
    /// Schema file; `-` is stdin.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Schema type [default: Protobuf for .proto, JSON Schema for .json, otherwise Avro].
    #[arg(long, short, value_enum)]
    r#type: Option<SchemaType>,
    /// Reference to another subject's version, under the name that the schema uses for it. May be repeated.
    #[arg(long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SchemaType {
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    fn of(file: &Path) -> Self {
        match file
            .extension()
            .and_then(|extension| extension.to_str())
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            Some("proto") => Self::Protobuf,
            Some("json") => Self::Json,
            _ => Self::Avro,
        }
    }

    /// Guesses a schema's type from its text, so that an error message can suggest `--type`. Returns `None` if nothing
    /// in the text is distinctive.
    fn guess(text: &str) -> Option<Self> {
        let Ok(json) = text.parse::<Value>() else {
            let is_protobuf =
                |line: &str| line.starts_with("syntax") || line.starts_with("message ");
            return text
                .lines()
                .map(str::trim_start)
                .any(is_protobuf)
                .then_some(Self::Protobuf);
        };

        match json["type"].as_str() {
            Some("record" | "enum" | "fixed" | "map") => Some(Self::Avro),
            Some("object") => Some(Self::Json),
            _ if json.is_array() => Some(Self::Avro),
            _ => json.get("$schema").map(|_| Self::Json),
        }
    }

    /// Returns the schema type's name for messages, and its spelling as a value of `--type`.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Avro => ("Avro", "avro"),
            Self::Json => ("JSON Schema", "json"),
            Self::Protobuf => ("Protobuf", "protobuf"),
        }
    }
}

fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let parts = text.rsplit_once('=').and_then(|(name, version)| {
        let (subject, version) = version.rsplit_once(':')?;
        let version = version.parse().ok().filter(|version| *version > 0)?;
        Some(
            SchemaReference::default()
                .name(name.to_owned())
                .subject(subject.to_owned())
                .version(version),
        )
    });

    parts.ok_or_else(|| {
        format!("`{text}` is not a valid reference: use NAME=SUBJECT:VERSION, for example item.proto=items:2")
    })
}

impl SchemaArgs {
    /// Reads the schema file and passes it to `request`. If the registry rejects the schema, the error names the file.
    /// If the text looks like a different schema type, the error also suggests that type.
    async fn send<T, F: Future<Output = Result<T, AdminError>>>(
        self,
        request: impl FnOnce(SchemaText) -> F,
    ) -> anyhow::Result<T> {
        let schema = self.read()?;
        let guessed = SchemaType::guess(&schema.text).filter(|_| self.r#type.is_none());
        request(schema).await.map_err(|error| {
            if !matches!(
                error.code(),
                Some(ErrorCode::SchemaRefused | ErrorCode::InvalidRequest)
            ) {
                return error.into();
            }

            let name = input::name(&self.file);
            let assumed = SchemaType::of(&self.file);
            let Some((language, flag)) = guessed
                .filter(|guessed| *guessed != assumed)
                .map(SchemaType::names)
            else {
                let is_file = self.file.as_os_str() != input::STDIN;
                return if is_file {
                    anyhow::Error::new(error).context(name)
                } else {
                    error.into()
                };
            };

            let reason = match assumed {
                SchemaType::Avro => "the default is Avro",
                SchemaType::Json => "the extension .json selects JSON Schema",
                SchemaType::Protobuf => "the extension .proto selects Protobuf",
            };
            failure!(
                Code::SchemaRefused,
                "{name}: this looks like {language}, but {reason}: add --type {flag}"
            )
        })
    }

    fn read(&self) -> anyhow::Result<SchemaText> {
        let text = input::read_text(&self.file)?;
        if text.trim().is_empty() {
            fail!(
                Code::InvalidInput,
                "there is no schema in {}, because it is empty",
                input::name(&self.file)
            );
        }

        let language = match self.r#type.unwrap_or_else(|| SchemaType::of(&self.file)) {
            SchemaType::Avro => "AVRO",
            SchemaType::Json => "JSON",
            SchemaType::Protobuf => "PROTOBUF",
        };

        Ok(SchemaText::default()
            .language(language.to_owned())
            .text(text)
            .references(self.references.clone()))
    }
}

/// Describes the versions that a subcommand would delete permanently. A soft deletion loses nothing.
pub(crate) fn loss(command: &SchemaCommand) -> Option<String> {
    let SchemaCommand::Delete {
        subject,
        version,
        permanent: true,
    } = command
    else {
        return None;
    };

    let versions = match version {
        Some(version) => format!("Version {version}"),
        None => "Every version".to_owned(),
    };
    Some(format!(
        "{versions} of {subject} will be deleted permanently. Records that need a deleted schema cannot be decoded."
    ))
}

/// Runs a schema subcommand.
///
/// # Errors
/// The registry rejects the request.
pub async fn run(common: &GlobalOptions, command: SchemaCommand) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let (document, text) = match command {
        SchemaCommand::Register {
            subject,
            schema,
            normalize,
        } => {
            let register = |schema| {
                admin
                    .register_schema(&subject, schema, normalize)
                    .map_err(|error| incompatibility::reword(error, &subject))
            };
            let found = schema.send(register).await?;
            let version = found.version;
            let id = found.id;
            let text = format!(
                "The schema is registered as version {version} of {subject}, with schema id {id}\n"
            );

            (
                json!({ "subject": subject, "version": version, "id": id }),
                text,
            )
        }
        SchemaCommand::List { prefix, deleted } => list(&admin, &prefix, deleted).await?,
        SchemaCommand::Describe { subject } => describe(&admin, &subject).await?,
        SchemaCommand::Get {
            subject,
            version,
            id,
        } => {
            let name = match (id, subject.unwrap_or_default(), version) {
                (Some(id), _, _) => SchemaName::Id(SchemaId(id)),
                (None, subject, None) => SchemaName::Latest(subject),
                (None, subject, Some(version)) => SchemaName::Version(subject, version),
            };
            let found = admin.schema(&name).await?;
            let text = found
                .schema
                .as_ref()
                .map(|schema| schema.text.trim_end())
                .unwrap_or_default();

            (schema_json(&found), format!("{text}\n"))
        }
        SchemaCommand::Check {
            subject,
            schema,
            version,
        } => {
            let misfits = schema
                .send(|schema| admin.check_schema(&subject, schema, version))
                .await?;
            let document = json!({ "compatible": misfits.is_empty(), "reasons": misfits });
            if !misfits.is_empty() {
                if common.output == OutputFormat::Json {
                    print_json(&document)?;
                }
                fail!(
                    Code::SchemaRefused,
                    "{}",
                    incompatibility::describe(&subject, &misfits.join(", "))
                );
            }

            (
                document,
                format!("the schema is compatible with {subject}\n"),
            )
        }
        SchemaCommand::Delete {
            subject,
            version,
            permanent,
        } => {
            let versions = admin.delete_schema(&subject, version, permanent).await?;
            let (noun, it) = if versions.len() == 1 {
                ("version", "it")
            } else {
                ("versions", "them")
            };

            let numbers = numbers(&versions);
            let text = match permanent {
                true => format!("Permanently deleted {noun} {numbers} of {subject}\n"),
                false => format!(
                    "Soft-deleted {noun} {numbers} of {subject}; repeat with --permanent to remove {it}\n"
                ),
            };

            (
                json!({ "subject": subject, "versions": versions, "permanent": permanent }),
                text,
            )
        }
        SchemaCommand::Config {
            subject,
            set,
            reset,
        } => {
            let subject = subject.unwrap_or_default();
            let request = SubjectChange::default()
                .subject(subject.clone())
                .compatibility(set.unwrap_or_default())
                .reset_compatibility(reset);
            let found = alter_and_describe(&admin, request).await?;
            let text = setting(&subject, &found.compatibility, found.own_compatibility);

            (
                json!({ "subject": subject, "compatibility": found.compatibility, "own": found.own_compatibility }),
                text,
            )
        }
        SchemaCommand::Mode {
            subject,
            set,
            reset,
            force,
        } => {
            let subject = subject.unwrap_or_default();
            let request = SubjectChange::default()
                .subject(subject.clone())
                .mode(set.unwrap_or_default())
                .reset_mode(reset)
                .force(force);
            let found = alter_and_describe(&admin, request).await?;
            let text = setting(&subject, &found.mode, found.own_mode);

            (
                json!({ "subject": subject, "mode": found.mode, "own": found.own_mode }),
                text,
            )
        }
    };

    common.print(&text, &document)
}

/// Applies a change to a subject's compatibility level or mode, if the request contains one. Returns the subject's
/// resulting settings.
async fn alter_and_describe(
    admin: &Admin,
    request: SubjectChange,
) -> anyhow::Result<SubjectSettings> {
    let subject = request.subject.clone();
    if request != (SubjectChange::default().subject(subject.clone())) {
        admin.alter_subject(request).await?;
    }
    Ok(admin.describe_subject(&subject).await?)
}

fn setting(subject: &str, value: &str, is_own: bool) -> String {
    match (subject, is_own) {
        ("", _) => format!("{value} (global default)\n"),
        (_, true) => format!("{value}\n"),
        (_, false) => {
            format!(
                "{value} (inherited from the global or context default; not set for {subject} itself)\n"
            )
        }
    }
}

async fn list(admin: &Admin, prefix: &str, deleted: bool) -> anyhow::Result<(Value, String)> {
    let subjects = admin.subjects(prefix, deleted).await?;
    let rows: Vec<Vec<String>> = subjects
        .iter()
        .map(|subject| vec![subject.name.clone(), numbers(&subject.versions)])
        .collect();
    let document = subjects
        .iter()
        .map(|subject| json!({ "subject": subject.name, "versions": subject.versions }))
        .collect();
    Ok((document, table(&["SUBJECT", "VERSIONS"], &rows)))
}

async fn describe(admin: &Admin, subject: &str) -> anyhow::Result<(Value, String)> {
    let latest = admin
        .schema(&SchemaName::Latest(subject.to_owned()))
        .await?;
    let settings = admin.describe_subject(subject).await?;
    let all = admin.subjects(subject, false).await?;
    let versions = all
        .into_iter()
        .find(|found| found.name == subject)
        .unwrap_or_default()
        .versions;

    let document = json!({
        "subject": subject,
        "versions": versions,
        "compatibility": settings.compatibility,
        "mode": settings.mode,
        "latest": schema_json(&latest),
    });

    let schema = latest.schema.unwrap_or_default();
    let mut text = format!(
        "subject        {subject}\nversions       {}\ncompatibility  {}\nmode           {}\nlatest         schema {}, {}\n",
        numbers(&versions),
        settings.compatibility,
        settings.mode,
        latest.id,
        schema.language,
    );

    for SchemaReference {
        name,
        subject,
        version,
        ..
    } in &schema.references
    {
        let name = printable(name);
        let subject = printable(subject);
        text.push_str(&format!(
            "references     {name} (version {version} of subject {subject})\n"
        ));
    }

    text.push_str(&format!("\n{}\n", schema.text.trim_end()));
    Ok((document, text))
}

fn schema_json(found: &RegisteredSchema) -> Value {
    let schema = found.schema.clone().unwrap_or_default();

    let mut document = json!({ "id": found.id, "type": schema.language, "schema": schema.text, "references": schema.references });
    // A lookup by id has no subject, since several subjects can share a schema.
    if !found.subject.is_empty() {
        document["subject"] = found.subject.as_str().into();
        document["version"] = found.version.into();
    }

    document
}

/// Formats versions as ranges, such as `1-4, 7`.
fn numbers(versions: &[u32]) -> String {
    let mut text = String::new();
    let runs = versions.chunk_by(|one, next| one + 1 == *next);
    for run in runs {
        let (Some(first), Some(last)) = (run.first(), run.last()) else {
            continue;
        };

        let run = if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        };

        text.push_str(if text.is_empty() { "" } else { ", " });
        text.push_str(&run);
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_formatted_as_ranges() {
        assert_eq!(numbers(&[1, 2, 3, 5, 7, 8]), "1-3, 5, 7-8");
        assert_eq!(numbers(&[]), "");
    }

    #[test]
    fn reference_requires_a_valid_version() {
        let found = parse_reference("shop/item.proto=:.shop:items:2").expect("a reference");
        assert_eq!(
            (&*found.name, &*found.subject, found.version),
            ("shop/item.proto", ":.shop:items", 2)
        );

        for wrong in [
            "item.proto",
            "item.proto=items",
            "item.proto=items:0",
            "item.proto=items:x",
        ] {
            assert!(parse_reference(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn file_extension_selects_the_schema_type() {
        let of = |name| SchemaType::of(Path::new(name));
        assert_eq!(
            [of("a.proto"), of("a.json"), of("a.avsc"), of("-")],
            [
                SchemaType::Protobuf,
                SchemaType::Json,
                SchemaType::Avro,
                SchemaType::Avro
            ]
        );
    }
}
