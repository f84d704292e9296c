//! Renders a benchmark result as a self-contained HTML page with SVG charts.

use super::report::{BenchResult, Span};
use serde_json::Value;
use std::fmt::Write as _;

/// Returns the page. `figures` is the text form of the result.
pub fn render(bench: &str, settings: &Value, figures: &str, measured: &BenchResult) -> String {
    let ms = |us: u64| us as f64 / 1000.0;
    let over_time = |figure: &dyn Fn(&Span) -> f64| -> Vec<(String, f64)> {
        measured
            .timeline
            .iter()
            .map(|span| (format!("{:.1} s", span.from_second), figure(span)))
            .collect()
    };

    let percentiles = measured
        .latencies
        .iter()
        .flat_map(|latencies| latencies.curve());
    let curves = [
        curve(
            "Latency by percentile, ms",
            &percentiles
                .map(|(rank, us)| (format!("p{rank}"), ms(us)))
                .collect::<Vec<_>>(),
        ),
        curve(
            "Records acknowledged per second",
            &over_time(&|span| span.records_per_second),
        ),
        curve(
            "p99 acknowledgement latency over time, ms",
            &over_time(&|span| ms(span.p99_us)),
        ),
    ];

    let settings = serde_json::to_string_pretty(settings).unwrap_or_default();
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>raftline bench {bench}</title>\n<style>{STYLE}</style>\n\
         <h1>raftline bench {bench}</h1>\n<pre>{}</pre>\n{}<h2>Settings</h2>\n<pre>{}</pre></html>\n",
        escaped(figures),
        curves.concat(),
        escaped(&settings),
    )
}

const STYLE: &str = ":root{color-scheme:light dark}body{font:16px system-ui;max-width:50em;margin:2em auto}\
    pre{white-space:pre-wrap}text{fill:currentColor;font-size:12px}line{stroke:#8886}\
    polyline{fill:none;stroke:#27c;stroke-width:2}circle{fill:#27c}";

const LEFT: f64 = 70.0;
const WIDTH: f64 = 690.0;
const TOP: f64 = 10.0;
const HEIGHT: f64 = 200.0;
const LABELS_MAX: usize = 10;

/// Draws labelled points as a line chart whose scale starts at zero.
fn curve(title: &str, points: &[(String, f64)]) -> String {
    let most = points
        .iter()
        .map(|(_, value)| *value)
        .fold(f64::MIN_POSITIVE, f64::max);
    let y = |value: f64| TOP + HEIGHT * (1.0 - value / most);
    let mut marks = String::new();
    let mut line = String::new();
    let digits = if most < 100.0 { 2 } else { 0 };

    for value in [0.0, most / 2.0, most] {
        let y = y(value);
        let right = LEFT + WIDTH;
        let _ = write!(
            marks,
            r#"<line x1="{LEFT}" x2="{right}" y1="{y:.1}" y2="{y:.1}"/>"#
        );

        let _ = write!(
            marks,
            r#"<text x="{LEFT}" dx="-8" y="{y:.1}" dy="4" text-anchor="end">{value:.digits$}</text>"#
        );
    }

    for (nth, (name, value)) in points.iter().enumerate() {
        let x = LEFT + WIDTH * nth as f64 / points.len().saturating_sub(1).max(1) as f64;
        let y = y(*value);
        let _ = write!(line, "{x:.1},{y:.1} ");
        let _ = write!(
            marks,
            r#"<circle cx="{x:.1}" cy="{y:.1}" r="3"><title>{name}: {value:.digits$}</title></circle>"#
        );

        if nth % points.len().div_ceil(LABELS_MAX) == 0 {
            let _ = write!(
                marks,
                r#"<text x="{x:.1}" y="230" text-anchor="middle">{name}</text>"#
            );
        }
    }

    format!(
        "<h2>{title}</h2>\n<svg viewBox=\"0 0 800 240\" role=\"img\" aria-label=\"{title}\"><polyline points=\"{line}\"/>{marks}</svg>\n"
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
