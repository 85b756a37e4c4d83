//! Turns series into SVG paths and axis labels. Paths fill a box of 100 by 100 units, which the page stretches.

use std::fmt::Write as _;

use serde::Serialize;

use crate::format;

/// The number of intervals on the vertical axis.
const STEPS: u8 = 4;

#[derive(Clone, Copy)]
pub(crate) enum Unit {
    Count,
    Seconds,
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Self::Seconds if value > 0.0 => format::seconds(value),
            _ => format::compact(value),
        }
    }

    /// Returns the smallest round step whose axis reaches `peak`.
    fn step(self, peak: f64) -> f64 {
        let decades = |first: f64| {
            (0..20).flat_map(move |power| [1.0, 2.0, 5.0].map(|factor| first * factor * 10_f64.powi(power)))
        };
        let fits = |step: &f64| step * f64::from(STEPS) >= peak;
        let clock = [15.0, 30.0, 60.0, 120.0, 300.0, 900.0, 1_800.0];
        match self {
            Self::Count => decades(1.0).find(fits),
            Self::Seconds => decades(0.01).take(10).chain(clock).chain(decades(3_600.0)).find(fits),
        }
        .unwrap_or(peak)
    }
}

/// A name, a colour from the stylesheet, and one value per point in time. `None` is a gap.
pub(crate) type Series = (&'static str, &'static str, Vec<Option<f64>>);

#[derive(Serialize)]
pub(crate) struct Chart {
    title: &'static str,
    is_empty: bool,
    /// From top to bottom.
    y_labels: Vec<String>,
    x_labels: Vec<String>,
    lines: Vec<Line>,
    /// The values at each point in time.
    tooltips: Vec<String>,
}

#[derive(Serialize)]
struct Line {
    name: &'static str,
    colour: &'static str,
    path: String,
    latest: Option<String>,
}

impl Chart {
    pub(crate) fn new(title: &'static str, unit: Unit, times: &[String], series: &[Series]) -> Self {
        let peak = series.iter().flat_map(|(.., values)| values).flatten().copied().reduce(f64::max);
        let step = unit.step(peak.unwrap_or_default());
        let line = |(name, colour, values): &Series| Line {
            name,
            colour,
            path: path(values, step * f64::from(STEPS)),
            latest: values.iter().flatten().next_back().map(|value| unit.format(*value)),
        };
        let tooltip = |(index, time): (usize, &String)| {
            let values = series.iter().filter_map(|(name, _, values)| Some((name, (*values.get(index)?)?)));
            values.fold(time.clone(), |text, (name, value)| format!("{text}\n{name}: {}", unit.format(value)))
        };
        Self {
            title,
            is_empty: peak.is_none(),
            y_labels: (0..=STEPS).rev().map(|index| unit.format(step * f64::from(index))).collect(),
            x_labels: (0..=3)
                .filter_map(|third| times.get(third * times.len().saturating_sub(1) / 3))
                .cloned()
                .collect(),
            lines: series.iter().map(line).collect(),
            tooltips: times.iter().enumerate().map(tooltip).collect(),
        }
    }
}

/// Returns the path of a trend that is scaled to its own peak. A single value is a level line.
pub(crate) fn sparkline(values: Vec<f64>) -> String {
    let top = values.iter().copied().fold(1.0, f64::max);
    let values: Vec<_> = values.iter().cycle().take(values.len().max(2)).copied().map(Some).collect();
    path(&values, top)
}

fn path(values: &[Option<f64>], top: f64) -> String {
    let width = 100.0 / (values.len().max(2) - 1) as f64;
    let (mut path, mut is_drawing) = (String::new(), false);
    for (index, value) in values.iter().enumerate() {
        if let Some(value) = value {
            let (x, y) = (index as f64 * width, 100.0 - value / top * 100.0);
            // `h0` makes a point between two gaps visible, as a round line cap.
            let _ =
                if is_drawing { write!(path, "L{x:.1} {y:.1}") } else { write!(path, "M{x:.1} {y:.1}h0") };
        }
        is_drawing = value.is_some();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_has_round_steps_that_cover_the_peak() {
        let labels = |unit, peak| Chart::new("", unit, &[], &[("", "", vec![Some(peak)])]).y_labels;
        assert_eq!(labels(Unit::Count, 0.0), ["4", "3", "2", "1", "0"]);
        assert_eq!(labels(Unit::Count, 1_700.0), ["2k", "1.5k", "1k", "500", "0"]);
        assert_eq!(labels(Unit::Seconds, 100.0), ["2 min", "1.5 min", "1 min", "30 s", "0"]);
    }

    #[test]
    fn a_gap_interrupts_the_line() {
        assert_eq!(
            path(&[Some(0.0), Some(2.0), None, None, Some(4.0)], 4.0),
            "M0.0 100.0h0L25.0 50.0M100.0 0.0h0"
        );
        assert_eq!(sparkline(vec![0.0]), "M0.0 100.0h0L100.0 100.0");
        assert_eq!(sparkline(Vec::new()), "");
    }
}
