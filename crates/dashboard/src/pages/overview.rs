//! The overview: a page of queues and groups, and charts of their throughput and failures.

use serde_json::{Value, json};

use super::PAGE_SIZE;
use crate::api::with_query;
use crate::chart::{Chart, Unit};
use crate::error::Result;
use crate::json::{items, time};
use crate::visit::Visit;

pub(super) async fn load(visit: &Visit) -> Result<Value> {
    let [search, kind, urgent, offset] =
        ["search", "kind", "attention", "offset"].map(|name| visit.query.get(name).trim());
    let path =
        format!("overview?page_size={PAGE_SIZE}&urgent_first=true&exclude_internal={}", search.is_empty());
    let filters = [("search", search), ("kind", kind), ("urgent", urgent), ("offset", offset)];
    let mut data = visit.api.get(&with_query(&path, &filters)).await?;
    data["page_size"] = PAGE_SIZE.into();
    let minutes = data["throughput"].take();
    let label = |minute: &Value| visit.viewer.zone.format(time(&minute["time"]).unwrap_or_default(), "%R");
    let labels: Vec<_> = items(&minutes).iter().map(label).collect();
    let values = |field: &str| items(&minutes).iter().map(|minute| minute[field].as_f64()).collect();
    let throughput =
        [("Sent", "blue", values("created_count")), ("Completed", "green", values("completed_count"))];
    data["charts"] = json!([
        Chart::new("Throughput per minute", Unit::Count, &labels, &throughput),
        Chart::new("Failures per minute", Unit::Count, &labels, &[("Failed", "red", values("failed_count"))]),
    ]);
    Ok(data)
}
