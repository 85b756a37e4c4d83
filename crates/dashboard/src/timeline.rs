//! A job's timeline: its attempts, steps, waits and children as rows on one time axis.

mod attempts;
mod axis;
mod row;
mod steps;
mod tree;

use millpond_api::response::{Job, JobStep};
use serde_json::{Value, json};

use crate::api::Api;
use crate::format::{now, seconds};
use axis::Axis;
use row::{Kind, Row};
pub(crate) use steps::read as read_steps;
pub(crate) use tree::describe_children;

/// Draws a job. Unless `is_whole`, a long series of completed steps is folded into one row.
pub(crate) async fn draw(api: &Api, job: &Job, journal: &[JobStep], is_whole: bool) -> Value {
    let page = format!("queues/{}/jobs/{}", job.queue, job.id);
    let mut steps = steps::rows(&job.queue, job.id, journal, job.finish_time);
    if !is_whole {
        steps = steps::fold(steps, &page);
    }
    steps.extend(steps::running(job, journal));
    let mut rows = attempts::around(job, steps);
    tree::expand(api, &mut rows).await;
    place(&rows)
}

fn place(rows: &[Row]) -> Value {
    let now = now();
    let span = |row: &Row| (row.start.0, row.end.map_or(now, |end| end.0).max(row.start.0));
    let timed = || rows.iter().filter(|row| row.kind != Kind::Link);
    let work: Vec<_> = timed().filter(|row| row.is_work).map(span).collect();
    let axis = Axis::new(timed().flat_map(|row| <[i64; 2]>::from(span(row))).collect(), &work);
    let placed = |row: &Row| {
        let (start, end) = span(row);
        let mut placed = json!(row);
        if row.kind != Kind::Link {
            placed["bar"] = json!(axis.bar(start, end));
            placed["length"] = seconds((end - start) as f64 / 1e3).into();
        }
        placed
    };
    json!({ "rows": rows.iter().map(placed).collect::<Value>(), "axis": axis.describe() })
}
