//! Renders the report as Markdown that is readable in a terminal, and as a self-contained HTML page.

use super::Block;
use super::charts::Chart;
use plotters::style::RGBColor;

pub(super) fn markdown(blocks: &[Block]) -> String {
    let mut text = format!("# {TITLE}\n");
    for block in blocks {
        text += &match block {
            Block::Heading(heading) => format!("\n## {heading}\n"),
            Block::Text(paragraph) => format!("\n{paragraph}\n"),
            Block::Table(rows) => format!("\n{}", markdown_table(rows)),
            Block::Chart(_) => String::new(),
        };
    }
    text
}

fn markdown_table(rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .fold(3, usize::max)
    };
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();

    let line = |row: &Vec<String>| {
        let cells: Vec<String> = row
            .iter()
            .zip(&widths)
            .map(|(cell, &width)| format!("{cell:width$}"))
            .collect();
        format!("| {} |\n", cells.join(" | "))
    };

    [&rows[0], &rule]
        .into_iter()
        .chain(&rows[1..])
        .map(line)
        .collect()
}

pub(super) fn html(blocks: &[Block]) -> anyhow::Result<String> {
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>{TITLE}</title>\n"
    );
    page += &format!("<style>{STYLE}</style>\n<h1>{TITLE}</h1>\n");

    for block in blocks {
        page += &match block {
            Block::Heading(heading) => format!("<h2>{}</h2>\n", escaped(heading)),
            Block::Text(paragraph) => format!("<p>{}</p>\n", escaped(paragraph)),
            Block::Table(rows) => html_table(rows),
            Block::Chart(chart) => figure(chart)?,
        };
    }

    Ok(page + "</html>\n")
}

fn html_table(rows: &[Vec<String>]) -> String {
    let mut table = String::from("<table>\n");
    for (place, row) in rows.iter().enumerate() {
        let tag = if place == 0 { "th" } else { "td" };
        table += "<tr>";
        table.extend(
            row.iter()
                .map(|cell| format!("<{tag}>{}</{tag}>", escaped(cell))),
        );
        table += "</tr>\n";
    }

    table + "</table>\n"
}

fn figure(chart: &Chart) -> anyhow::Result<String> {
    let mut figure = format!(
        "<figure><figcaption>{}</figcaption>\n{}<div>",
        chart.title,
        chart.svg()?
    );

    for curve in &chart.curves {
        let RGBColor(red, green, blue) = curve.colour;
        figure += &format!(
            "<span><b style=\"color:rgb({red},{green},{blue})\">━</b> {}</span> ",
            curve.label
        );
    }

    Ok(figure + "</div></figure>\n")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

const TITLE: &str = "Raftline compared";
const STYLE: &str = "body{font:15px/1.4 sans-serif;margin:2em;color:#222;background:#fff}p{max-width:60em}\
table{border-collapse:collapse;margin:1em 0;font-size:13px;font-variant-numeric:tabular-nums}\
th,td{border-bottom:1px solid #ddd;padding:.3em .7em;text-align:left;vertical-align:top}th{background:#f3f3f3}\
figure{margin:1em 0;max-width:760px}figcaption{font-weight:bold}span{white-space:nowrap;margin-right:1em}";
