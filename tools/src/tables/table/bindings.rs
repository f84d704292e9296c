//! `raftline table bind`, `unbind` and `bindings`: the users' own tables on the etcd and Redis listeners.

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use clap::Args;
use raftline_client::TableKind;
use serde_json::{Value, json};

/// The arguments of `raftline table bind` and `unbind`.
#[derive(Debug, Args)]
pub struct BindArgs {
    /// Table name.
    table: String,
    /// The user name from a password login, a token or a certificate.
    #[arg(value_name = "USER")]
    principal: String,
}

impl BindArgs {
    fn user(&self) -> &str {
        self.principal
            .strip_prefix("User:")
            .unwrap_or(&self.principal)
    }
}

pub(super) async fn bind(common: &GlobalOptions, args: BindArgs) -> anyhow::Result<()> {
    let user = args.user();
    let table = &args.table;
    let admin = common.client().await?.admin();

    let tables = admin.list_tables().await?;
    let topic = tables.iter().find(|topic| topic.name == *table);
    let kind = topic.and_then(TableKind::of).ok_or_else(|| {
        failure!(
            Code::NotFound,
            "table `{table}` does not exist: see `raftline table list`"
        )
    })?;

    admin.bind_table(user, kind, table).await?;
    common.print(
        &format!("Bound user {user} to table {table}\n"),
        &document(user, kind, table),
    )
}

pub(super) async fn unbind(common: &GlobalOptions, args: BindArgs) -> anyhow::Result<()> {
    let user = args.user();
    let table = &args.table;
    let admin = common.client().await?.admin();

    let bindings = admin.table_bindings().await?;
    let binding = bindings
        .iter()
        .find(|binding| binding.user == user && binding.table == *table);
    let binding = binding.ok_or_else(|| {
        failure!(
            Code::NotFound,
            "user `{user}` is not bound to table `{table}`: see `raftline table bindings`"
        )
    })?;

    admin.unbind_table(user, binding.kind).await?;
    common.print(
        &format!("Unbound user {user} from table {table}\n"),
        &document(user, binding.kind, table),
    )
}

pub(super) async fn list(common: &GlobalOptions) -> anyhow::Result<()> {
    let bindings = common.client().await?.admin().table_bindings().await?;

    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for binding in bindings {
        documents.push(document(&binding.user, binding.kind, &binding.table));
        rows.push(vec![
            binding.user,
            api_name(binding.kind).to_owned(),
            binding.table,
        ]);
    }

    common.print(
        &output::table(&["USER", "API", "TABLE"], &rows),
        &Value::Array(documents),
    )
}

fn document(user: &str, kind: TableKind, table: &str) -> Value {
    json!({ "user": user, "api": api_name(kind), "table": table })
}

fn api_name(kind: TableKind) -> &'static str {
    if kind == TableKind::Etcd {
        "etcd"
    } else {
        "redis"
    }
}
