//! Draws charts as SVG. The vertical axis is logarithmic, since the systems differ by orders of magnitude.

use crate::cases::Case;
use crate::results::{Comparison, Latency, Row, range};
use crate::warm_up::{Round, WarmUp};
use plotters::prelude::*;

pub(super) struct Chart {
    pub title: &'static str,
    axis: Axis,
    pub curves: Vec<Curve>,
}

pub(super) struct Curve {
    pub label: &'static str,
    pub colour: RGBColor,
    points: Vec<(f64, f64)>,
}

/// The quantity on the horizontal dimension of a chart.
#[derive(Clone, Copy)]
enum Axis {
    Seconds,
    Nines,
}

pub(super) fn of_comparison(comparison: &Comparison) -> Option<Chart> {
    let curves = |points: fn(&Row) -> Vec<(f64, f64)>| {
        comparison
            .rows
            .iter()
            .map(move |row| Curve::new(row.system.label(), row.system as usize, points(row)))
    };

    match comparison.case {
        Case::Flat { .. }
        | Case::Quiet
        | Case::Consume { .. }
        | Case::Fixed { .. }
        | Case::ConsumerCost { .. } => Chart::new(
            "Records a second, the turns one after the other",
            Axis::Seconds,
            curves(rates),
        ),
        Case::Paced { .. }
        | Case::Keyed { .. }
        | Case::Requests
        | Case::Single
        | Case::Half { .. }
        | Case::Sweep { .. }
        | Case::EndToEnd { .. } => Chart::new(
            "Latency in milliseconds, by percentile",
            Axis::Nines,
            curves(latencies),
        ),
    }
}

pub(super) fn of_warm_ups(warm_ups: &[WarmUp]) -> Vec<Chart> {
    let chart = |title, of: fn(&Round) -> f64| {
        let curve = |warm_up: &WarmUp| {
            let points = warm_up
                .rounds
                .iter()
                .map(|round| (round.seconds, of(round)))
                .collect();
            Curve::new(warm_up.cluster.name(), warm_up.cluster as usize, points)
        };
        Chart::new(title, Axis::Seconds, warm_ups.iter().map(curve))
    };

    let paced = chart("Records a broker CPU-second, paced", |round| {
        round.paced_efficiency
    });
    let flat = chart("Records a broker CPU-second, flat out", |round| {
        round.flat_efficiency
    });
    paced.into_iter().chain(flat).collect()
}

fn rates(row: &Row) -> Vec<(f64, f64)> {
    let mut points = Vec::new();
    let mut start = 0.0;
    for turn in &row.turns {
        points.extend(
            turn.rates
                .iter()
                .map(|(second, rate)| (start + second, *rate)),
        );
        start += turn.seconds;
    }

    points
}

fn latencies(row: &Row) -> Vec<(f64, f64)> {
    let point = |(place, nines)| {
        Some((
            nines,
            row.figure(|turn| turn.latency.as_ref()?.curve.get(place).copied())?,
        ))
    };
    Latency::curve_nines()
        .enumerate()
        .filter_map(point)
        .collect()
}

impl Curve {
    fn new(label: &'static str, colour: usize, points: Vec<(f64, f64)>) -> Self {
        Self {
            label,
            colour: COLOURS[colour % COLOURS.len()],
            points,
        }
    }
}

impl Chart {
    /// Creates a chart, or returns `None` if no curve has a point.
    fn new(title: &'static str, axis: Axis, curves: impl Iterator<Item = Curve>) -> Option<Self> {
        let curves: Vec<Curve> = curves.filter(|curve| !curve.points.is_empty()).collect();
        (!curves.is_empty()).then_some(Self {
            title,
            axis,
            curves,
        })
    }

    pub fn svg(&self) -> anyhow::Result<String> {
        let points = || self.curves.iter().flat_map(|curve| &curve.points);
        let (_, right) = range(points().map(|(x, _)| *x)).unwrap_or((0.0, 1.0));
        let (least, greatest) =
            range(points().map(|(_, y)| *y).filter(|y| *y > 0.0)).unwrap_or((1.0, 1.0));
        let bottom = 10_f64.powf(least.log10().floor());
        let top = 10_f64.powf(greatest.log10().floor() + 1.0);

        let mut svg = String::new();
        {
            let area = SVGBackend::with_string(&mut svg, (760, 320)).into_drawing_area();
            let mut builder = ChartBuilder::on(&area);
            builder
                .margin(20)
                .x_label_area_size(25)
                .y_label_area_size(60);

            let mut chart = builder.build_cartesian_2d(0.0..right, (bottom..top).log_scale())?;
            let x_label = |x: &f64| match self.axis {
                Axis::Seconds => format!("{x} s"),
                Axis::Nines => format!("p{}", (1e4 - 1e4 * 0.1_f64.powf(*x)).round() / 100.0),
            };
            let y_label = |y: &f64| ((y * 1e4).round() / 1e4).to_string();
            let mut mesh = chart.configure_mesh();
            mesh.x_labels(5)
                .max_light_lines(0)
                .label_style(("sans-serif", 15));
            mesh.x_label_formatter(&x_label)
                .y_label_formatter(&y_label)
                .draw()?;

            for curve in &self.curves {
                // A logarithmic axis has no zero, so draw a second without records at the bottom.
                let points = curve.points.iter().map(|&(x, y)| (x, y.max(bottom)));
                chart.draw_series(LineSeries::new(points, curve.colour.stroke_width(2)))?;
            }
            area.present()?;
        }

        Ok(svg)
    }
}

/// The Okabe-Ito palette for colour-blind readers, with grey instead of yellow, and three darker colours.
const COLOURS: [RGBColor; 11] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(86, 180, 233),
    RGBColor(230, 159, 0),
    RGBColor(51, 34, 136),
    RGBColor(136, 34, 85),
    RGBColor(0, 158, 115),
    RGBColor(0, 0, 0),
    RGBColor(204, 121, 167),
    RGBColor(153, 153, 51),
    RGBColor(150, 150, 150),
];
