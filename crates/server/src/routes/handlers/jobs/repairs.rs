//! Repairs a failed job, and samples the jobs that a release will meet.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::Reason;
use millpond_api::access::Scope;
use millpond_api::job::step as request;
use millpond_api::shape::Parsed;
use millpond_rules::job::{JobId, Repaired};
use millpond_rules::requests;

use super::search::{id_of, missing};
use super::{queue_of, read, submit};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::convert::job_repair;
use crate::routes::handlers::respond;

const SAMPLE_SIZE: usize = 200;
/// The most names that the refusal of a repair quotes.
const NAMES_SHOWN: usize = 20;

pub(crate) async fn repair(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let repair = job_repair::new_repair(id, &request::REPAIR.parse(&body)?)?;
    if repair.data.is_some() {
        caller().require(Scope::Publish, "a new payload")?;
        app.check_durability()?;
    }
    let refused = |why| ApiError::new(ErrorCode::InvalidState, format!("job {id} cannot be repaired: {why}"));
    match submit(app, target, requests::repair_job(queue.clone(), repair)).await? {
        Repaired::Done(discarded) => Ok(respond(&job_repair::repaired(&discarded))),
        Repaired::Missing => Err(missing(&queue, id)),
        Repaired::NotEnded(state) => {
            Err(refused(format!("its state is {}, and it must be failed or cancelled", state.word())))
        }
        Repaired::NotListed(names) => Err(not_listed(id, &names)),
        Repaired::Redriven(heir) => Err(refused(format!("it was redriven as job {heir}"))),
    }
}

fn not_listed(id: JobId, names: &[Box<str>]) -> ApiError {
    let mut shown: Vec<_> = names.iter().take(NAMES_SHOWN).map(|name| format!("{name:?}")).collect();
    if names.len() > NAMES_SHOWN {
        shown.push(format!("and {} more", names.len() - NAMES_SHOWN));
    }
    let shown = shown.join(", ");
    let detail = format!(
        "this retry of job {id} would also discard steps that have had an effect: {shown}; list them in discard if they may \
         run again, or retry from a later step"
    );
    ApiError::new(ErrorCode::InvalidState, detail).about("discard").with_reason(Reason::StepsNotListed)
}

pub(crate) async fn sample_waiting(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::SAMPLE_WAITING.parse(&body)?;
    let queues = body.get("queues").items().iter().filter_map(Parsed::boxed).collect();
    let size = body.get("size").number().unwrap_or(SAMPLE_SIZE);
    let (versions, missing) = submit(app, target, requests::sample_waiting_jobs(queues, size)).await?;
    Ok(respond(&job_repair::sample(&versions, missing)))
}
