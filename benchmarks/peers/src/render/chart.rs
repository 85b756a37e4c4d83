//! An SVG bar chart of the median throughputs, with one panel for each scenario.

use std::fmt::Write as _;

use serde_json::Value;

use super::{summary, thousands};

const PANELS: [(&str, &str); 3] =
    [("sends", "Sends/s"), ("lifecycle", "Lifecycles/s"), ("batches", "Batched/s")];
const NAMES_WIDTH: usize = 220;
const PANEL_WIDTH: usize = 220;
/// Leaves room in the panel for the longest bar's label.
const BAR_WIDTH_MAX: f64 = 150.0;
const ROW_HEIGHT: usize = 24;

pub(super) fn svg(runs: &[Value], peers: &[&Value]) -> String {
    let names: Vec<_> = peers.iter().filter_map(|peer| peer["name"].as_str()).collect();
    let (width, height) = (NAMES_WIDTH + PANELS.len() * PANEL_WIDTH, (names.len() + 2) * ROW_HEIGHT);
    let mut out = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" font-size="13">
<rect width="100%" height="100%" fill="white"/>
"#
    );
    let baseline = |row: usize| (row + 2) * ROW_HEIGHT;
    for (row, name) in names.iter().enumerate() {
        let _ = writeln!(out, r#"<text x="8" y="{}">{name}</text>"#, baseline(row));
    }
    for (panel, (scenario, title)) in PANELS.into_iter().enumerate() {
        let left = NAMES_WIDTH + panel * PANEL_WIDTH;
        let _ = writeln!(out, r#"<text x="{left}" y="{ROW_HEIGHT}" font-weight="bold">{title}</text>"#);
        let rate =
            |name: &&str| summary(runs, name, scenario, "messages_per_second").map_or(0.0, |all| all.median);
        let highest = names.iter().map(rate).fold(1.0, f64::max);
        for (row, name) in names.iter().enumerate() {
            let (y, bar) = (baseline(row), (rate(name) / highest * BAR_WIDTH_MAX) as usize);
            let fill = if name.starts_with("Millpond") { "#1f6f8b" } else { "#b4bcc2" };
            let _ = writeln!(
                out,
                r#"<rect x="{left}" y="{}" width="{bar}" height="16" fill="{fill}"/><text x="{}" y="{y}">{}</text>"#,
                y - 13,
                left + bar + 5,
                thousands(rate(name)),
            );
        }
    }
    out + "</svg>\n"
}
