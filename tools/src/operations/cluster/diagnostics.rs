//! `raftline cluster clients` and `raftline cluster log-level`, which send a request to each broker.

use crate::support::failure::{Code, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, note, table};
use crate::support::{timeouts, units};
use clap::Args;
use futures_util::future::join_all;
use raftline_client::descriptions::{ClientConnection, LogLevel};
use raftline_client::{Admin, AdminError, NodeId};
use raftline_collections::Order;
use serde_json::json;
use std::cmp::Reverse;
use std::time::Duration;

/// The options of `raftline cluster clients`.
#[derive(Clone, Debug, Args)]
pub struct ClientsArgs {
    /// Only these brokers, by node id [default: all].
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<u32>,
    /// Only the connections of this user.
    #[arg(long)]
    user: Option<String>,
    /// Only the connections whose client id contains this text.
    #[arg(long, value_name = "TEXT")]
    client_id: Option<String>,
}

/// The options of `raftline cluster log-level`.
#[derive(Clone, Debug, Args)]
pub struct LogLevelArgs {
    /// error, warn, info, debug or trace, or a list such as info,raftline_peer=debug [default: show the levels].
    level: Option<String>,
    /// Only these brokers, by node id [default: all].
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<u32>,
    /// Restore the configured level after this time, such as 10m [default: at the broker's restart].
    #[arg(long = "for", value_name = "DURATION", requires = "level", value_parser = units::whole_seconds(1..=2_592_000))]
    duration: Option<u64>,
    /// Restore the configured level now.
    #[arg(long, conflicts_with = "level")]
    reset: bool,
}

/// Lists the connections, starting with the one that has transferred the most bytes. A broker that does not respond only
/// causes a warning.
pub(super) async fn clients(common: &GlobalOptions, args: ClientsArgs) -> anyhow::Result<()> {
    let replies = ask_brokers(common, &args.broker, async |admin, node| {
        admin.node_clients(node).await
    })
    .await?;

    let is_wanted = |client: &ClientConnection| {
        let is_user =
            |user: &String| client.principal == *user || client.principal == format!("User:{user}");
        args.user.as_ref().is_none_or(is_user)
            && args
                .client_id
                .as_ref()
                .is_none_or(|text| client.client_id.contains(text))
    };

    let mut clients = Vec::new();
    for (node, reply) in replies.answers {
        let listed = reply.connections.len();
        if reply.total > listed as u64 {
            note(&format!(
                "warning: broker {node} has {} connections, and lists only the busiest {listed}",
                reply.total
            ));
        }

        clients.extend(
            reply
                .connections
                .into_iter()
                .filter(is_wanted)
                .map(|client| (node, client)),
        );
    }

    clients.order_by_key(|(_, client)| {
        Reverse(client.received_bytes.saturating_add(client.sent_bytes))
    });

    let row = |(node, client): &(u32, ClientConnection)| {
        vec![
            node.to_string(),
            client.address.clone(),
            format!(
                "{}{}",
                client.protocol,
                if client.tls { "+tls" } else { "" }
            ),
            client
                .principal
                .strip_prefix("User:")
                .unwrap_or(&client.principal)
                .to_owned(),
            units::format_millis(client.age_ms / 1000 * 1000),
            output::bytes(client.received_bytes),
            output::bytes(client.sent_bytes),
            client.client_id.clone(),
        ]
    };

    let document = |(node, client): &(u32, ClientConnection)| {
        let mut document = json!(client);
        document["node"] = json!(node);
        document
    };

    let headings = [
        ">BROKER",
        "ADDRESS",
        "API",
        "USER",
        ">AGE",
        ">IN",
        ">OUT",
        "CLIENT ID",
    ];

    common.print(
        &table(&headings, &clients.iter().map(row).collect::<Vec<_>>()),
        &clients.iter().map(document).collect(),
    )
}

/// Shows or changes the log levels. A change fails unless every selected broker confirms it.
pub(super) async fn log_level(common: &GlobalOptions, args: LogLevelArgs) -> anyhow::Result<()> {
    let is_change = args.reset || args.level.is_some();
    let ask = async |admin: &Admin, node| match is_change {
        true => {
            admin
                .set_log_level(
                    node,
                    args.level.as_deref(),
                    args.duration.map(Duration::from_secs),
                )
                .await
        }
        false => admin.log_level(node).await,
    };
    let BrokerReplies { answers, failed } = ask_brokers(common, &args.broker, ask).await?;

    let row = |(node, it): &(u32, LogLevel)| {
        vec![
            node.to_string(),
            it.level.clone(),
            it.configured_level.clone(),
        ]
    };

    let document = |(node, it): &(u32, LogLevel)| json!({ "node": node, "level": it.level, "configured_level": it.configured_level });
    common.print(
        &table(
            &[">BROKER", "LEVEL", "CONFIGURED"],
            &answers.iter().map(row).collect::<Vec<_>>(),
        ),
        &answers.iter().map(document).collect(),
    )?;
    require!(
        !is_change || failed.is_empty(),
        Code::Incomplete,
        "{} did not confirm the new log level; the warnings above say why. Try again with --broker {}",
        output::brokers(&failed),
        output::nodes(&failed)
    );

    Ok(())
}

struct BrokerReplies<T> {
    answers: Vec<(u32, T)>,
    failed: Vec<u32>,
}

/// Sends a request to the `selected` brokers, or to all if none is selected, and warns of each failure.
///
/// # Errors
/// A selected broker is unknown, or the request failed on every broker.
async fn ask_brokers<T>(
    common: &GlobalOptions,
    selected: &[u32],
    ask: impl AsyncFn(&Admin, NodeId) -> Result<T, AdminError>,
) -> anyhow::Result<BrokerReplies<T>> {
    let connect = async {
        let admin = common.client().await?.admin();
        Ok((admin.cluster(Vec::new()).await?.brokers, admin))
    };
    let (brokers, admin) = timeouts::bounded(common, connect).await?;
    let mut nodes: Vec<u32> = brokers.iter().map(|broker| broker.node).collect();
    if let Some(unknown) = selected.iter().find(|node| !nodes.contains(node)) {
        fail!(
            Code::UnknownBroker,
            "there is no broker {unknown}: choose from {}",
            output::nodes(&nodes)
        );
    }

    nodes.retain(|node| selected.is_empty() || selected.contains(node));
    let ask_in_time = async |node: u32| {
        let reply = timeouts::within(common, ask(&admin, NodeId(node))).await;
        reply.unwrap_or_else(|| {
            Err(AdminError::NodeSilent {
                node,
                reason: "timed out".into(),
            })
        })
    };

    let mut answers = Vec::new();
    let mut failures = Vec::new();
    for (node, reply) in nodes
        .iter()
        .zip(join_all(nodes.iter().map(|node| ask_in_time(*node))).await)
    {
        match reply {
            Ok(answer) => answers.push((*node, answer)),
            Err(error) => failures.push((*node, error)),
        }
    }

    if answers.is_empty() && !failures.is_empty() {
        return Err(failures.remove(0).1.into());
    }

    for (node, error) in &failures {
        note(&format!(
            "warning: broker {node} is missing from the output.\nCause: {error}"
        ));
    }

    Ok(BrokerReplies {
        answers,
        failed: failures.into_iter().map(|(node, _)| node).collect(),
    })
}
