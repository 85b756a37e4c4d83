//! Maps times to percentages of a timeline's width.
//!
//! On a linear axis, a day's sleep would hide the steps around it. So an idle period that is far longer than everything
//! else becomes a break of a fixed width. Invariant: order is kept, and all time outside the breaks has one scale.

use serde_json::{Value, json};

use crate::format::seconds;

const BREAK_MILLIS_MIN: i64 = 1_000;
/// How many times longer a break is than all unbroken time.
const BREAK_FACTOR: i64 = 3;
const BREAK_WIDTH: f64 = 16.0;
const BREAKS_WIDTH_MAX: f64 = 48.0;
const BAR_WIDTH_MIN: f64 = 0.6;
const LABELLED_WIDTH_MIN: f64 = 14.0;
/// The most intervals between the ticks of an axis without breaks.
const INTERVALS_MAX: i64 = 5;

/// A start and an end, in milliseconds.
type Period = (i64, i64);

struct Section {
    period: Period,
    left: f64,
    width: f64,
    is_break: bool,
}

pub(super) struct Axis {
    whole: Period,
    /// Unbroken sections, which can be empty, alternate with breaks.
    sections: Vec<Section>,
}

fn length((start, end): Period) -> i64 {
    end - start
}

fn label(millis: i64) -> String {
    seconds(millis as f64 / 1e3)
}

fn rounded(percent: f64) -> f64 {
    (percent * 100.0).round() / 100.0
}

/// Returns the gaps between sorted times that become breaks, in order.
fn breaks(times: &[i64], work: &[Period]) -> Vec<Period> {
    let is_idle = |gap: &Period| !work.iter().any(|(start, end)| *start <= gap.0 && gap.1 <= *end);
    let gaps = times.windows(2).map(|pair| (pair[0], pair[1]));
    let (mut long, short): (Vec<_>, Vec<_>) =
        gaps.partition(|gap| length(*gap) >= BREAK_MILLIS_MIN && is_idle(gap));
    let mut unbroken: i64 = short.into_iter().map(length).sum();
    long.sort_by_key(|gap| -length(*gap));
    while let Some(gap) = long.pop_if(|gap| unbroken == 0 || length(*gap) < BREAK_FACTOR * unbroken) {
        unbroken += length(gap);
    }
    long.sort_unstable();
    long
}

impl Axis {
    /// Creates an axis for the starts and ends of all rows.
    pub(super) fn new(mut times: Vec<i64>, work: &[Period]) -> Self {
        times.sort_unstable();
        let whole = (times.first().copied().unwrap_or_default(), times.last().copied().unwrap_or_default());
        let breaks = breaks(&times, work);
        let breaks_width = BREAKS_WIDTH_MAX.min(BREAK_WIDTH * breaks.len() as f64);
        let unbroken = length(whole) - breaks.iter().copied().map(length).sum::<i64>();
        let scale = (100.0 - breaks_width) / unbroken.max(1) as f64;
        let inner = breaks.iter().copied().flat_map(<[i64; 2]>::from);
        let edges: Vec<_> = [whole.0].into_iter().chain(inner).chain([whole.1]).collect();
        let mut sections = Vec::new();
        let mut left = 0.0;
        for (index, pair) in edges.windows(2).enumerate() {
            let period = (pair[0], pair[1]);
            let is_break = index % 2 == 1;
            let width =
                if is_break { breaks_width / breaks.len() as f64 } else { length(period) as f64 * scale };
            sections.push(Section { period, left, width, is_break });
            left += width;
        }
        Self { whole, sections }
    }

    fn position(&self, at: i64) -> f64 {
        let index = self.sections.partition_point(|section| section.period.1 < at);
        self.sections.get(index).map_or(100.0, |Section { period, left, width, .. }| {
            left + width * (at - period.0) as f64 / length(*period).max(1) as f64
        })
    }

    /// Returns the left edge and the width of a bar, which is visible however short it is.
    pub(super) fn bar(&self, start: i64, end: i64) -> [f64; 2] {
        let left = self.position(start).min(100.0 - BAR_WIDTH_MIN);
        [left, (self.position(end) - left).max(BAR_WIDTH_MIN)].map(rounded)
    }

    /// Returns round offsets from the start.
    fn ticks(&self) -> Vec<(f64, String)> {
        let units: [(i64, &[i64]); 5] = [
            (1, &[1, 2, 5, 10, 20, 50, 100, 200, 500]),
            (1_000, &[1, 2, 5, 10, 30]),
            (60_000, &[1, 2, 5, 10, 30]),
            (3_600_000, &[1, 2, 6, 12]),
            (86_400_000, &[1, 2, 5, 10, 20, 50, 100]),
        ];
        let total = length(self.whole);
        let mut steps = units.iter().flat_map(|(unit, counts)| counts.iter().map(move |count| unit * count));
        let step = steps.find(|step| step * INTERVALS_MAX >= total).unwrap_or(total);
        let tick = |index| (rounded(self.position(self.whole.0 + index * step)), label(index * step));
        (1..=total / step).map(tick).collect()
    }

    /// Describes it for the template. Offsets after a break would all read alike, so each section has its length instead.
    pub(super) fn describe(&self) -> Value {
        let breaks = self.sections.iter().filter(|section| section.is_break);
        let breaks: Vec<_> = breaks.map(|section| [section.left, section.width].map(rounded)).collect();
        let wide = self.sections.iter().filter(|section| section.width >= LABELLED_WIDTH_MIN);
        let lengths =
            wide.map(|section| (rounded(section.left + section.width / 2.0), label(length(section.period))));
        let labels = if breaks.is_empty() { self.ticks() } else { lengths.collect() };
        json!({ "length": label(length(self.whole)), "breaks": breaks, "labels": labels })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn steps_of_milliseconds_keep_their_proportions_around_a_days_sleep() {
        let axis = Axis::new(vec![0, 10, DAY + 10, DAY + 40], &[]);
        let bars = [axis.bar(0, 10), axis.bar(10, DAY + 10), axis.bar(DAY + 10, DAY + 40)];
        assert_eq!(bars, [[0.0, 21.0], [21.0, 16.0], [37.0, 63.0]]);
        assert_eq!(axis.describe()["labels"], json!([[10.5, "10 ms"], [29.0, "1 d"], [68.5, "30 ms"]]));
    }

    #[test]
    fn work_is_never_shortened() {
        let axis = Axis::new(vec![0, 2, 30_000], &[(2, 30_000)]);
        assert_eq!([axis.bar(0, 2), axis.bar(2, 30_000)], [[0.0, 0.6], [0.01, 99.99]]);
        assert_eq!(axis.describe()["labels"], json!([[33.33, "10 s"], [66.67, "20 s"], [100.0, "30 s"]]));
    }

    #[test]
    fn every_bar_is_visible_and_within_the_axis() {
        let daily = (0..500).flat_map(|day| [day * DAY, day * DAY + 3]).collect();
        for times in [vec![7, 7], vec![0, DAY], vec![0, DAY, 900 * DAY], daily] {
            let axis = Axis::new(times.clone(), &[]);
            let bars: Vec<_> = times.windows(2).map(|pair| axis.bar(pair[0], pair[1])).collect();
            assert!(bars.is_sorted_by_key(|[left, _]| *left));
            assert!(bars.iter().all(|[left, width]| *left >= 0.0 && *width >= 0.6 && left + width < 100.02));
        }
    }
}
