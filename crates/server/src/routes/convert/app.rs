//! Renders the app, its versions and its batches.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millpond_rules::app::{
    AppQueueView, AppView, BatchMessage, BatchOutcome, BatchView, Consumer, LeasedBatch, Producer,
    VersionView,
};
use millpond_rules::queue::{Data, DataKind};

use super::app_input::V8_ATTRIBUTES;
use super::object::Object;
use super::value::{at, span};
use crate::http::extract::Environment;

pub(crate) fn app(view: &AppView) -> String {
    status(Object::default().some_raw("version", view.version.as_ref().map(version).as_deref()), view)
}

pub(crate) fn apps(view: &AppView) -> String {
    status(Object::default().list("apps", view.version.iter().chain(&view.shared).map(version)), view)
}

fn status(versions: Object, view: &AppView) -> String {
    let operations = Object::default()
        .put("count", view.operations)
        .some("daily_max", view.daily_operations_max)
        .put("reset_time", at(view.resets_at));
    versions.list("queues", view.queues.iter().map(queue)).raw("operations", &operations.end()).end()
}

fn queue(view: &AppQueueView) -> String {
    Object::default()
        .put("queue", &*view.name)
        .put("bindings", view.bindings.iter().map(|name| &**name).collect::<Vec<_>>())
        .some_raw("consumer", view.consumer.as_ref().map(consumer).as_deref())
        .some("consumer_app", view.consumer_app.as_deref())
        .put("ready_count", view.counters.ready)
        .put("delayed_count", view.counters.delayed)
        .put("in_flight_count", view.counters.leased)
        .put("dead_letter_count", view.dead_letters)
        .some("oldest_ready_time", view.oldest_ready_at.map(at))
        .some_raw("last_batch", view.last_batch.as_ref().map(|last| batch(last).end()).as_deref())
        .put("why", view.why.word())
        .end()
}

pub(crate) fn version(view: &VersionView) -> String {
    let (row, declaration) = (&view.row, &view.row.declaration);
    Object::default()
        .put("version", row.number)
        .some("previous_version", row.previous)
        .put("name", &*declaration.name)
        .put("create_time", at(row.created_at))
        .put("digest", &*row.digest)
        .put("bundle_bytes", row.bundle_bytes)
        .put("current", view.current)
        .some("shared", row.shared.then_some(true))
        .list("producers", declaration.producers.iter().map(producer))
        .list("consumers", declaration.consumers.iter().map(consumer))
        .some("bundle", view.bundle.as_deref())
        .some_raw("vars", view.vars.as_deref())
        .end()
}

fn producer(own: &Producer) -> String {
    Object::default()
        .put("binding", &*own.binding)
        .put("queue", &*own.queue)
        .some("delay", own.delay.map(span))
        .end()
}

fn consumer(own: &Consumer) -> String {
    Object::default()
        .put("queue", &*own.queue)
        .put("max_batch_size", own.max_batch_size)
        .put("max_batch_timeout", span(own.max_batch_timeout))
        .put("max_retries", own.max_retries)
        .put("max_concurrency", own.max_concurrency)
        .some("dead_letter_queue", own.dead_letter_queue.as_deref())
        .some("retry_delay", own.retry_delay.map(span))
        .some("retention", own.retention.map(span))
        .end()
}

pub(crate) fn batch(view: &BatchView) -> Object {
    let row = &view.row;
    Object::default()
        .put("queue", &*view.queue)
        .put("batch", row.number)
        .put("version", row.version)
        .put("start_time", at(row.started_at))
        .some("end_time", row.ended_at.map(at))
        .some("outcome", row.outcome.map(BatchOutcome::word))
        .some("reason", row.reason.as_deref())
        .put("delivered", row.delivered)
        .put("acked", row.acked)
        .put("retried", row.retried)
        .put("dead", row.dead)
}

pub(crate) fn leased(environment: &Environment, current: u64, leased: Option<&LeasedBatch>) -> String {
    let head = Object::default().put("current_version", current);
    let Some(LeasedBatch { view, timeout, messages, .. }) = leased else {
        return head.list("messages", []).end();
    };
    let home = format!("/v1/{}/queues/{}", environment.name, view.queue);
    head.raw("batch", &batch(view).put("lease_generation", view.row.generation.0.to_string()).end())
        .put("timeout", span((*timeout).into()))
        .list("messages", messages.iter().map(|own| message(&home, own)))
        .end()
}

fn message(home: &str, own: &BatchMessage) -> String {
    let id = own.delivery.message_id();
    let head = Object::default()
        .put("id", id.to_string())
        .put("send_time", at(own.delivery.sent_at))
        .put("attempts", own.attempts());
    let Some(content) = own.content.as_deref().filter(|content| content.data_kind != DataKind::None) else {
        return head.raw("json", "null").end();
    };
    let kind = match content.data_kind {
        DataKind::Binary if &*content.attributes == V8_ATTRIBUTES => "v8",
        DataKind::Binary => "bytes",
        DataKind::Text => "text",
        DataKind::Json | DataKind::None => "json",
    };
    match (&content.data, kind) {
        (Data::Chunked { .. }, _) => {
            let generation = own.delivery.lease_generation.0;
            head.put("data_url", format!("{home}/messages/{id}/data?lease_generation={generation}"))
                .put("data_kind", kind)
        }
        (Data::Whole(bytes), "json") => head.raw(kind, &String::from_utf8_lossy(bytes)),
        (Data::Whole(bytes), "text") => head.put(kind, String::from_utf8_lossy(bytes)),
        (Data::Whole(bytes), _) => head.put(kind, STANDARD.encode(bytes)),
    }
    .end()
}
