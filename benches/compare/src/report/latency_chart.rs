//! Draws latency against throughput as a stand-alone SVG file, with one panel for p50 and one for p99. The file follows
//! the reader's light or dark theme. It paints its own background, so it is also legible on a page of the other theme.

use crate::cases::{Case, KEYED, PACED, Work};
use crate::load::{Load, Pace};
use crate::results::{Results, Turn, range};
use crate::systems::System;
use clap::ValueEnum as _;

/// Returns the chart, or `None` if no fixed rate was measured.
pub(super) fn svg(results: &Results) -> Option<String> {
    let curves: Vec<(System, Vec<Point>)> = System::value_variants()
        .iter()
        .map(|&system| (system, points(results, system)))
        .filter(|(_, points)| !points.is_empty())
        .collect();
    let all_points = || curves.iter().flat_map(|(_, points)| points);
    let rates = Scale::around(all_points().map(|point| point.rate), 0.0, PANEL_WIDTH)?;
    let latencies = Scale::around(
        all_points().flat_map(|point| point.latencies_ms),
        PANEL_HEIGHT,
        0.0,
    )?;

    let height = LEGEND_TOP + LEGEND_LINE * curves.len().div_ceil(LEGEND_COLUMNS) + 14;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="760" viewBox="0 0 760 {height}" role="img">"#
        ),
        "<title>Produce latency against throughput</title>".into(),
        format!("<style>{STYLE}</style>"),
        r#"<rect width="100%" height="100%" rx="6"/>"#.into(),
    ];

    for (panel, percentile) in ["p50", "p99"].into_iter().enumerate() {
        lines.push(format!(
            r#"<g transform="translate({} 40)">"#,
            56 + 375 * panel
        ));
        lines.push(format!(
            r#"<text y="-16" font-weight="bold">{percentile} produce latency, ms</text>"#
        ));
        lines.extend(axes(&rates, &latencies));

        for (system, points) in &curves {
            lines.push(curve(*system, points, |point| {
                (
                    rates.position(point.rate),
                    latencies.position(point.latencies_ms[panel]),
                )
            }));
        }
        lines.push("</g>".into());
    }

    for (place, (system, _)) in curves.iter().enumerate() {
        lines.push(legend_entry(place, *system));
    }
    lines.push(format!(
        r#"<text x="56" y="{}">{FOOTNOTE}</text>"#,
        height - 12
    ));

    Some(lines.join("\n") + "\n</svg>\n")
}

struct Point {
    offered_rate: f64,
    rate: f64,
    /// The p50 and the p99.
    latencies_ms: [f64; 2],
}

fn points(results: &Results, system: System) -> Vec<Point> {
    let mut points: Vec<Point> = results
        .cases
        .iter()
        .filter(|comparison| matches!(comparison.case, PACED | KEYED | Case::Sweep { .. }))
        .filter_map(|comparison| {
            let Work::Produce(Load {
                pace: Pace::Rate(offered_rate),
                ..
            }) = comparison.work
            else {
                return None;
            };
            let row = results.row(comparison.case, system)?;

            Some(Point {
                offered_rate,
                rate: row
                    .figure(|turn| Some(turn.records_per_second()))?
                    .min(offered_rate),
                latencies_ms: [row.figure(Turn::p50)?, row.figure(Turn::p99)?],
            })
        })
        .collect();

    points.sort_by(|one, other| one.offered_rate.total_cmp(&other.offered_rate));
    points
}

/// A logarithmic mapping from values to coordinates.
struct Scale {
    least: f64,
    greatest: f64,
    start: f64,
    end: f64,
}

impl Scale {
    fn around(values: impl Iterator<Item = f64>, start: f64, end: f64) -> Option<Self> {
        let (least, greatest) = range(values.filter(|value| *value > 0.0))?;
        Some(Self {
            least: least / 1.4,
            greatest: greatest * 1.4,
            start,
            end,
        })
    }

    fn position(&self, value: f64) -> f64 {
        let share = (value.max(self.least) / self.least).log(self.greatest / self.least);
        self.start + share * (self.end - self.start)
    }

    fn ticks(&self) -> impl Iterator<Item = f64> {
        (0..10)
            .flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(power) / 100.0))
            .filter(|tick| (self.least..=self.greatest).contains(tick))
    }
}

