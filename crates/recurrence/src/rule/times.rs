//! The times of day that a rule selects, as seconds since midnight. There can be 86,400 of them, so they are
//! indexed in order but never listed.

use crate::zone::{DAY, HOUR};

/// Every combination of three sorted lists, none of which is empty.
#[derive(Debug)]
pub(super) struct Times([Vec<i64>; 3]);

impl Times {
    /// Completes the hours, minutes and seconds. An absent part has the anchor's value if its unit is
    /// shorter than the rule's `period`, and every value otherwise.
    pub(super) fn new(lists: [&[i64]; 3], period: i64, anchor: i64) -> Times {
        let complete = |list: &[i64], unit: i64, values: i64| match list {
            [] if unit < period => vec![anchor.rem_euclid(DAY) / unit % values],
            [] => (0..values).collect(),
            _ => list.to_vec(),
        };
        Times([complete(lists[0], HOUR, 24), complete(lists[1], 60, 60), complete(lists[2], 1, 60)])
    }

    /// Returns the number of times that are earlier than `time`.
    pub(super) fn count_before(&self, time: i64) -> usize {
        let mut count = 0;
        let mut on_prefix = true;
        for (list, value) in self.0.iter().zip([time / HOUR, time / 60 % 60, time % 60]) {
            count *= list.len();
            if on_prefix {
                let position = list.binary_search(&value);
                on_prefix = position.is_ok();
                count += position.unwrap_or_else(|before| before);
            }
        }
        count
    }

    pub(super) fn get(&self, index: usize) -> Option<i64> {
        let [hours, minutes, seconds] = &self.0;
        let minute = index / seconds.len();
        let hour = hours.get(minute / minutes.len())?;
        Some(hour * HOUR + minutes[minute % minutes.len()] * 60 + seconds[index % seconds.len()])
    }
}
