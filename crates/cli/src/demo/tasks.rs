//! The shop's workflows. Adding a product runs a tree of calls, waits for an editor's approval, and publishes it.

use serde_json::{Value, json};

pub(super) const ROOT: &str = "add-product";
/// The workflows that have a worker.
pub(super) const WORKED: [&str; 4] = [ROOT, "localize", "translate", "notify-seller"];
pub(super) const APPROVAL: &str = "approval";

const PRODUCTS: [&str; 5] = ["Trail boots", "Canvas bag", "Rain jacket", "Team jersey", "Wool hat"];

/// How a product's run goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Story {
    Published,
    /// A grandchild fails, until the user retries the product.
    Failing,
    /// The approval is left to the user.
    Unapproved,
    /// It calls a workflow that has no worker.
    Held,
}

impl Story {
    pub(super) fn of(product: u64) -> Self {
        match product % 12 {
            1 => Self::Failing,
            2 | 6 => Self::Unapproved,
            3 => Self::Held,
            _ => Self::Published,
        }
    }
}

/// One line of a handler.
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) action: Action,
}

pub(super) enum Action {
    Return(Value),
    Throw(Value),
    Call(Vec<Value>),
    /// A sleep or a wait for a signal.
    Pause {
        kind: &'static str,
        duration: &'static str,
    },
}

/// Returns the name and version of a queue's workflow.
pub(super) fn workflow(queue: &str) -> Value {
    json!({ "name": queue, "version": 1 })
}

pub(super) fn product(number: u64) -> Value {
    json!({ "product": number, "title": PRODUCTS[number as usize % PRODUCTS.len()] })
}

/// Returns the steps of a fetched job's handler.
pub(super) fn handler(job: &Value) -> Vec<Step> {
    let data = &job["data"];
    let product = data["product"].as_u64().unwrap_or_default();
    let story = Story::of(product);
    let run = |name, result| Step { name, action: Action::Return(result) };
    let call = |name, jobs| Step { name, action: Action::Call(jobs) };
    let pause = |name, kind, duration| Step { name, action: Action::Pause { kind, duration } };
    let child = |queue: &str| vec![json!({ "queue": queue, "data": data })];
    let translation =
        |language| json!({ "queue": "translate", "data": { "product": product, "language": language } });
    match job["queue"].as_str().unwrap_or_default() {
        ROOT => vec![
            run("save-draft", json!({ "draft": 7_000 + product })),
            call("descriptions", child("localize")),
            pause(APPROVAL, "wait", "6h"),
            run("publish", json!({ "url": format!("https://shop.example.com/products/{product}") })),
            pause("cache-expiry", "sleep", "59s"),
            run("announce", json!({ "followers": 1_280 })),
        ],
        "localize" => {
            let license = (story == Story::Held).then(|| call("license", child("check-license")));
            let languages = call("languages", ["de", "es", "fr", "ja"].map(translation).into());
            [run("extract-text", json!({ "words": 214 })), languages].into_iter().chain(license).collect()
        }
        "translate" if story == Story::Failing && data["language"] == "ja" && job["retry_count"] == 0 => {
            let error = json!({ "name": "ModelError", "message": "the model for Japanese is overloaded" });
            vec![Step { name: "ask-model", action: Action::Throw(error) }]
        }
        "translate" => {
            let shorten = (data["language"] == "de").then(|| run("shorten", json!({ "words": 190 })));
            [run("ask-model", json!({ "words": 226 }))].into_iter().chain(shorten).collect()
        }
        _ => vec![run("send-email", json!({ "template": "product-not-added" }))],
    }
}
