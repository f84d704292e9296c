//! Draws the screen of `raftline top`.

use super::details;
use super::tables::{TopRow, TopSnapshot, TopTable};
use super::view::{BROKERS, TOPICS, TopView};
use crate::support::output::printable;
use raftline_admin::findings::{Finding, Severity};
use ratatui::Frame;
use ratatui::layout::Constraint::{self, Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Modifier, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, Paragraph, Row, Table};

pub(super) fn draw(frame: &mut Frame<'_>, snapshot: &TopSnapshot, view: &mut TopView) {
    // The findings take at most a sixth of the screen.
    let findings = snapshot
        .health
        .problems
        .iter()
        .chain(&snapshot.health.warnings);
    let mut lines: Vec<Line<'_>> = findings.map(finding_line).collect();
    let lines_max = usize::from(frame.area().height / 6).max(1);
    if lines.len() > lines_max {
        let hidden = lines.drain(lines_max - 1..).count();
        lines
            .push(format!("{hidden} findings are not shown: run `raftline cluster health`").into());
    }

    let heights = [Length(1), Length(cells(lines.len())), Fill(1), Length(1)];
    let [top, health, body, bottom] = Layout::vertical(heights).areas(frame.area());
    frame.render_widget(Paragraph::new(lines), health);

    let color = if snapshot.is_healthy {
        Color::Green
    } else {
        Color::Red
    };
    frame.render_widget(
        Line::from(printable(&snapshot.headline)).bold().fg(color),
        top,
    );

    let filter = printable(&view.filter);
    let keys = if view.detail.is_some() {
        draw_detail(frame, body, snapshot, view);
        "q quit · Esc back · ↑ ↓ scroll".to_owned()
    } else {
        draw_tables(frame, body, snapshot, view);
        match (view.is_typing, filter.is_empty()) {
            (true, _) => format!("filter: {filter}▏ Enter keep · Esc clear"),
            (false, false) => format!("filter: {filter} · Esc clear · {KEYS}"),
            (false, true) => KEYS.to_owned(),
        }
    };

    frame.render_widget(keys.dim(), bottom);
}

fn finding_line(finding: &Finding) -> Line<'static> {
    let (label, color) = match finding.severity {
        Severity::Problem => ("problem", Color::Red),
        Severity::Warning => ("warning", Color::Yellow),
    };

    let summary = printable(&format!("{label}: {}. ", finding.summary()));
    Line::from(vec![summary.fg(color), printable(&finding.next_step).dim()])
}

fn draw_tables(frame: &mut Frame<'_>, area: Rect, snapshot: &TopSnapshot, view: &mut TopView) {
    let brokers = cells(snapshot.tables[BROKERS].rows.len() + 3).min(area.height / 3);
    let areas: [_; 3] = Layout::vertical([Length(brokers), Fill(3), Fill(2)]).areas(area);
    for (nth, table) in snapshot.tables.iter().enumerate() {
        let border = if nth == view.focus {
            Color::Cyan
        } else {
            Color::Reset
        };
        let widget = table_widget(table, &view.rows(snapshot, nth), view, nth, area.width);
        let block = Block::bordered().title(table.title).border_style(border);
        frame.render_stateful_widget(widget.block(block), areas[nth], &mut view.cursors[nth]);
    }
}

