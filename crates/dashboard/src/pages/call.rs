//! One call of a job, with a page of its children.

use millpond_api::response::JobChildList;
use serde_json::{Value, json};

use super::paged;
use crate::api::with_query;
use crate::error::{Error, Result};
use crate::resource::id;
use crate::timeline::{describe_children, read_steps};
use crate::visit::Visit;

pub(super) async fn load(visit: &Visit, queue: &str, job: &str, number: &str) -> Result<Value> {
    let path = format!("jobQueues/{queue}/jobs/{}", id("job", job)?);
    let steps = read_steps(&visit.api, &path).await?;
    let step = steps.iter().find(|step| step.call.is_some() && number.parse() == Ok(step.number));
    let step =
        step.ok_or_else(|| Error::not_found(format!("job {job} has no call with the number {number:?}")))?;
    let children = paged(visit, &format!("{path}/steps/{}/children", step.number));
    let listed: JobChildList =
        visit.api.get_as(&with_query(&children, &[("state", visit.query.get("state"))])).await?;
    Ok(json!({
        "id": job,
        "number": step.number,
        "name": step.name,
        "state": step.state,
        "counts": step.call,
        "timeline": describe_children(&listed.children),
        "next_page_token": listed.next_page_token,
    }))
}
