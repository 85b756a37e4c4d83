//! Lists queues, topics, groups and partitions.
//!
//! Labels are opaque to the core, so filters are applied here, over a bounded number of the core's pages.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::name::Kind;
use millpond_api::queue::{LIST_PARAMETERS, ListQueuesRequest, Queue, render_queues};
use millpond_rules::limits::LISTED_QUEUES_MAX;
use millpond_rules::queue::{Listed, QueueView};
use millpond_rules::requests;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::routes::convert::queue;

/// The pages of the core that one request examines. A filter that selects few queues gets short pages.
const PAGES_EXAMINED_MAX: usize = 5;

pub(crate) async fn list(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, LIST_PARAMETERS)?;
    let (listed, parent) = match path.kind {
        Kind::Queue => (Listed::Queues, None),
        Kind::Topic => (Listed::Topics, None),
        Kind::Group => (Listed::Groups(path.topic()?), Some(path.topic()?)),
        Kind::Partition => (Listed::Partitions(path.topic()?), Some(path.topic()?)),
    };
    let environment = &path.environment.text;
    let parent = parent.map_or_else(|| environment.clone(), |topic| format!("{environment}/{topic}"));
    let list = ListQueuesRequest::parse(path.kind, &parent, |name| query.text(name))?;
    let mut page = Page { queues: Vec::new(), after: list.after.clone(), more: true };
    for _ in 0..PAGES_EXAMINED_MAX {
        page.extend(app, path, &listed, &list).await?;
        if !page.more || page.wants(&list) == 0 {
            break;
        }
    }
    let token = page.after.filter(|_| page.more).map(|id| list.token_after(&id)).unwrap_or_default();
    Ok(json(render_queues(path.kind, &page.queues, &token)))
}

/// A page of queues that is being filled.
struct Page {
    queues: Vec<Queue>,
    /// The last queue that was examined.
    after: Option<String>,
    /// Whether more queues follow.
    more: bool,
}

impl Page {
    /// Returns the number of queues needed to fill the page.
    fn wants(&self, list: &ListQueuesRequest) -> usize {
        usize::try_from(list.page_size).unwrap_or(usize::MAX).saturating_sub(self.queues.len())
    }

    /// Adds the matching queues from the core's next page.
    async fn extend(
        &mut self,
        app: &App,
        path: &ResourcePath<'_>,
        listed: &Listed,
        list: &ListQueuesRequest,
    ) -> Result<(), ApiError> {
        let limit = if list.filter.is_empty() { self.wants(list) } else { LISTED_QUEUES_MAX };
        let after = self.after.as_deref().map(Into::into);
        let request = requests::list_queues(listed.clone(), after, list.descending, limit);
        let (views, more) = app.submit(&path.environment, request).await?.outcome;
        let mut rest = views.iter();
        for view in rest.by_ref() {
            self.take(view, path, list)?;
            if self.wants(list) == 0 {
                break;
            }
        }
        self.more = more || rest.next().is_some();
        Ok(())
    }

    fn take(
        &mut self,
        view: &QueueView,
        path: &ResourcePath<'_>,
        list: &ListQueuesRequest,
    ) -> Result<(), ApiError> {
        let queue = queue::from_view(view, path.name_of(&view.queue.name)?);
        self.after = Some(queue.name.id().to_owned());
        if list.filter.takes(&queue.name, &queue.meta.labels, view.queue.paused_at.is_some()) {
            self.queues.push(queue);
        }
        Ok(())
    }
}
