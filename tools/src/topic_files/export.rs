//! `raftline export`: prints a cluster's topics, group configs, ACLs, quotas and schemas as a file for `raftline apply`.

use super::cluster_state::TopicState;
use super::desired::{normal_value, referenced_subject};
use super::files::Format;
use crate::support::global_options::GlobalOptions;
use crate::support::grouping::grouped;
use crate::support::output::{OutputFormat, note, print};
use crate::support::requests::read_all;
use crate::support::snapshot::ensure_formed;
use clap::{Args, ValueEnum};
use raftline_client::descriptions::{ClusterMetadata, ConfigEntry};
use raftline_client::{Admin, SchemaName};
use raftline_collections::CollectOrdered;
use raftline_proto::access::{EntityName, PatternType, Permission, QuotaEntity, ResourceType};
use raftline_services::schemas::Mode;
use raftline_shard::controller::default_replication::FAULT_TOLERANT_REPLICATION;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::topic_configs::ConfigKey;
use raftline_shard::topic_configs::defaults::synonym_of;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The options of `raftline export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The format of the file [default: YAML, or JSON with -o json].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Export only these sections, separated by commas.
    #[arg(long, value_enum, value_name = "SECTION", value_delimiter = ',')]
    only: Vec<Section>,
}

/// A section of a topic file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    Topics,
    Groups,
    Acls,
    Quotas,
    Schemas,
}

/// The keys and values of one topic, ACL, quota or schema, in the order in which to print them.
type Entry = Vec<(&'static str, Value)>;

/// A mapping that is printed in the order of its keys.
struct Mapping<V>(Vec<(&'static str, V)>);

impl<V: Serialize> Serialize for Mapping<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// Prints the file, or nothing if a request fails. `--timeout` applies to each request.
///
/// # Errors
/// A request fails, or a permission is missing.
pub async fn run(common: &GlobalOptions, args: ExportArgs) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let metadata = admin.cluster(Vec::new()).await?;
    ensure_formed(&metadata)?;

    let mut sections = Vec::new();
    for section in Section::value_variants() {
        if !args.only.is_empty() && !args.only.contains(section) {
            continue;
        }

        let (name, entries) = match section {
            Section::Topics => ("topics", topics(&admin, &metadata).await?),
            Section::Groups => ("groups", groups(&admin).await?),
            Section::Acls => ("acls", acls(&admin).await?),
            Section::Quotas => ("quotas", quotas(&admin).await?),
            Section::Schemas => ("schemas", schemas(&admin).await?),
        };
        sections.push((name, Vec::from_iter(entries.into_iter().map(Mapping))));
    }

    note(
        "note: an export has no records, offsets, users, table bindings, links, schema ids or older schema \
         versions. A backup has them",
    );

    let format = args.format.unwrap_or(match common.output {
        OutputFormat::Text => Format::Yaml,
        OutputFormat::Json => Format::Json,
    });

    let file = Mapping(sections);
    let text = match format {
        Format::Yaml => {
            let options = serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
            serde_saphyr::to_string_with_options(&file, options)?
        }
        Format::Toml => toml::to_string(&file)?,
        Format::Json if common.output == OutputFormat::Json => format!("{}\n", json!(file)),
        Format::Json => format!("{:#}\n", json!(file)),
    };
    Ok(print(&text)?)
}

async fn topics(admin: &Admin, metadata: &ClusterMetadata) -> anyhow::Result<Vec<Entry>> {
    let names = metadata.topics.iter().map(|topic| &topic.name);
    let names: Vec<_> = names.filter(|name| !is_internal(name)).collect();
    let topics = read_all(names.iter().map(|name| TopicState::fetch(admin, name))).await?;

    let mut entries = Vec::new();
    for (name, topic) in names.into_iter().zip(topics) {
        let Some(topic) = topic else { continue };

        let values = topic.values();
        if is_table(&values) || machine_of(&values).is_some() || topic.link.is_some() {
            note(&format!(
                "note: skipped {name}: it is a table, a linked topic or the log of a state machine"
            ));
            continue;
        }

        let configs = own_configs(&topic.configs);
        let inherited = inherited_configs(&topic, &values);
        let mut entry: Entry = vec![
            ("name", json!(name)),
            ("partitions", json!(topic.partitions)),
        ];

        // A factor that only the size of a small cluster has set would leave the copy without fault tolerance.
        let is_chosen = topic.replicas >= FAULT_TOLERANT_REPLICATION
            || (topic.replicas as usize) < metadata.brokers.len();
        if is_chosen {
            entry.push(("replicas", json!(topic.replicas)));
        }
        if !configs.is_empty() {
            entry.push(("config", Value::Object(configs)));
        }
        if !inherited.is_empty() {
            entry.push(("inherited", Value::Object(inherited)));
        }
        entries.push(entry);
    }

    Ok(entries)
}

fn own_configs(configs: &[ConfigEntry]) -> Map<String, Value> {
    let own = configs.iter().filter(|config| !config.is_default);
    own.map(config_field).collect()
}

/// Returns the values that a topic takes from its cluster's defaults, and that another cluster may not give it.
fn inherited_configs(topic: &TopicState, values: &BTreeMap<String, String>) -> Map<String, Value> {
    let value = |name: &str| values.get(name).map_or("", String::as_str);
    let is_compacted = value("cleanup.policy").contains("compact");
    let has_local_limits =
        value("remote.storage.enable").eq_ignore_ascii_case("true") && !is_compacted;

    let mut inherited = Map::new();
    for config in topic.configs.iter().filter(|config| config.is_default) {
        let name = config.name.as_str();
        let Some(key) = ConfigKey::find(name).filter(|_| synonym_of(name).is_some()) else {
            continue;
        };

        // These defaults have no effect on this topic, and may be invalid as its own values.
        let is_of_tiers = name.starts_with("local.") || name.starts_with("remote.");
        if name == "min.insync.replicas" || (is_of_tiers && !has_local_limits) {
            continue;
        }

        let built_in = key.default_for(values, topic.replicas as usize);
        let is_built_in = normal_value(name, &built_in) == normal_value(name, &config.value);
        if !is_built_in
            || RECORD_CONFIGS.contains(&name)
            || (is_compacted && COMPACTION_CONFIGS.contains(&name))
        {
            inherited.extend([config_field(config)]);
        }
    }

    inherited
}

/// The configs whose built-in values are exported too, because another cluster's defaults could reject, change or
/// delete records.
const RECORD_CONFIGS: [&str; 8] = [
    "cleanup.policy",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "retention.bytes",
    "retention.ms",
];

/// The same for a compacted topic.
const COMPACTION_CONFIGS: [&str; 3] = [
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
];

fn config_field(config: &ConfigEntry) -> (String, Value) {
    let value = normal_value(&config.name, &config.value);
    (config.name.clone(), value.into())
}

async fn groups(admin: &Admin) -> anyhow::Result<Vec<Entry>> {
    // A broker of an earlier release lists only the share groups that exist.
    let mut names = admin.configured_groups().await?.into_iter().collect_set();
    names.extend(admin.share_groups().await?.into_iter().map(|it| it.group));

    let configs = read_all(names.iter().map(|name| admin.group_configs(name))).await?;

    let mut entries = Vec::new();
    for (name, configs) in names.iter().zip(configs) {
        let configs = own_configs(&configs);
        if !configs.is_empty() {
            entries.push(vec![
                ("name", json!(name)),
                ("config", Value::Object(configs)),
            ]);
        }
    }

    Ok(entries)
}

async fn acls(admin: &Admin) -> anyhow::Result<Vec<Entry>> {
    let mut pairs = Vec::new();
    for acl in admin.acls().await?.acls {
        let key = (acl.principal, acl.pattern, acl.permission, acl.hosts);
        pairs.push((key, acl.operation.name()));
    }

    let mut entries = Vec::new();
    for ((principal, pattern, permission, hosts), operations) in grouped(pairs) {
        let resource = if pattern.resource_type == ResourceType::Cluster {
            "cluster".to_owned()
        } else {
            format!("{}:{}", pattern.resource_type, pattern.name)
        };

        let mut entry: Entry = vec![
            ("principal", json!(principal)),
            ("operations", json!(operations)),
            ("resources", json!([resource])),
        ];
        if pattern.pattern_type != PatternType::Literal {
            entry.push(("pattern", json!(pattern.pattern_type.name())));
        }
        if permission != Permission::Allow {
            entry.push(("permission", json!(permission.name())));
        }
        if hosts.range().is_some() {
            entry.push(("hosts", json!([hosts.as_str()])));
        }
        entries.push(entry);
    }

    Ok(entries)
}

async fn quotas(admin: &Admin) -> anyhow::Result<Vec<Entry>> {
    let mut rates: Vec<(QuotaEntity, _)> = Vec::new();
    for quota in admin.quotas().await? {
        if let Some(rate) = quota.rate {
            let field = (quota.kind.name(), json!(rate.get().to_string()));
            rates.push((quota.entity, field));
        }
    }

    let mut entries = Vec::new();
    for (entity, fields) in grouped(rates) {
        let mut entry = Entry::new();
        let mut defaults = Vec::new();
        for (entity_type, name) in entity.parts() {
            match name {
                // `apply` removes one such prefix.
                EntityName::Named(name) if entity_type == "user" && name.starts_with("User:") => {
                    entry.push((entity_type, Value::String(format!("User:{name}"))));
                }
                EntityName::Named(name) => {
                    entry.push((entity_type, Value::String(name.to_string())))
                }
                EntityName::Default => defaults.push(entity_type),
            }
        }

        if !defaults.is_empty() {
            entry.push(("default", json!(defaults)));
        }
        entry.extend(fields);
        entries.push(entry);
    }

    Ok(entries)
}

/// Lists the latest schema of each subject.
async fn schemas(admin: &Admin) -> anyhow::Result<Vec<Entry>> {
    let mut latest: BTreeMap<String, u32> = BTreeMap::new();
    for subject in admin.subjects("", false).await? {
        if let Some(version) = subject.versions.last() {
            latest.insert(subject.name, *version);
        }
    }

    let lookups = latest.iter().map(async |(subject, version)| {
        let settings = admin.describe_subject(subject).await?;
        let name = SchemaName::Version(subject.clone(), *version);
        anyhow::Ok((
            subject,
            settings,
            admin.schema(&name).await?.schema.unwrap_or_default(),
        ))
    });

    let mut entries = Vec::new();
    for (subject, settings, schema) in read_all(lookups).await? {
        // Another cluster numbers the versions differently, so a reference to a latest version has no number.
        let mut references = Vec::new();
        for reference in &schema.references {
            let mut fields = json!({ "name": reference.name, "subject": reference.subject });
            if latest.get(&referenced_subject(subject, reference)) != Some(&reference.version) {
                fields["version"] = json!(reference.version);
                note(&format!(
                    "warning: {subject} refers to version {} of {}, which the export does not contain",
                    reference.version, reference.subject
                ));
            }
            references.push(fields);
        }

        let mut entry: Entry = vec![
            ("subject", json!(subject)),
            ("type", json!(schema.language.to_ascii_lowercase())),
        ];
        let key = if settings.own_compatibility {
            "compatibility"
        } else {
            "inherited-compatibility"
        };
        entry.push((key, json!(settings.compatibility)));

        if Mode::named(&settings.mode) != Some(Mode::ReadWrite) {
            note(&format!(
                "warning: {subject} has the mode {}, which the export does not contain",
                settings.mode
            ));
        }
        if !references.is_empty() {
            entry.push(("references", Value::Array(references)));
        }
        entry.push(("schema", json!(schema.text)));
        entries.push(entry);
    }

    Ok(entries)
}
