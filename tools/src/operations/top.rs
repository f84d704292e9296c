//! `raftline top`: a live terminal view of the brokers, the busiest topics and the most-lagging groups.

mod details;
mod screen;
mod tables;
mod view;

use crate::support::global_options::GlobalOptions;
use crate::support::health::Health;
use crate::support::output::{self, OutputFormat};
use crate::support::scrapes::{Scrapes, scrape_all};
use crate::support::signals::StopSignals;
use crate::support::snapshot::{ClusterSnapshot, take_snapshot};
use crate::support::units;
use clap::Args;
use raftline_client::Admin;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use serde_json::Value;
use std::collections::HashMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tables::{SORT_KEYS, TopSnapshot};
use tokio::sync::watch;
use tokio::time::Instant;
use view::{GROUPS, TopView};

/// How long a refresh waits for the metadata and the brokers' statuses.
const STATUS_WAIT: Duration = Duration::from_secs(5);

/// The options of `raftline top`. In a pipe or with JSON output, it prints one interval and exits.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Refresh interval in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = units::whole_seconds(1..=3600))]
    interval: u64,
    /// Sort every pane that has this column. `commit` is commit latency, `leads` is partitions led, and `sync` is fsync
    /// time.
    #[arg(long, value_name = "COLUMN", value_parser = SORT_KEYS)]
    sort: Option<String>,
    /// Show only the topics and groups whose names contain this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
}

/// Shows the live view until the user quits, or prints one interval.
///
/// # Errors
/// No broker responded at the start, or the terminal cannot be used.
pub async fn run(common: &GlobalOptions, args: TopArgs) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let interval = Duration::from_secs(args.interval);
    let mut readings = Scrapes::new();
    let first = refresh(&admin, &mut readings).await?;
    let view = TopView::new(
        &first,
        args.sort.as_deref(),
        args.filter.unwrap_or_default(),
    );
    if common.output == OutputFormat::Json || !io::stdout().is_terminal() {
        tokio::time::sleep(interval).await;
        return print_once(common, &refresh(&admin, &mut readings).await?, &view);
    }

    let (open_group, wanted_group) = watch::channel(None);
    let (latest, shown) = watch::channel(first);
    let mut stops = StopSignals::new()?;
    let mut terminal = ratatui::try_init()?;
    let screen = tokio::task::spawn_blocking(move || {
        let ended = interact(&mut terminal, view, &shown, &open_group);
        ratatui::restore();
        ended
    });

    let keep_looking = async {
        loop {
            tokio::time::sleep(interval).await;
            match refresh(&admin, &mut readings).await {
                Ok(seen) => latest.send_modify(|old| {
                    let group_detail = old.group_detail.take();
                    old.advance(TopSnapshot { group_detail, ..seen });
                }),
                Err(error) => latest.send_modify(|old| {
                    (old.is_healthy, old.headline) = (
                        false,
                        format!("these figures are stale, because the last refresh failed. Cause: {error}"),
                    )
                }),
            }
        }
    };

    tokio::select! {
        _ = keep_looking => {}
        () = follow_group(&admin, interval, wanted_group, &latest) => {}
        () = latest.closed() => {}
        () = stops.received() => {}
    }

    drop(latest);
    Ok(screen.await??)
}

async fn refresh(admin: &Admin, readings: &mut Scrapes) -> anyhow::Result<TopSnapshot> {
    let sight = take_snapshot(admin, Instant::now() + STATUS_WAIT).await?;
    let health = Health::of(&sight);
    let sizes = replica_sizes(&sight);

    let before = std::mem::replace(readings, scrape_all(admin, &sight.metadata).await?);
    Ok(TopSnapshot::of(sight.metadata, health, &before, readings).with_replica_sizes(&sizes))
}

/// Returns the bytes that the leaders of each topic have on disk.
fn replica_sizes(sight: &ClusterSnapshot) -> HashMap<String, u64> {
    let mut sizes: HashMap<String, u64> = HashMap::new();
    for status in sight.nodes.values().flatten() {
        for replica in &status.replicas {
            if replica.role == "leader"
                && let Some(bytes) = replica.log_bytes
            {
                *sizes.entry(replica.topic.clone()).or_default() += bytes;
            }
        }
    }

    sizes
}

/// Refreshes the offsets of the group whose detail view is open, until the screen closes.
async fn follow_group(
    admin: &Admin,
    interval: Duration,
    mut wanted: watch::Receiver<Option<String>>,
    latest: &watch::Sender<TopSnapshot>,
) {
    while !matches!(
        tokio::time::timeout(interval, wanted.changed()).await,
        Ok(Err(_))
    ) {
        let Some(group) = wanted.borrow_and_update().clone() else {
            continue;
        };
        let text = details::group(admin, &group)
            .await
            .unwrap_or_else(|error| format!("Cannot load the group's offsets: {error}"));
        latest.send_modify(|snapshot| snapshot.group_detail = Some((group, text)));
    }
}

fn print_once(
    common: &GlobalOptions,
    snapshot: &TopSnapshot,
    view: &TopView,
) -> anyhow::Result<()> {
    let mut text = format!("{}\n", snapshot.headline);
    let mut document = Value::Null;
    for (nth, table) in snapshot.tables.iter().enumerate() {
        let rows = view.rows(snapshot, nth);
        let cells: Vec<_> = rows.iter().map(|row| table.cells(row)).collect();
        text += &format!("\n{}", output::table(&table.headings(), &cells));
        document[table.title] = rows.iter().map(|row| table.document(row)).collect();
    }

    let report = snapshot.health.clone().report();
    document["health"] = report.document;
    if snapshot.health != Health::default() {
        text += &format!("\n{}", report.text);
    }

    common.print(&text, &document)
}

/// Redraws the screen and handles keys, until the user quits or the updates stop.
fn interact(
    terminal: &mut DefaultTerminal,
    mut view: TopView,
    latest: &watch::Receiver<TopSnapshot>,
    open_group: &watch::Sender<Option<String>>,
) -> io::Result<()> {
    while latest.has_changed().is_ok() {
        terminal.draw(|frame| screen::draw(frame, &latest.borrow(), &mut view))?;
        if event::poll(Duration::from_millis(200))?
            && let Event::Key(key) = event::read()?
        {
            if view.press(key, &latest.borrow()).is_break() {
                break;
            }
            let group = view
                .detail
                .clone()
                .filter(|(table, _)| *table == GROUPS)
                .map(|(_, name)| name);
            open_group.send_if_modified(|open| std::mem::replace(open, group.clone()) != group);
        }
    }

    Ok(())
}
