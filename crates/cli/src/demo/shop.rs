//! The sample workload, an online shop: its resources, rates and payloads.
//!
//! Every resource has a retention, so a demo that is left running stays bounded in size.

mod errors;

use serde_json::{Value, json};

use super::stream::Envelope::{self, Events, List};
use super::stream::Source::{App, Group, Jobs, Queue};
use super::stream::{Producer, Worker};

const RETENTION: &str = "6h";
const CUSTOMERS: [&str; 7] = ["ada", "grace", "edsger", "barbara", "donald", "margaret", "alan"];
const SELLERS: [&str; 5] = ["northwind", "fabrikam", "tailspin", "contoso", "wingtip"];

/// `POST` requests as paths below `/v1/` and bodies.
type Requests = Vec<(&'static str, Value)>;

pub(super) fn queues() -> Requests {
    let queue = |team: &str, mut spec: Value| {
        spec["retention"] = RETENTION.into();
        json!({ "meta": { "labels": { "team": team } }, "spec": spec })
    };
    let backoff = json!({ "initial": "5s", "factor": 2, "max": "60s" });
    let webhooks = json!({ "max_deliveries": 3, "backoff": backoff, "dead_letter_queue": "webhooks-dead" });
    let app = json!({
        "name": "storefront",
        "bundle": "export default { async queue(batch) { batch.ackAll() } }",
        "producers": [{ "binding": "PAGE_VIEWS", "queue": "page-views" }],
        "consumers": [{ "queue": "page-views", "max_batch_size": 50, "max_batch_timeout": "0s", "retention": RETENTION }],
    });
    vec![
        ("queues?queue_id=emails", queue("growth", json!({ "max_deliveries": 3, "backoff": backoff }))),
        ("queues?queue_id=thumbnails", queue("media", json!({}))),
        ("queues?queue_id=webhooks-dead", queue("platform", json!({}))),
        ("queues?queue_id=webhooks", queue("platform", webhooks)),
        ("queues?queue_id=receipts", queue("payments", json!({}))),
        ("queues?queue_id=exports", queue("data", json!({}))),
        ("queues?queue_id=login-codes", json!({ "spec": { "retention": "2m" } })),
        ("queues?queue_id=newsletters", queue("growth", json!({}))),
        ("queues/newsletters:pause", json!({})),
        ("app:deploy", app),
    ]
}

/// `target` is the base URL of the push endpoint.
pub(super) fn topics(target: &str) -> Requests {
    let topic = json!({ "spec": { "retention": RETENTION } });
    let deployment = |path: &str| {
        let target = format!("{target}/{path}");
        let trigger = json!({
            "topic": "signups", "group": "onboarding", "target": target, "retry_after": "30s", "max_deliveries": 8,
        });
        json!({ "triggers": [trigger] })
    };
    let subscription = json!({ "spec": { "topic": "orders", "queue": "receipts", "types": ["order.paid"] } });
    vec![
        ("topics?topic_id=orders", topic.clone()),
        ("topics/orders/groups?group_id=billing", json!({ "spec": { "max_deliveries": 3 } })),
        ("topics/orders/groups?group_id=analytics", json!({})),
        ("subscriptions?subscription_id=paid-orders", subscription),
        ("topics?topic_id=signups", topic),
        ("deployments?deployment_id=dpl_v41", deployment("old")),
        ("deployments?deployment_id=dpl_v42", deployment("current")),
    ]
}

pub(super) fn jobs() -> Requests {
    fn queue(mut options: Value) -> Value {
        options["retention"] = RETENTION.into();
        options["delete_after"] = RETENTION.into();
        options
    }
    let schedule = |key: &str, expression: &str| {
        let job = json!({ "data": { "report": key } });
        json!({ "key": key, "expression": expression, "time_zone": "Europe/Berlin", "missed": "once", "job": job })
    };
    // The SDK marks a pool with this annotation, and gives it these two companions.
    let pool =
        json!({ "retry_limit": 1, "dead_letter": "workpool~failures", "annotations": { "workpool": "1" } });
    vec![
        ("jobQueues?queue_id=notify-seller", queue(json!({}))),
        ("jobQueues?queue_id=add-product", queue(json!({ "retry_limit": 0, "on_failure": "notify-seller" }))),
        ("jobQueues?queue_id=localize", queue(json!({ "retry_limit": 0 }))),
        ("jobQueues?queue_id=translate", queue(json!({ "retry_limit": 0 }))),
        ("jobQueues?queue_id=check-license", queue(json!({}))),
        ("jobQueues?queue_id=reports", queue(json!({ "retry_delay": "10s" }))),
        ("jobQueues/reports:schedule", schedule("sales", "*/5 * * * *")),
        ("jobQueues/reports:schedule", schedule("inventory", "30 2 * * *")),
        ("jobQueues?queue_id=videos", queue(json!({}))),
        ("jobQueues?queue_id=imports", queue(json!({ "retry_limit": 1 }))),
        (
            "jobQueues?queue_id=listings",
            queue(json!({ "fair": true, "tier_weights": { "paid": 3 }, "retry_limit": 0 })),
        ),
        ("jobQueues?queue_id=ledger", queue(json!({ "policy": "key_strict_fifo" }))),
        ("jobQueues?queue_id=workpool~failures", queue(json!({}))),
        ("jobQueues?queue_id=ai-summaries~done", queue(json!({}))),
        ("jobQueues?queue_id=ai-summaries", queue(pool)),
    ]
}

pub(super) fn producers() -> Vec<Producer> {
    message_producers().into_iter().chain(job_producers()).collect()
}

fn message_producers() -> Vec<Producer> {
    let signup = |n| json!({ "user": 5_000 + n, "email": address(n), "plan": "starter" });
    vec![
        Producer::new(
            "queues/emails:send",
            Events("email.requested"),
            40.0,
            |n| json!({ "to": address(n), "template": pick(&["welcome", "shipped", "password-reset"], n) }),
        ),
        Producer::new("queues/thumbnails:send", Events("image.uploaded"), 30.0, |n| {
            // An ID beyond 2^53, which a JavaScript number would round.
            json!({ "image_id": 9_007_199_254_740_993 + 2 * n, "widths": [320, 640, 1280] })
        }),
        Producer::new(
            "queues/webhooks:send",
            Events("webhook.due"),
            15.0,
            |n| json!({ "url": format!("https://{}.example.com/hooks", pick(&CUSTOMERS, n)), "order": 10_000 + n }),
        ),
        Producer::new(
            "queues/exports:send",
            Events("export.requested"),
            1.0,
            |n| json!({ "requested_by": address(n), "format": "csv" }),
        ),
        Producer::new(
            "queues/login-codes:send",
            Events("code.requested"),
            6.0,
            |n| json!({ "to": address(n) }),
        ),
        Producer::new(
            "queues/newsletters:send",
            Events("newsletter.due"),
            3.0,
            |n| json!({ "to": address(n), "subject": "New this week: <b>20% off</b> boots & bags" }),
        ),
        Producer::new(
            "topics/orders:publish",
            Events("order.paid"),
            18.0,
            |n| json!({ "order": 10_000 + n, "customer": address(n), "total_cents": 1_500 + n * 733 % 20_000 }),
        ),
        Producer::new("topics/signups:send", Events("user.created"), 4.0, signup),
        Producer::new("topics/signups:send?partition=dpl_v41", Events("user.created"), 0.5, signup),
        Producer::new(
            "app/queues/page-views:send",
            List("messages"),
            20.0,
            |n| json!({ "json": { "path": format!("/products/{}", n % 40) } }),
        ),
    ]
}

fn job_producers() -> Vec<Producer> {
    vec![
        Producer::new("jobQueues/videos:send", List("jobs"), 0.6, |n| {
            let parent = format!("00-{:032x}-{:016x}-01", fastrand::u128(1..), fastrand::u64(1..));
            let data =
                json!({ "video": format!("product-{}.mov", n % 40), "frames": 4_000 + n * 911 % 2_000 });
            json!({ "data": data, "trace_context": { "traceparent": parent } })
        }),
        Producer::new(
            "jobQueues/reports:send",
            List("jobs"),
            4.0,
            |n| json!({ "data": { "report": "statement", "customer": address(n) } }),
        ),
        Producer::new("jobQueues/ledger:send", List("jobs"), 3.0, |n| {
            let key = format!("account-{}", pick(&CUSTOMERS, n));
            json!({ "singleton_key": key, "data": { "amount_cents": 500 + n * 317 % 9_000 } })
        }),
        Producer::new("jobQueues/ai-summaries:send", List("jobs"), 4.0, |n| {
            let arguments = json!({ "product": n % 40 }).to_string();
            json!({ "data": { "kind": "action", "function": "reviews:summarize", "args": arguments } })
        }),
        Producer::new("jobs:flow", Envelope::None, 0.25, import_flow),
        Producer::new("jobBatches", Envelope::None, 0.2, catalog_batch),
        Producer::new("jobQueues/listings:send", List("jobs"), 3.0, |n| listing(n, n % 40)),
    ]
}

pub(super) fn workers() -> Vec<Worker> {
    vec![
        Worker::new(Queue("emails"), 100.0, 1, errors::EMAILS),
        // Its backlog grows at peak load and drains afterwards.
        Worker::new(Queue("thumbnails"), 33.0, 2, &[]),
        Worker::new(Queue("webhooks"), 60.0, 1, errors::WEBHOOKS),
        Worker::new(Queue("receipts"), 60.0, 0, &[]),
        // Too slow for the retention, so messages expire.
        Worker::new(Queue("login-codes"), 4.0, 0, &[]),
        Worker::new(Queue("newsletters"), 100.0, 1, &[]),
        Worker::new(Group("orders", "billing"), 60.0, 1, errors::BILLING),
        // Slower than the topic, so it lags.
        Worker::new(Group("orders", "analytics"), 12.0, 2, &[]),
        Worker::new(App("page-views"), 20.0, 0, errors::PAGE_VIEWS),
        Worker::new(Jobs("reports"), 40.0, 2, errors::REPORTS),
        Worker::new(Jobs("imports"), 40.0, 2, errors::IMPORTS),
        // Barely faster than the batches arrive, so several sellers have a backlog.
        Worker::new(Jobs("listings"), 28.0, 2, errors::LISTINGS),
        Worker::new(Jobs("ledger"), 40.0, 0, errors::LEDGER),
        Worker::new(Jobs("ai-summaries"), 40.0, 2, errors::SUMMARIES),
        Worker::new(Jobs("workpool~failures"), 40.0, 0, &[]),
    ]
}

fn import_flow(number: u64) -> Value {
    let file = format!("catalog-{number}.csv");
    let job = |step: &str, parents: &[&str]| json!({ "ref": step, "queue": "imports", "depends_on": parents, "data": { "step": step, "file": file } });
    let jobs = [
        job("download", &[]),
        job("prices", &["download"]),
        job("images", &["download"]),
        job("publish", &["prices", "images"]),
    ];
    json!({ "jobs": jobs })
}

/// Returns a batch that updates one seller's listings, and then sends a report.
fn catalog_batch(number: u64) -> Value {
    let seller = pick(&SELLERS, number);
    let member = |product| {
        let mut job = listing(number, product);
        job["queue"] = "listings".into();
        job
    };
    json!({
        "name": format!("Catalog of {seller}"),
        "jobs": (0..40 + number * 67 % 160).map(member).collect::<Value>(),
        "final_job": { "queue": "reports", "data": { "report": "catalog", "seller": seller } },
        "seal": true,
    })
}

fn listing(seller: u64, product: u64) -> Value {
    let seller = pick(&SELLERS, seller);
    let tier = if seller == "fabrikam" { "paid" } else { "free" };
    json!({ "group": { "id": seller, "tier": tier }, "data": { "sku": format!("{seller}-{product:04}") } })
}

fn address(number: u64) -> String {
    format!("{}{}@example.com", pick(&CUSTOMERS, number), number % 90)
}

fn pick(names: &[&'static str], number: u64) -> &'static str {
    names[(number % names.len() as u64) as usize]
}