/// Builds a table whose last column shows the history of the sorted column, if the screen is wide enough.
fn table_widget(
    table: &TopTable,
    rows: &[&TopRow],
    view: &TopView,
    nth: usize,
    width: u16,
) -> Table<'static> {
    let order = view.orders[nth];
    let mut headings: Vec<String> = table
        .headings()
        .iter()
        .map(|it| it.trim_start_matches('>').to_owned())
        .collect();

    let charted = if order.column == 0 {
        table.traffic_column()
    } else {
        order.column
    };
    let trend_heading = format!("{} TREND", headings[charted]);

    headings[order.column].push(if order.is_descending { '▼' } else { '▲' });
    let mut lines: Vec<Vec<String>> = [headings]
        .into_iter()
        .chain(rows.iter().map(|row| table.cells(row)))
        .collect();
    let widest = |column: usize| {
        cells(
            lines
                .iter()
                .map(|line| line[column].chars().count())
                .max()
                .unwrap_or(0),
        )
    };
    let mut widths: Vec<u16> = (0..lines[0].len()).map(widest).collect();
    let used = widths.iter().fold(2_u16, |used, width| {
        used.saturating_add(*width).saturating_add(2)
    });
    let trend_width = width.saturating_sub(used).min(TREND_WIDTH_MAX);

    if trend_width >= TREND_WIDTH_MIN {
        widths.push(trend_width);
        lines[0].push(if cells(trend_heading.len()) <= trend_width {
            trend_heading
        } else {
            "TREND".to_owned()
        });
        for (line, row) in lines[1..].iter_mut().zip(rows) {
            line.push(sparkline(&row.series(charted), trend_width.into()));
        }
    }

    let mut lines = lines.into_iter().map(|line| {
        let align = |(column, cell)| {
            if column == 0 {
                Line::from(cell)
            } else {
                Line::from(cell).right_aligned()
            }
        };
        Row::new(line.into_iter().enumerate().map(align))
    });
    let header = lines.next().unwrap_or_default().bold();
    let widths = [Constraint::Min(8)]
        .into_iter()
        .chain(widths[1..].iter().copied().map(Length));

    Table::new(lines, widths)
        .header(header)
        .column_spacing(2)
        .row_highlight_style(Modifier::REVERSED)
}

fn draw_detail(frame: &mut Frame<'_>, area: Rect, snapshot: &TopSnapshot, view: &mut TopView) {
    let Some((nth, name)) = &view.detail else {
        return;
    };

    let table = &snapshot.tables[*nth];
    let block = Block::bordered()
        .title(format!("{}: {}", table.title, printable(name)))
        .border_style(Color::Cyan);
    let inner = block.inner(area);

    frame.render_widget(block, area);
    let Some(row) = table.rows.iter().find(|row| row.name == *name) else {
        let noun = table.heading.to_lowercase();
        return frame.render_widget(
            format!(
                "This {noun} has no metrics now. If it still exists, run `raftline cluster health`."
            ),
            inner,
        );
    };

    let headings = table.headings();
    let now = table.cells(row);
    let chart = |column: usize| {
        let series = row.series(column);
        let peak = table.format(column, series.iter().flatten().copied().reduce(f64::max));
        let label = format!(
            "{:10}{:>11}  peak {peak:>11}  ",
            headings[column].trim_start_matches('>'),
            now[column]
        );
        let line = sparkline(
            &series,
            usize::from(inner.width).saturating_sub(label.len()),
        );

        Line::from(vec![label.into(), line.cyan()])
    };

    let [charts, rest] = Layout::vertical([Length(cells(headings.len())), Fill(1)]).areas(inner);
    frame.render_widget(
        Paragraph::new((1..headings.len()).map(chart).collect::<Vec<_>>()),
        charts,
    );

    let text = match (*nth, &snapshot.group_detail) {
        (BROKERS, _) => details::broker(&snapshot.cluster, name),
        (TOPICS, _) => details::topic(&snapshot.cluster, name),
        (_, Some((group, text))) if group == name => text.clone(),
        _ => "Loading the group's offsets…".to_owned(),
    };
    let lines: Vec<_> = text
        .lines()
        .map(|line| Line::from(printable(line)))
        .collect();

    view.detail_scroll = view
        .detail_scroll
        .min(cells(lines.len()).saturating_sub(rest.height));
    frame.render_widget(Paragraph::new(lines).scroll((view.detail_scroll, 0)), rest);
}

/// Draws the last `width` values as bars that are scaled from zero to the largest. A missing value leaves a gap.
fn sparkline(series: &[Option<f64>], width: usize) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let shown = &series[series.len().saturating_sub(width)..];
    let peak = shown.iter().flatten().copied().fold(0.0, f64::max);
    let bar = |value: f64| {
        BARS[(0..7)
            .filter(|step| value * 7.0 > peak * f64::from(*step))
            .count()]
    };
    shown.iter().map(|value| value.map_or(' ', bar)).collect()
}

