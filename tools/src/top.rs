//! `raftline top`: a live terminal view of the brokers, the busiest topics and the most-lagging groups.

mod tables;

use crate::global_options::GlobalOptions;
use crate::output::{self, OutputFormat};
use crate::scrapes::{Scrapes, scrape_all};
use crate::signals::StopSignals;
use clap::Args;
use raftline_client::Admin;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, Row, Table, TableState};
use ratatui::{DefaultTerminal, Frame};
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tables::{TopSnapshot, TopTable};
use tokio::sync::watch;

/// The options of `raftline top`. In a pipe or with JSON output, it prints one interval and exits.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Refresh interval in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    interval: u64,
}

/// Shows the live view until the user quits, or prints one interval.
///
/// # Errors
/// No broker responded at the start, or the terminal cannot be used.
pub async fn run(common: &GlobalOptions, args: TopArgs) -> anyhow::Result<()> {
    let (admin, interval, mut readings) =
        (common.client().await?.admin(), Duration::from_secs(args.interval), Scrapes::new());
    let first = refresh(&admin, &mut readings).await?;
    if common.output == OutputFormat::Json || !io::stdout().is_terminal() {
        tokio::time::sleep(interval).await;
        let seen = refresh(&admin, &mut readings).await?;
        let tables: String = seen
            .tables
            .iter()
            .map(|it| format!("\n{}", output::table(&it.headings(), &it.cells())))
            .collect();
        return common.print(
            &format!("{}\n{tables}", seen.headline),
            &seen.tables.iter().map(|it| (it.title, it.document())).collect(),
        );
    }
    let ((latest, shown), mut stops) = (watch::channel(first), StopSignals::new()?);
    let mut terminal = ratatui::try_init()?;
    let screen = tokio::task::spawn_blocking(move || {
        let ended = interact(&mut terminal, &shown);
        ratatui::restore();
        ended
    });
    let keep_looking = async {
        loop {
            tokio::time::sleep(interval).await;
            match refresh(&admin, &mut readings).await {
                Ok(seen) => drop(latest.send(seen)),
                Err(error) => latest.send_modify(|old| {
                    (old.is_healthy, old.headline) = (false, format!("these figures are stale: {error}"))
                }),
            }
        }
    };
    tokio::select! {
        _ = keep_looking => {}
        () = latest.closed() => {}
        () = stops.received() => {}
    }
    drop(latest);
    Ok(screen.await??)
}

async fn refresh(admin: &Admin, readings: &mut Scrapes) -> anyhow::Result<TopSnapshot> {
    let cluster = admin.overview(Vec::new()).await?;
    let before = std::mem::replace(readings, scrape_all(admin, &cluster).await?);
    Ok(TopSnapshot::of(&cluster, &before, readings))
}

/// Redraws the screen and handles keys, until the user quits or the updates stop.
fn interact(terminal: &mut DefaultTerminal, latest: &watch::Receiver<TopSnapshot>) -> io::Result<()> {
    let (mut states, mut chosen): ([TableState; 3], _) = (Default::default(), 1);
    while latest.has_changed().is_ok() {
        terminal.draw(|frame| draw(frame, &latest.borrow(), &mut states, chosen))?;
        if event::poll(Duration::from_millis(200))?
            && let Event::Key(key) = event::read()?
        {
            match key.code {
                KeyCode::Char('q') | KeyCode::Esc => break,
                KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => break,
                KeyCode::Tab => chosen = (chosen + 1) % states.len(),
                KeyCode::Down | KeyCode::Char('j') => states[chosen].select_next(),
                KeyCode::Up | KeyCode::Char('k') => states[chosen].select_previous(),
                _ => {}
            }
        }
    }
    Ok(())
}

fn draw(frame: &mut Frame<'_>, seen: &TopSnapshot, states: &mut [TableState; 3], chosen: usize) {
    use Constraint::{Fill, Length};
    let brokers =
        u16::try_from(seen.tables[0].rows.len() + 3).unwrap_or(u16::MAX).min(frame.area().height / 3);
    let [top, areas @ .., bottom]: [_; 5] =
        Layout::vertical([Length(1), Length(brokers), Fill(3), Fill(2), Length(1)]).areas(frame.area());
    frame.render_widget(
        Line::from(&*seen.headline).bold().fg(if seen.is_healthy { Color::Green } else { Color::Red }),
        top,
    );
    for (nth, (table, state)) in seen.tables.iter().zip(states).enumerate() {
        let frame_of = Block::bordered().title(table.title).border_style(if nth == chosen {
            Color::Cyan
        } else {
            Color::Reset
        });
        frame.render_stateful_widget(widget(table).block(frame_of), areas[nth], state);
    }
    frame.render_widget("q quit · Tab switch table · ↑ ↓ scroll".dim(), bottom);
}

fn widget(table: &TopTable) -> Table<'static> {
    let headings: Vec<String> =
        table.headings().iter().map(|heading| heading.trim_start_matches('>').to_owned()).collect();
    let cells = table.cells();
    let widest = |nth: usize| {
        cells
            .iter()
            .chain([&headings])
            .map(|row| row[nth].len())
            .max()
            .and_then(|it| it.try_into().ok())
            .unwrap_or(0)
    };
    let widths: Vec<_> = [Constraint::Min(8)]
        .into_iter()
        .chain((1..headings.len()).map(|nth| Constraint::Length(widest(nth))))
        .collect();
    let row =
        |cells: Vec<String>| {
            Row::new(cells.into_iter().enumerate().map(|(nth, cell)| {
                if nth == 0 { Line::from(cell) } else { Line::from(cell).right_aligned() }
            }))
        };
    Table::new(cells.into_iter().map(row), widths)
        .header(row(headings).bold())
        .column_spacing(2)
        .row_highlight_style(ratatui::style::Modifier::REVERSED)
}
