//! Converts schedules.

use millpond_api::{response, words};
use millpond_rules::job::{Occurrence, OccurrenceOutcome, ScheduleKind, ScheduleRow};

use super::job_settings::template;
use super::value::{span, time, uuid, variant};

/// Converts a schedule, with as many of its next occurrences as `upcoming` asks for.
pub(crate) fn schedule(row: &ScheduleRow, upcoming: Option<usize>) -> response::JobSchedule {
    let spec = &row.spec;
    let is_cron = ScheduleKind::of(&spec.expression) == ScheduleKind::Cron;
    response::JobSchedule {
        queue: row.queue.to_string(),
        key: spec.key.to_string(),
        kind: if is_cron { words::ScheduleKind::Cron } else { words::ScheduleKind::Rrule },
        expression: spec.expression.to_string(),
        time_zone: spec.time_zone.to_string(),
        missed: if spec.catch_up { words::Missed::Once } else { words::Missed::Skip },
        every_occurrence: spec.every_occurrence,
        min_interval: span(spec.min_interval),
        job: template(&spec.job),
        annotations: spec.annotations.clone(),
        create_time: time(row.created_at),
        update_time: time(row.updated_at),
        next_time: row.next_at.map(time),
        last_time: row.last_at.map(time),
        last_job_id: row.last_job.map(uuid),
        skipped_count: row.skipped.map_or(0, |skipped| skipped.count),
        last_skip_time: row.skipped.map(|skipped| time(skipped.last_at)),
        last_skip_reason: row.skipped.and_then(|skipped| skipped.reason).map(variant),
        paused: row.paused_at.is_some(),
        pause_time: row.paused_at.map(time),
        recent: row.recent.iter().map(occurrence).collect(),
        upcoming: upcoming.map(|count| row.upcoming(count).into_iter().map(time).collect()),
    }
}

fn occurrence(own: &Occurrence) -> response::Occurrence {
    let (outcome, job_id, skip_reason) = match own.outcome {
        OccurrenceOutcome::Sent(id, None) => (words::OccurrenceOutcome::Sent, Some(uuid(id)), None),
        OccurrenceOutcome::Sent(id, Some(end)) => (variant(end), Some(uuid(id)), None),
        OccurrenceOutcome::Skipped(reason) => {
            (words::OccurrenceOutcome::Skipped, None, Some(variant(reason)))
        }
    };
    response::Occurrence { time: time(own.at), outcome, job_id, skip_reason }
}
