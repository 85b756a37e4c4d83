//! Push metrics by trigger. They come from the pusher's memory, so no environment is involved.

use millpond_api::access::Parent;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::TriggerRow;

use super::names::details as names;
use super::text::{Family, Label, Text};
use crate::pushes::{PushOutcome, PushStatistics, Pushes};

struct Reading {
    environment: Box<str>,
    trigger: TriggerRow,
    retry_depth: u32,
    is_failing: bool,
    /// Without its recent pushes, which would take 100 records per trigger.
    statistics: PushStatistics,
}

impl Reading {
    fn labels(&self) -> [Label<'_>; 3] {
        let deployment = self.trigger.deployment.as_deref().unwrap_or_default();
        [("environment", &self.environment), ("deployment", deployment), ("trigger", &self.trigger.id)]
    }
}

/// Returns the first `most` triggers within `parent` by environment and ID, and the number of others.
fn read(pushes: &dyn Pushes, parent: &Parent, most: usize, now: Timestamp) -> (Vec<Reading>, usize) {
    let (mut readings, mut left_out) = (Vec::new(), 0);
    let mut environments = pushes.environments();
    environments.retain(|name| parent.contains(name));
    environments.sort_unstable();
    for environment in environments {
        let (mut triggers, room) = (pushes.triggers(&environment), most - readings.len());
        triggers.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        left_out += triggers.len().saturating_sub(room);
        readings.extend(triggers.into_iter().take(room).filter_map(|trigger| {
            let statistics = pushes.statistics(&environment, trigger.uid)?;
            Some(Reading {
                environment: environment.clone(),
                trigger,
                retry_depth: statistics.retry_depth_max(),
                is_failing: statistics.is_failing(now),
                statistics: PushStatistics { last: Vec::new(), ..statistics },
            })
        }));
    }
    (readings, left_out)
}

pub(super) fn write(
    pushes: Option<&dyn Pushes>,
    parent: &Parent,
    most: usize,
    now: Timestamp,
    text: &mut Text,
) {
    let (readings, left_out) = pushes.map(|pushes| read(pushes, parent, most, now)).unwrap_or_default();
    text.begin(&names::PUSHES);
    for reading in &readings {
        let [environment, deployment, trigger] = reading.labels();
        for outcome in PushOutcome::ALL {
            let labels = [environment, deployment, trigger, ("outcome", outcome.word())];
            text.sample(&names::PUSHES, &labels, reading.statistics.count_of(outcome));
        }
    }
    let mut family = |family: &Family, value: fn(&Reading) -> Option<f64>| {
        text.begin(family);
        for reading in &readings {
            if let Some(value) = value(reading) {
                text.sample(family, &reading.labels(), value);
            }
        }
    };
    family(&names::PUSHES_IN_FLIGHT, |own| Some(own.statistics.in_flight as f64));
    family(&names::PUSH_DURATION, |own| Some(own.statistics.duration_total.as_secs_f64()));
    // Of at most 100 durations, the 99th percentile is the longest.
    family(&names::PUSH_DURATION_MAX, |own| Some(own.statistics.duration_p99_ms? as f64 / 1_000.0));
    family(&names::PUSH_RETRY_DEPTH, |own| Some(f64::from(own.retry_depth)));
    family(&names::TRIGGER_FAILING, |own| Some(f64::from(u8::from(own.is_failing))));
    text.only(&names::TRIGGERS_LEFT_OUT, left_out);
}
