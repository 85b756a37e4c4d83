//! Adds the children of calls to a timeline, with their own steps and calls.
//!
//! Invariant: the number of requests is bounded, and what is unfinished or has failed is read first. A row that is not
//! expanded still links to its page.

use std::collections::BTreeMap;

use millpond_api::response::{Job, JobChild, JobChildList, JobStep, JobStepList};
use millpond_api::words::ChildState;
use serde_json::Value;
use uuid::Uuid;

use super::row::{Branch, Kind, Row, error_text, result_text};
use super::steps;
use crate::api::{Api, with_query};
use crate::error::{Result, visible};
use crate::format::counted;
use crate::job::status_of;

/// The number of requests after which no further row is expanded.
const REQUESTS_MAX: usize = 30;
/// The depth of a great-grandchild's row, whose steps are not shown.
const DEPTH_MAX: usize = 6;
const CHILDREN_MAX: usize = 8;
/// The most children of one call whose steps are shown.
const DETAILED_MAX: usize = 3;
/// The most steps of one descendant.
const STEPS_MAX: usize = 10;
/// A child that ends sooner is taken to have run for all its time, since its outcome does not say.
const WORK_MILLIS_MAX: i64 = 60_000;

struct Reader<'a> {
    api: &'a Api,
    requests: usize,
}

pub(super) async fn expand(api: &Api, rows: &mut Vec<Row>) {
    let mut reader = Reader { api, requests: 0 };
    while reader.requests < REQUESTS_MAX {
        let expandable = rows.iter_mut().enumerate().filter(|(_, row)| row.branch.is_some());
        let Some((index, row)) =
            expandable.min_by_key(|(_, row)| (row.end.is_some(), row.state == "completed", row.depth))
        else {
            break;
        };
        // The job's own page must not fail for a descendant, for example at the key's rate limit.
        let mut below = reader.below(row).await.unwrap_or_else(|_| {
            row.note = Some("The rows below it could not be read".to_owned());
            Vec::new()
        });
        for inner in &mut below {
            inner.depth = row.depth + 1;
            inner.key = format!("{}/{}", row.key, inner.key);
        }
        rows.splice(index + 1..index + 1, below);
    }
}

/// Draws one page of a call's children.
pub(crate) fn describe_children(children: &[JobChild]) -> Value {
    super::place(&children.iter().map(|child| child_row(child, true)).collect::<Vec<_>>())
}

fn child_row(child: &JobChild, has_siblings: bool) -> Row {
    let name = if has_siblings { format!("{} [{}]", child.queue, child.index) } else { child.queue.clone() };
    let mut row = Row::new(Kind::Child, name, child.state.word(), child.start_time, child.end_time);
    row.page = Some(format!("queues/{}/jobs/{}", child.queue, child.id));
    row.remark = (child.existing == Some(true)).then_some("Existing");
    row.is_work = child.end_time.is_some_and(|end| end.0 - child.start_time.0 < WORK_MILLIS_MAX);
    row.facts.push(child.id.to_string());
    row.note.clone_from(&child.output_error);
    match child.state {
        ChildState::Completed => row.result = child.output.as_ref().map(result_text),
        _ => row.error = child.output.as_ref().map(error_text),
    }
    row
}

impl Reader<'_> {
    async fn get<T: serde::de::DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>> {
        self.requests += 1;
        visible(self.api.get_as(path).await)
    }

    async fn below(&mut self, row: &mut Row) -> Result<Vec<Row>> {
        match row.branch.take() {
            Some(Branch::Call { queue, id, step }) => self.below_call(row, &queue, id, &step).await,
            Some(Branch::Child { queue, id, shows_steps }) => {
                self.below_child(row, &queue, id, shows_steps).await
            }
            None => Ok(Vec::new()),
        }
    }

    async fn below_call(&mut self, row: &Row, queue: &str, id: Uuid, step: &JobStep) -> Result<Vec<Row>> {
        let Some(call) = &step.call else { return Ok(Vec::new()) };
        let total = call.total as usize;
        let is_large = total > CHILDREN_MAX;
        let mut children = BTreeMap::new();
        for (state, size, is_wanted) in [
            ("unsuccessful", CHILDREN_MAX / 2, is_large && call.failed > 0),
            ("pending", CHILDREN_MAX / 2, is_large && call.completed + call.failed < call.started),
            ("", CHILDREN_MAX, true),
        ] {
            if is_wanted && children.len() < CHILDREN_MAX {
                let path =
                    format!("jobQueues/{queue}/jobs/{id}/steps/{}/children?page_size={size}", step.number);
                let page = self.get::<JobChildList>(&with_query(&path, &[("state", state)])).await?;
                let mut listed = page.map(|page| page.children).unwrap_or_default();
                listed.retain(|child| !children.contains_key(&child.index));
                listed.truncate(CHILDREN_MAX - children.len());
                children.extend(listed.into_iter().map(|child| (child.index, child)));
            }
        }
        let mut rows = Vec::new();
        let mut detailed = 0;
        for child in children.into_values() {
            let is_notable = total <= DETAILED_MAX || child.state != ChildState::Completed;
            let shows_steps = is_notable && detailed < DETAILED_MAX && row.depth + 1 < DEPTH_MAX;
            detailed += usize::from(shows_steps);
            let branch = Branch::Child { queue: child.queue.clone(), id: child.id, shows_steps };
            rows.push(Row { branch: Some(branch), ..child_row(&child, total > 1) });
        }
        if let Some(page) = row.page.clone().filter(|_| total > rows.len()) {
            rows.push(Row::link(counted((total - rows.len()) as u64, "more job"), page));
        }
        Ok(rows)
    }

    async fn below_child(
        &mut self,
        row: &mut Row,
        queue: &str,
        id: Uuid,
        mut shows_steps: bool,
    ) -> Result<Vec<Row>> {
        let path = format!("jobQueues/{queue}/jobs/{id}");
        // A call knows only that its child is pending.
        if row.end.is_none()
            && let Some(job) = self.get::<Job>(&path).await?
        {
            row.state = status_of(&job);
            row.end = job.finish_time;
            shows_steps &= job.step_count.is_some();
        }
        let listed =
            if shows_steps { self.get::<JobStepList>(&format!("{path}/steps")).await? } else { None };
        let Some(listed) = listed else { return Ok(Vec::new()) };
        let skipped = listed.steps.len().saturating_sub(STEPS_MAX);
        let mut rows = steps::rows(queue, id, &listed.steps[skipped..], row.end);
        if let Some(page) = row.page.clone().filter(|_| skipped > 0 || !listed.next_page_token.is_empty()) {
            rows.push(Row::link("All its steps".to_owned(), page));
        }
        Ok(rows)
    }
}
