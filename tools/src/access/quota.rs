//! `raftline quota`: creates, lists and deletes the client quotas that each broker enforces.

use crate::support::failure::{Code, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{json_object, table};
use crate::support::plans::{DryRun, Request, note_unneeded};
use clap::{Args, Subcommand};
use raftline_admin::changes::access::{parse_entity, parse_rate, quota_text};
use raftline_client::descriptions::Quota;
use raftline_proto::access::{QuotaEntity, QuotaKind, QuotaRate};
use raftline_proto::management::change::Kind;
use serde_json::{Value, json};

/// The subcommands of `raftline quota`.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Create or update quotas.
    #[command(visible_alias = "set")]
    Create {
        #[command(flatten)]
        entity: EntityArgs,
        /// The limits to set. The keys are producer_byte_rate and consumer_byte_rate (bytes per second),
        /// request_percentage (percent of one thread's time) and, with --ip, connection_creation_rate (connections per
        /// second).
        #[arg(required = true, value_name = "KEY=RATE", value_parser = rate)]
        rates: Vec<(QuotaKind, QuotaRate)>,
        #[command(flatten)]
        preview: DryRun,
    },
    /// List quotas, optionally for one user, client id or address.
    #[command(visible_aliases = ["describe", "ls"])]
    List(EntityArgs),
    /// Delete quotas.
    Delete {
        #[command(flatten)]
        entity: EntityArgs,
        /// Delete only these quota keys.
        keys: Vec<QuotaKind>,
        #[command(flatten)]
        preview: DryRun,
    },
}

/// The entity to which a quota applies.
#[derive(Debug, Args)]
pub struct EntityArgs {
    /// User whose clients share the quota.
    #[arg(long)]
    user: Option<String>,
    /// Client id whose clients share the quota. With --user, only that user's clients.
    #[arg(long)]
    client_id: Option<String>,
    /// Connections from this address.
    #[arg(long)]
    ip: Option<String>,
    /// Act on the default quota of this type, which applies separately to each user, client id or address that has no
    /// quota of its own.
    #[arg(long, value_name = "TYPE", value_delimiter = ',', value_parser = QuotaEntity::TYPES)]
    default: Vec<String>,
}

/// Runs a quota subcommand, and prints the affected or matching quotas.
///
/// # Errors
/// A key is invalid for the entity, there is nothing to delete, or the request fails.
pub async fn run(common: &GlobalOptions, command: QuotaCommand) -> anyhow::Result<()> {
    let (QuotaCommand::Create { entity, .. }
    | QuotaCommand::List(entity)
    | QuotaCommand::Delete { entity, .. }) = &command;
    let entity = entity.parts()?;
    let admin = common.client().await?.admin();

    let mut quotas = admin.quotas().await?;
    match command {
        QuotaCommand::Create { rates, preview, .. } => {
            quotas = rates
                .iter()
                .map(|(kind, rate)| Quota {
                    entity: entity.clone(),
                    kind: *kind,
                    rate: Some(*rate),
                })
                .collect();

            let changes = rates
                .iter()
                .map(|(kind, rate)| Kind::SetQuota(quota_text(&entity, *kind, Some(*rate))));
            let request = Request::new("set the quotas", changes);
            let Some(plans) = request.run(common, &admin, preview).await? else {
                return Ok(());
            };
            note_unneeded(&plans);
        }
        QuotaCommand::List(_) => quotas.retain(|quota| {
            entity
                .parts()
                .all(|part| quota.entity.parts().any(|own| own == part))
        }),
        QuotaCommand::Delete { keys, preview, .. } => {
            quotas.retain(|quota| {
                quota.entity == entity && (keys.is_empty() || keys.contains(&quota.kind))
            });
            require!(
                !quotas.is_empty(),
                Code::NotFound,
                "no such quota is set for {entity}: see `raftline quota list`"
            );

            let changes = quotas
                .iter()
                .map(|quota| Kind::SetQuota(quota_text(&entity, quota.kind, None)));
            if Request::new("delete the quotas", changes)
                .run(common, &admin, preview)
                .await?
                .is_none()
            {
                return Ok(());
            }
        }
    }

    common.print(
        &table(
            &["ENTITY", "QUOTA", "RATE"],
            &quotas.iter().map(row).collect::<Vec<_>>(),
        ),
        &quotas.iter().map(document).collect(),
    )
}

impl EntityArgs {
    fn parts(&self) -> anyhow::Result<QuotaEntity> {
        let named = QuotaEntity::TYPES
            .into_iter()
            .zip([
                self.user.as_deref(),
                self.client_id.as_deref(),
                self.ip.as_deref(),
            ])
            .filter(|(_, name)| name.is_some());

        let defaults = self
            .default
            .iter()
            .map(|entity_type| (entity_type.as_str(), None));
        parse_entity(named.chain(defaults)).map_err(|why| failure!(Code::InvalidArgument, "{why}"))
    }
}

fn row(quota: &Quota) -> Vec<String> {
    vec![
        quota.entity.to_string(),
        quota.kind.to_string(),
        quota.rate.map_or(0.0, QuotaRate::get).to_string(),
    ]
}

/// Converts a quota to JSON. For a default quota, the name of the user, client id or address is null.
fn document(quota: &Quota) -> Value {
    let entity = json_object(
        quota
            .entity
            .parts()
            .map(|(entity_type, name)| (entity_type, name.name())),
    );
    json!({ "entity": entity, "key": quota.kind.name(), "rate": quota.rate.map(QuotaRate::get) })
}

fn rate(text: &str) -> Result<(QuotaKind, QuotaRate), String> {
    const EXPECTED: &str =
        "expected KEY=RATE, such as producer_byte_rate=1048576 or consumer_byte_rate=10MiB";
    let (key, rate) = text.split_once('=').ok_or(EXPECTED)?;
    let kind = key.parse()?;
    Ok((kind, parse_rate(kind, rate)?))
}