fn axes(rates: &Scale, latencies: &Scale) -> Vec<String> {
    let mut lines = Vec::new();
    for tick in latencies.ticks() {
        let y = latencies.position(tick);
        lines.push(format!(
            r#"<path class="grid" d="M0 {y:.1}h{PANEL_WIDTH}"/>"#
        ));
        lines.push(format!(
            r#"<text x="-6" y="{:.1}" text-anchor="end">{tick}</text>"#,
            y + 4.0
        ));
    }

    let label = |x: f64, below: f64, text: &str| {
        format!(
            r#"<text x="{x:.1}" y="{}" text-anchor="middle">{text}</text>"#,
            PANEL_HEIGHT + below
        )
    };
    for tick in rates.ticks() {
        let x = rates.position(tick);
        lines.push(format!(
            r#"<path class="grid" d="M{x:.1} 0v{PANEL_HEIGHT}"/>"#
        ));
        lines.push(label(x, 16.0, &(tick / 1000.0).to_string()));
    }

    lines.push(label(
        PANEL_WIDTH / 2.0,
        36.0,
        "thousands of records per second",
    ));
    lines
}

fn curve(system: System, points: &[Point], position: impl Fn(&Point) -> (f64, f64)) -> String {
    let mut corners = String::new();
    let mut markers = String::new();
    for point in points {
        let (x, y) = position(point);
        let class = if point.rate < KEPT_UP_SHARE * point.offered_rate {
            r#" class="behind""#
        } else {
            ""
        };

        corners += &format!("{x:.1},{y:.1} ");
        markers += &format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3"{class}/>"#);
    }

    format!(
        r#"<g class="{}"><polyline points="{corners}"/>{markers}</g>"#,
        classes(system)
    )
}

fn legend_entry(place: usize, system: System) -> String {
    let x = 56 + 230 * (place % LEGEND_COLUMNS);
    let y = LEGEND_TOP + LEGEND_LINE * (place / LEGEND_COLUMNS);

    format!(
        r#"<g class="{}" transform="translate({x} {y})"><polyline points="0,-4 30,-4"/><text x="38">{}</text></g>"#,
        classes(system),
        system.label()
    )
}

/// Returns the CSS classes of a curve: a colour for the brokers, and a line style for the client or the settings.
fn classes(system: System) -> &'static str {
    match system {
        System::Raftline => "raftline",
        System::RaftlineJava => "raftline dashed",
        System::RaftlineNative => "raftline dotted",
        System::Kafka => "kafka",
        System::KafkaJava => "kafka dashed",
        System::KafkaFlush => "kafka dotted",
        System::Nats => "nats",
        System::NatsSync => "nats dotted",
        System::Rabbitmq => "rabbitmq",
        System::RaftlineMemory => "other dashed",
        System::Baseline | System::ClientAlone => "other",
    }
}

/// A system fell behind if it acknowledged less than this share of the offered rate.
const KEPT_UP_SHARE: f64 = 0.9;
const PANEL_WIDTH: f64 = 310.0;
const PANEL_HEIGHT: f64 = 280.0;
const LEGEND_TOP: usize = 386;
const LEGEND_LINE: usize = 20;
const LEGEND_COLUMNS: usize = 3;
const FOOTNOTE: &str = "Logarithmic axes; lower is better. A hollow point fell behind the offered rate. Kafka shows its best round.";
const STYLE: &str = "
svg{font:12px sans-serif}rect{fill:#fff}text{fill:#24292f}.grid{stroke:#dde1e6}
polyline{fill:none;stroke:currentColor;stroke-width:2}
circle{fill:currentColor;stroke:currentColor;stroke-width:1.5}.behind{fill:#fff}
.dashed polyline{stroke-dasharray:7 4}.dotted polyline{stroke-dasharray:2 3}
.raftline{color:#0072b2}.kafka{color:#d55e00}.nats{color:#009e73}.rabbitmq{color:#cc79a7}.other{color:#888}
@media(prefers-color-scheme:dark){rect,.behind{fill:#161b22}text{fill:#d8dee4}.grid{stroke:#343b44}
.raftline{color:#56b4e9}.kafka{color:#e69f00}}
";
