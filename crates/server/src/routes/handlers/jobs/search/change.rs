//! Cancels or retries the jobs that match a search. Each page of up to 1,000 is one commit.
//!
//! Jobs that wait for others have a pass of their own, so that none is released between two commits: they are cancelled
//! first, and resumed last.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::job::{self as request, JOBS_MAX};
use millpond_api::response::JobsChanged;
use millpond_api::shape::Parsed;
use millpond_rules::job::JobState::{Active, Cancelled, Completed, Created, Failed, Retry};
use millpond_rules::job::{
    BatchPlace, JobAction, JobId, JobOrder, JobState, JobView, Search, Searched, StateFilter,
};
use millpond_rules::queue::DeadReason;
use millpond_rules::requests;

use super::containment::check_selective;
use super::find::{ENVIRONMENT_COMMANDS_MAX, filter_of, page_token, read_page_token, search_of, states};
use super::pages::{Filter, Pages};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::handlers::jobs::{read, submit};
use crate::routes::handlers::respond;

/// The jobs to which a change applies.
struct Change {
    name: &'static str,
    order: JobOrder,
    default_states: &'static [JobState],
    allows: fn(StateFilter) -> bool,
    /// The allowed states, in words.
    allowed: &'static str,
    passes: fn(&[StateFilter]) -> Vec<Pass>,
}

/// The states that one pass searches, and which of the jobs that it finds it changes.
type Pass = (Vec<StateFilter>, fn(&JobView, &[StateFilter]) -> bool);

/// Precedes the position in a token of the second pass. It is not in the alphabet of positions.
const SECOND_PASS: &str = ".";

/// The newest go first, so that cancelling a job does not let the next one of its key start.
const CANCEL: Change = Change {
    name: "cancel",
    order: JobOrder::Newest,
    default_states: &[Created, Retry, Active],
    allows: |state| !matches!(state, StateFilter::Is(Completed | Cancelled | Failed)),
    allowed: "queued and active",
    passes: |states| {
        let is_wanted = |job: &JobView, states: &[StateFilter]| {
            states.contains(&StateFilter::Blocked) || states.contains(&StateFilter::Is(job.state()))
        };
        vec![(vec![StateFilter::Blocked], is_wanted), (states.to_vec(), |_, _| true)]
    },
};

const RETRY: Change = Change {
    name: "retry",
    order: JobOrder::Oldest,
    default_states: &[Failed],
    allows: |state| matches!(state, StateFilter::Is(Cancelled | Failed)),
    allowed: "failed and cancelled",
    passes: |states| {
        let mut passes: Vec<Pass> = vec![(states.to_vec(), |job, _| !is_cancelled_final_job(job))];
        if states.contains(&StateFilter::Is(Cancelled)) {
            passes.push((vec![StateFilter::Is(Cancelled)], |job, _| is_cancelled_final_job(job)));
        }
        passes
    },
};

pub(crate) async fn cancel(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    CANCEL.by_request(app, target, &read(app, parts, body).await?).await
}

pub(crate) async fn retry(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    RETRY.by_request(app, target, &read(app, parts, body).await?).await
}

pub(in crate::routes::handlers::jobs) async fn retry_members(
    app: &App,
    target: &Target<'_>,
    batch: JobId,
    body: &Parsed<'_>,
) -> Result<JobsChanged, ApiError> {
    let search = Search { batch: Some(batch), order: RETRY.order, ..Search::default() };
    RETRY.apply(app, target, search, Filter::default(), body).await
}

fn is_cancelled_final_job(job: &JobView) -> bool {
    job.state() == Cancelled && matches!(job.row.batch_place(), Some(BatchPlace::Final(_)))
}

/// Returns `None` for a job in whose place another runs: one that was redriven, or a send from SQL that was refused.
fn action_for(job: &JobView) -> Option<JobAction> {
    match job.state() {
        Cancelled
            if job.delivery.dead_letter.as_ref().is_some_and(|own| own.reason == DeadReason::Refused) =>
        {
            None
        }
        Cancelled => Some(JobAction::Resume),
        Failed => job.row.redriven_as().is_none().then_some(JobAction::Retry),
        _ => Some(JobAction::Cancel),
    }
}

impl Change {
    async fn by_request(&self, app: &App, target: &Target<'_>, body: &[u8]) -> Result<Response, ApiError> {
        let body = request::CHANGE_ALL.parse(body)?;
        let (search, filter) = (search_of(body.get("queue").boxed(), self.order, &body)?, filter_of(&body)?);
        check_selective(filter.data.as_ref())?;
        let unfiltered =
            Search { order: self.order, excludes_children: search.excludes_children, ..Search::default() };
        if search == unfiltered && filter == Filter::default() {
            let detail = format!("jobs:{} needs at least one filter, such as queue", self.name);
            return Err(ApiError::new(ErrorCode::MissingField, detail).about("queue"));
        }
        if let Some((state, _)) = states(&body).find(|(_, state)| !(self.allows)(*state)) {
            let detail =
                format!("states has {state}, but jobs:{} applies only to {} jobs", self.name, self.allowed);
            return Err(ApiError::field("states", state, detail));
        }
        Ok(respond(&self.apply(app, target, search, filter, &body).await?))
    }

    async fn apply(
        &self,
        app: &App,
        target: &Target<'_>,
        mut search: Search,
        filter: Filter,
        body: &Parsed<'_>,
    ) -> Result<JobsChanged, ApiError> {
        if search.states.is_empty() {
            search.states = self.default_states.iter().copied().map(StateFilter::Is).collect();
        }
        search.contents = filter != Filter::default();
        let token = body.get("page_token").text().unwrap_or_default();
        let (done, position) = token.strip_prefix(SECOND_PASS).map_or((0, token), |position| (1, position));
        let mut after = read_page_token(&[self.name], self.order, position)?;
        let mut changed = JobsChanged::default();
        for ((states, applies), prefix) in
            (self.passes)(&search.states).into_iter().zip(["", SECOND_PASS]).skip(done)
        {
            let mut pages = Pages::new(
                app,
                target,
                Search { states, after: after.take(), ..search.clone() },
                filter.clone(),
            );
            for _ in 0..ENVIRONMENT_COMMANDS_MAX {
                let Some(mut page) = pages.next(JOBS_MAX).await? else { break };
                page.jobs.retain(|job| applies(job, &search.states));
                change_page(app, target, &page, &mut changed).await?;
            }
            let position = page_token(&[self.name], pages);
            if !position.is_empty() {
                return Ok(JobsChanged { next_page_token: format!("{prefix}{position}"), ..changed });
            }
        }
        Ok(changed)
    }
}

async fn change_page(
    app: &App,
    target: &Target<'_>,
    page: &Searched,
    changed: &mut JobsChanged,
) -> Result<(), ApiError> {
    let named =
        |job: &JobView| Some((page.queues.get(&job.delivery.queue)?.clone(), job.row.id, action_for(job)?));
    let jobs: Vec<_> = page.jobs.iter().filter_map(named).collect();
    let matched = jobs.len();
    if matched > 0 {
        let affected = submit(app, target, requests::settle_each_job(jobs)).await?.len();
        changed.affected_count += affected;
        changed.skipped_count += matched - affected;
    }
    Ok(())
}