/// Converts a length to terminal cells.
fn cells(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}

const KEYS: &str =
    "q quit · Tab next pane · ↑↓ move · Enter details · s sort · r reverse · / filter";

const TREND_WIDTH_MIN: u16 = 5;
const TREND_WIDTH_MAX: u16 = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::scrapes::Scrapes;
    use raftline_client::descriptions::ClusterMetadata;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use ratatui::crossterm::event::KeyCode;

    /// Builds a snapshot of three topics after one refresh for each of `rates`, which are the `IN/s` of `orders`.
    fn snapshot(rates: &[f64]) -> TopSnapshot {
        let sample = |rate: &f64| {
            let mut snapshot = TopSnapshot::of(
                ClusterMetadata::default(),
                <_>::default(),
                &Scrapes::new(),
                &Scrapes::new(),
            );
            snapshot.tables[TOPICS].rows = [
                ("audit", 5.0, 900.0),
                ("orders", *rate, 1.0),
                ("Ordinary", 9.0, 2.0),
            ]
            .map(|(name, rate, out)| {
                TopRow::new(
                    name.to_owned(),
                    vec![Some(rate), Some(out), None, None, None],
                )
            })
            .into();

            snapshot
        };

        let follow = |mut earlier: TopSnapshot, later| {
            earlier.advance(later);
            earlier
        };
        rates.iter().map(sample).reduce(follow).unwrap()
    }

    fn screen_after(keys: &str, (width, height): (u16, u16)) -> String {
        let snapshot = snapshot(&[0.0, 40.0, 70.0]);
        let mut view = TopView::new(&snapshot, None, String::new());
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        for key in keys.chars() {
            let code = match key {
                '\n' => KeyCode::Enter,
                '\x1b' => KeyCode::Esc,
                other => KeyCode::Char(other),
            };
            assert!(view.press(code.into(), &snapshot).is_continue(), "{keys:?}");
        }

        terminal
            .draw(|frame| draw(frame, &snapshot, &mut view))
            .unwrap();
        terminal.backend().to_string()
    }

    fn topics_after(keys: &str) -> Vec<&'static str> {
        let screen = screen_after(keys, (100, 30));
        let listed = |line: &str| {
            ["audit", "orders", "Ordinary"]
                .into_iter()
                .find(|name| line.contains(&format!("│{name} ")))
        };
        screen.lines().filter_map(listed).collect()
    }

    #[test]
    fn keys_sort_and_filter_the_topics() {
        assert_eq!(topics_after(""), ["orders", "Ordinary", "audit"]);
        assert_eq!(topics_after("s"), ["audit", "Ordinary", "orders"]);
        assert_eq!(topics_after("sr"), ["orders", "Ordinary", "audit"]);
        assert_eq!(topics_after("/ORD\ns"), ["Ordinary", "orders"]);
        assert_eq!(
            topics_after("/q"),
            [""; 0],
            "q is text while the filter is typed"
        );
        assert_eq!(topics_after("/q\n\x1b").len(), 3);
    }

    #[test]
    fn rows_and_the_detail_view_show_the_history() {
        let screen = screen_after("", (100, 30));
        assert!(
            screen
                .lines()
                .any(|line| line.contains("orders") && line.contains("▁▅█")),
            "{screen}"
        );

        let detail = screen_after("\n", (100, 30));
        for text in ["topics: orders", "peak        70 B  ▁▅█", "PARTITION"] {
            assert!(detail.contains(text), "{detail}");
        }
        assert!(screen_after("jj\n", (100, 30)).contains("topics: Ordinary"));
        assert_eq!(screen_after("\n\x1b", (100, 30)), screen);
    }

    #[test]
    fn a_small_terminal_still_shows_the_headline() {
        for keys in ["", "\n"] {
            assert!(screen_after(keys, (20, 4)).contains("0/0 brokers up"));
        }
    }
}
