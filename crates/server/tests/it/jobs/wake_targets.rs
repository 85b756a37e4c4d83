//! Wake-up targets, called by the real sender. The simulator checks when calls are made.

use std::sync::{Arc, Mutex};

use axum::http::HeaderMap;
use millpond_push::CallSettings;
use millpond_push::signature::{Secret, sign};
use millpond_push::waker::Waker;
use millpond_rules::time::Timestamp;
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::Jobs;
use super::workers::worker;
use crate::harness::{Reply, read_answer, refused};

const TOKEN: &str = "t0p-s3cret-t0ken";
const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[derive(Clone)]
enum Behaviour {
    /// Lists these queues, and works nothing.
    Lists(Value),
    /// Returns this status, with the request's head as its body.
    Echoes(u16),
    Hangs,
}

struct Function {
    url: String,
    behaviour: Arc<Mutex<Behaviour>>,
    /// The head and the body of each request.
    requests: Arc<Mutex<Vec<(String, String)>>>,
    /// The connections of the requests that hang.
    hanging: Arc<Mutex<Vec<TcpStream>>>,
}

impl Function {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let function = Self {
            url: format!("http://{}/api/jobs", listener.local_addr().expect("an address")),
            behaviour: Arc::new(Mutex::new(Behaviour::Lists(json!([{ "queue": "q", "slots": 8 }])))),
            requests: Arc::default(),
            hanging: Arc::default(),
        };
        let (behaviour, requests) = (Arc::clone(&function.behaviour), Arc::clone(&function.requests));
        let hanging = Arc::clone(&function.hanging);
        tokio::spawn(async move {
            loop {
                let mut stream = listener.accept().await.expect("a connection").0;
                let (head, body) = read_answer(&mut stream).await;
                requests.lock().unwrap().push((head.clone(), String::from_utf8(body).expect("text")));
                let behaviour = behaviour.lock().unwrap().clone();
                let (status, body) = match behaviour {
                    Behaviour::Lists(queues) => {
                        (200, json!({ "worked": false, "queues": queues, "new": 1 }).to_string())
                    }
                    Behaviour::Echoes(status) => {
                        (status, head.lines().filter(|line| line.starts_with("auth")).collect())
                    }
                    Behaviour::Hangs => {
                        hanging.lock().unwrap().push(stream);
                        continue;
                    }
                };
                let head =
                    format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close", body.len());
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.expect("written");
            }
        });
        function
    }

    fn behave(&self, behaviour: Behaviour) {
        *self.behaviour.lock().unwrap() = behaviour;
    }

    fn requests(&self) -> Vec<(String, String)> {
        self.requests.lock().unwrap().clone()
    }

    /// Waits until this many requests hang, and returns the `webhook-id` of the last request.
    async fn hanging_call(&self, count: usize) -> String {
        eventually_async("a call", async || (self.hanging.lock().unwrap().len() == count).then_some(()))
            .await;
        let head = self.requests().pop().expect("a request").0;
        head.lines().find_map(|line| line.strip_prefix("webhook-id: ")).expect("set").to_owned()
    }
}

impl Jobs {
    fn waker(&self) -> Waker {
        Waker::start(self.server.engine.clone(), CallSettings::default())
    }

    async fn set_target(&self, body: Value) -> Reply {
        self.server.post("/v1/wakeTargets:set", body).await
    }

    async fn target(&self) -> Value {
        self.server.get("/v1/wakeTargets/shop").await.ok()
    }

    /// Returns the target once no call is in flight.
    async fn resting_target(&self) -> Value {
        eventually_async("the calls end", async || {
            Some(self.target().await).filter(|own| own["active_calls"] == 0)
        })
        .await
    }

    /// Returns the target once it rests in this state. A call that is due begins some time after its cause.
    async fn target_resting_as(&self, state: &str) -> Value {
        eventually_async(state, async || {
            Some(self.resting_target().await).filter(|own| own["state"] == state)
        })
        .await
    }

    /// Sends a watch of worker 1 that names these calls.
    async fn serve(&self, calls: &[&str], wait: &str) -> Value {
        let queues = json!([{ "queue": "q" }]);
        let body =
            json!({ "worker": worker(1), "number": 1, "wait": wait, "queues": queues, "wake_calls": calls });
        self.server.post("/v1/workers:watch", body).await.ok()
    }

    /// Waits until the server has read a queue's ready jobs, with a watch that accepts none of them.
    async fn examine(&self, queue: &str) {
        let body =
            json!({ "worker": worker(2), "number": 1, "queues": [{ "queue": queue, "min_priority": 1 }] });
        self.server.post("/v1/workers:watch", body).await.ok();
    }

    /// Closes the request of worker 1's call, and waits until the server ends that worker's watch.
    async fn cut(&self, function: &Function, call: &str) {
        let calls = [call];
        let cut = async {
            eventually_async("the watch waits", async || (self.waiting().await == 1).then_some(())).await;
            function.hanging.lock().unwrap().clear();
        };
        tokio::join!(self.serve(&calls, "20s"), cut);
    }

    /// Returns whether a fetch of worker 1 leases a job.
    async fn leases(&self, fetch_number: u64) -> bool {
        let fetched =
            self.call("fetch", json!({ "worker": worker(1), "fetch_number": fetch_number })).await.ok();
        !fetched["jobs"][0].is_null()
    }

    /// Declares the target, and returns a call that hangs while worker 1 holds its job.
    async fn working_call(&self, function: &Function) -> String {
        self.declare_target(function).await;
        function.behave(Behaviour::Hangs);
        self.send(json!({})).await;
        let call = function.hanging_call(1).await;
        self.serve(&[&call], "0s").await;
        assert!(self.leases(1).await);
        call
    }

    async fn declare_target(&self, function: &Function) {
        let headers = json!({ "Authorization": format!("Bearer {TOKEN}") });
        self.set_target(json!({ "name": "shop", "url": function.url, "headers": headers, "secret": SECRET }))
            .await
            .ok();
        self.target_resting_as("ready").await;
    }
}

#[tokio::test]
async fn only_the_response_that_generates_a_secret_has_it_and_none_has_a_header() {
    let jobs = Jobs::with(json!({})).await;
    let url = "http://127.0.0.1:9/API/jobs/?a=1";
    let first =
        jobs.set_target(json!({ "url": url, "headers": { "X-Token": TOKEN }, "max_calls": 3 })).await.ok();
    let secret = first["secret"].as_str().expect("a secret");
    assert_eq!((&first["name"], &first["state"]), (&json!("127.0.0.1-9-api-jobs"), &json!("declaring")));
    assert!(!first.to_string().contains(TOKEN));

    let jobs = jobs.restart(1).await;
    let again = jobs.set_target(json!({ "url": url })).await.ok();
    assert_eq!((&again["header_names"], &again["max_calls"]), (&json!(["x-token"]), &json!(3)));
    let given = jobs.set_target(json!({ "url": url, "secret": SECRET })).await.ok();
    let path = "/v1/wakeTargets/127.0.0.1-9-api-jobs";
    for response in
        [again, given, jobs.server.get(path).await.ok(), jobs.server.get("/v1/wakeTargets").await.ok()]
    {
        let text = response.to_string();
        assert!(!text.contains("whsec_") && !text.contains(TOKEN), "{text}");
    }
    let rotated = jobs.set_target(json!({ "url": url, "rotate_secret": true })).await.ok();
    assert!(rotated["secret"].as_str().is_some_and(|new| new != secret && new != SECRET));

    jobs.set_target(json!({ "url": url, "name": "twin" })).await.ok();
    assert_eq!(jobs.set_target(json!({ "url": url })).await.json()["field"], "name");

    jobs.server.delete(path).await.ok();
    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.server.get(path).await.refusal(), refused(404, "wake_target_not_found"));
    assert_eq!(jobs.server.delete(path).await.refusal(), refused(404, "wake_target_not_found"));
}

#[tokio::test]
async fn bad_settings_are_refused_without_their_secrets() {
    let jobs = Jobs::with(json!({})).await;
    let url = "http://127.0.0.1:9/";
    let before = jobs.set_target(json!({ "name": "shop", "url": url, "headers": { "a": "b" } })).await.ok();
    for (field, mut body) in [
        ("url", json!({ "url": format!("http://user:{TOKEN}@127.0.0.1:9/") })),
        ("url", json!({ "url": "shop.example/api" })),
        ("name", json!({ "name": "a/b" })),
        ("max_calls", json!({ "max_calls": 0 })),
        ("secret", json!({ "secret": TOKEN })),
        ("secret", json!({ "secret": TOKEN.repeat(20) })),
        ("rotate_secret", json!({ "secret": SECRET, "rotate_secret": true })),
        ("headers", json!({ "headers": format!("a: {TOKEN}") })),
        ("headers", json!({ "headers": { format!("a: {TOKEN}"): "" } })),
        ("headers", json!({ "headers": { "Host": TOKEN } })),
        ("headers.a", json!({ "headers": { "a": format!("{TOKEN}\r\nb: c") } })),
        ("headers.a", json!({ "headers": { "a": [TOKEN] } })),
        ("headers.a", json!({ "headers": { "A": TOKEN, "a": TOKEN } })),
        // The stored headers must not go to another origin.
        ("headers", json!({ "url": "http://127.0.0.1:90/" })),
    ] {
        let fields = body.as_object_mut().expect("an object");
        fields.entry("url").or_insert(url.into());
        fields.entry("name").or_insert("shop".into());
        let problem = jobs.set_target(body.clone()).await.json();
        assert_eq!((&problem["code"], &problem["field"]), (&json!("invalid_field"), &json!(field)), "{body}");
        assert!(!problem.to_string().contains(TOKEN), "{problem}");
    }
    assert_eq!(jobs.target().await["url"], before["url"]);
    let moved =
        jobs.set_target(json!({ "name": "shop", "url": "http://127.0.0.1:90/", "headers": {} })).await;
    assert_eq!(moved.ok()["header_names"], json!([]));
}

#[tokio::test]
async fn a_call_is_signed_and_a_job_that_was_ready_before_a_restart_causes_one() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let waker = jobs.waker();
    jobs.declare_target(&function).await;
    drop(waker);
    jobs.send(json!({})).await;
    function.behave(Behaviour::Hangs);
    let jobs = jobs.restart(1).await;
    // The environment opens before the sender starts.
    assert_eq!(jobs.target().await["queues"], json!(["q"]));
    let _waker = jobs.waker();
    let requests =
        eventually_async("a call", async || Some(function.requests()).filter(|all| all.len() == 2)).await;
    for ((head, body), kind) in requests.iter().zip(["declare", "wake"]) {
        assert_eq!(serde_json::from_str::<Value>(body).expect("JSON")["type"], kind);
        let header = |name: &str| {
            head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect("set")
        };
        assert_eq!(header("authorization"), format!("Bearer {TOKEN}"));
        let at = Timestamp::from_millis(header("webhook-timestamp").parse::<i64>().expect("seconds") * 1_000);
        let mut signed = HeaderMap::new();
        sign(
            &mut signed,
            &[Secret::parse(SECRET).expect("valid")],
            header("webhook-id"),
            at,
            body.as_bytes(),
        );
        assert_eq!(signed["webhook-signature"], header("webhook-signature"));
    }
    assert_eq!(jobs.why().await, "delivering");
    jobs.pass(30).await;
    assert_eq!(jobs.target().await["failure"]["message"], "it did not respond, and ran no job for 30s");
}

#[tokio::test]
async fn a_target_that_fails_for_ten_minutes_is_reported_and_costs_no_attempt() {
    let lists = Behaviour::Lists(json!([{ "queue": "q" }]));
    for (behaviour, message) in [
        (Behaviour::Echoes(401), "it returned HTTP 401: authorization: [hidden]"),
        (Behaviour::Echoes(200), "it returned HTTP 200, but not from app.serve: authorization: [hidden]"),
        (lists.clone(), "it returned HTTP 200 but started no job"),
    ] {
        let (jobs, function) = (Jobs::with(json!({ "retry_limit": 0 })).await, Function::start().await);
        let _waker = jobs.waker();
        let settings = json!({ "webhook_url": "http://127.0.0.1:9/", "rules": [] });
        jobs.server.patch("/v1/alertSettings", settings).await.ok();
        jobs.declare_target(&function).await;
        function.behave(behaviour);
        jobs.call("send", json!({ "jobs": vec![json!({}); 100] })).await.ok();
        // Every backoff but the first is a multiple of this step.
        for _ in 0..300 {
            jobs.resting_target().await;
            jobs.pass(2).await;
        }
        let target = jobs.resting_target().await;
        assert!((20..40).contains(&function.requests().len()), "{target}");
        assert!(jobs.all("q").await.as_array().expect("jobs").iter().all(|job| job["state"] == "created"));
        assert_eq!(jobs.why().await, "wake_target_failing");
        let alerts = jobs.server.get("/v1/alerts").await.ok()["alerts"].take();
        assert_eq!((&alerts[0]["subject"], &alerts[1]), (&json!("wakeTargets/shop"), &Value::Null));
        let servers = jobs.server.get("/v1/servers").await.ok();
        let why = jobs.status().await["why"].take();
        for text in [
            &target["failure"]["message"],
            &why["detail"],
            &alerts[0]["message"],
            &servers["failing_wake_targets"][0]["message"],
        ] {
            assert!(text.as_str().is_some_and(|text| text.contains(message)), "{text}");
        }
        function.behave(Behaviour::Lists(json!([])));
        jobs.declare_target(&function).await;
        assert_eq!(jobs.why().await, "no_wake_target");
    }
}

#[tokio::test]
async fn a_job_of_a_newer_workflow_causes_no_call_until_the_function_runs_it() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    let workflow = |version: u32| json!({ "name": "q", "version": version });
    let id = jobs.send(json!({})).await;
    let lease = jobs.call("fetch", json!({})).await.ok()["jobs"][0]["lease_generation"].take();
    let step = json!({ "id": id, "lease_generation": lease, "name": "a", "workflow": workflow(2) });
    jobs.call("step", json!({ "steps": [step] })).await.ok();
    assert!(jobs.settle("release", &id).await);

    function.behave(Behaviour::Lists(json!([{ "queue": "q", "workflows": [workflow(1)] }])));
    jobs.declare_target(&function).await;
    jobs.pass(60).await;
    assert_eq!(
        (jobs.why().await, &jobs.target().await["call_count"]),
        (json!("workers_outdated"), &json!(1))
    );

    function.behave(Behaviour::Lists(json!([{ "queue": "q", "workflows": [workflow(2)] }])));
    jobs.set_target(json!({ "name": "shop", "url": function.url })).await.ok();
    eventually_async("a call for the job", async || {
        function.requests().iter().any(|(_, body)| body.contains(r#""wake""#)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_target_stands_in_for_a_worker_in_alerts() {
    let limited = json!({ "rate_limit": { "max": 1, "per": "1h" } });
    let (jobs, function) = (Jobs::with(limited).await, Function::start().await);
    let _waker = jobs.waker();
    let settings = json!({ "webhook_url": "http://127.0.0.1:9/", "rules": [{ "no_worker": "10s" }] });
    jobs.server.patch("/v1/alertSettings", settings).await.ok();
    let first = jobs.send(json!({})).await;
    jobs.fetch().await;
    jobs.settle("complete", &first).await;
    jobs.send(json!({})).await;
    jobs.declare_target(&function).await;
    for _ in 0..3 {
        jobs.pass(600).await;
    }
    assert_eq!(jobs.server.get("/v1/alerts").await.ok()["alerts"], json!([]));
    assert_eq!((jobs.why().await, function.requests().len()), (json!("rate_limited"), 1));
}

#[tokio::test]
async fn a_target_that_hangs_delays_no_other() {
    let (jobs, hanging, other) =
        (Jobs::with(json!({})).await, Function::start().await, Function::start().await);
    let _waker = jobs.waker();
    jobs.set_target(json!({ "name": "a", "url": hanging.url })).await.ok();
    eventually_async("it is declared", async || {
        (jobs.server.get("/v1/wakeTargets/a").await.ok()["state"] == "ready").then_some(())
    })
    .await;
    jobs.declare_target(&other).await;
    hanging.behave(Behaviour::Hangs);
    jobs.send(json!({})).await;
    eventually_async("both are called", async || {
        (hanging.requests().len() == 2 && other.requests().len() >= 2).then_some(())
    })
    .await;
}

#[tokio::test]
async fn one_missed_job_is_no_failure_and_a_failure_ends_once_no_job_needs_a_call() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.declare_target(&function).await;
    let id = jobs.send(json!({})).await;
    let target = jobs.target_resting_as("failing").await;
    assert_eq!((&target["call_count"], &target["failure"]["count"]), (&json!(3), &json!(1)));
    assert!(jobs.settle("cancel", &id).await);
    jobs.pass(60).await;
    assert_eq!(jobs.target().await["state"], "failing");
    jobs.pass(1).await;
    let target = jobs.target().await;
    assert_eq!((&target["state"], &target["call_count"]), (&json!("ready"), &json!(3)));
}

#[tokio::test]
async fn a_function_that_declares_its_tasks_elsewhere_is_failing() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    function.behave(Behaviour::Lists(json!([{ "queue": "elsewhere" }])));
    jobs.set_target(json!({ "name": "shop", "url": function.url })).await.ok();
    let failure = jobs.target_resting_as("failing").await["failure"].take();
    assert!(failure["message"].as_str().is_some_and(|text| text.contains("MILLPOND_URL")), "{failure}");
}

#[tokio::test]
async fn a_call_that_is_busy_in_one_queue_soon_stops_counting_for_another() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.create("other", json!({})).await;
    function.behave(Behaviour::Lists(json!([{ "queue": "q" }, { "queue": "other" }])));
    jobs.working_call(&function).await;
    jobs.call_on("other", "send", json!({ "jobs": [{}] })).await.ok();
    jobs.examine("other").await;
    assert_eq!(jobs.target().await["active_calls"], 1);
    jobs.pass(1).await;
    assert_eq!(jobs.target().await["active_calls"], 2);
}

#[tokio::test]
async fn a_target_that_hangs_is_failing_while_another_worker_is_busy() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.declare_target(&function).await;
    function.behave(Behaviour::Hangs);
    jobs.send(json!({})).await;
    function.hanging_call(1).await;
    assert!(jobs.leases(1).await);
    jobs.pass(30).await;
    assert_eq!(jobs.target().await["state"], "failing");
}

#[tokio::test]
async fn after_a_deploy_a_worker_gets_jobs_only_once_a_new_call_reaches_it() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    let old = jobs.working_call(&function).await;
    let set = json!({ "name": "shop", "url": function.url, "max_calls": 1 });

    // A release that cannot declare its tasks replaces nothing.
    function.behave(Behaviour::Echoes(500));
    jobs.set_target(set.clone()).await.ok();
    eventually_async("it fails", async || jobs.target().await["failure"].is_object().then_some(())).await;
    jobs.send(json!({})).await;
    assert!(jobs.leases(2).await);

    function.behave(Behaviour::Lists(json!([{ "queue": "q" }])));
    jobs.set_target(set).await.ok();
    eventually_async("it is ready", async || (jobs.target().await["state"] == "ready").then_some(())).await;
    function.behave(Behaviour::Hangs);
    jobs.send(json!({})).await;
    assert!(!jobs.leases(3).await);
    jobs.examine("q").await;
    jobs.pass(1).await;
    let new = function.hanging_call(2).await;
    jobs.serve(&[&old, &new, "unknown"], "0s").await;
    assert!(jobs.leases(4).await);
}

#[tokio::test]
async fn a_call_whose_request_breaks_fails_only_if_its_worker_has_gone() {
    for goes_on in [true, false] {
        let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
        let _waker = jobs.waker();
        let call = jobs.working_call(&function).await;
        jobs.cut(&function, &call).await;
        for _ in 0..3 {
            if goes_on {
                jobs.serve(&[&call], "0s").await;
            }
            jobs.pass(4).await;
        }
        let target = jobs.target().await;
        assert_eq!(target["active_calls"], u8::from(goes_on));
        jobs.serve(&[], "0s").await;
        assert_eq!(jobs.resting_target().await["state"], if goes_on { "ready" } else { "failing" });
    }
}

#[tokio::test]
async fn a_problem_with_one_queue_delays_no_call_for_another() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.create("other", json!({})).await;
    let problem = format!("no slot, key={TOKEN}");
    function.behave(Behaviour::Lists(json!([{ "queue": "q", "problem": problem }, { "queue": "other" }])));
    jobs.declare_target(&function).await;
    jobs.send(json!({})).await;
    let target = jobs.target_resting_as("failing").await;
    assert_eq!(target["failure"]["message"], "it cannot work q: no slot, key=[hidden]");
    assert_eq!(jobs.why().await, "wake_target_failing");
    function.behave(Behaviour::Hangs);
    jobs.call_on("other", "send", json!({ "jobs": [{}] })).await.ok();
    function.hanging_call(1).await;
}

#[tokio::test]
async fn a_call_goes_on_with_a_job_whose_task_a_deploy_has_removed() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.working_call(&function).await;
    function.behave(Behaviour::Lists(json!([])));
    jobs.set_target(json!({ "name": "shop", "url": function.url })).await.ok();
    eventually_async("it is ready", async || (jobs.target().await["state"] == "ready").then_some(())).await;
    jobs.pass(40).await;
    assert_eq!(jobs.target().await["active_calls"], 1);
}

#[tokio::test]
async fn a_function_that_is_killed_delays_no_other_job() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    let call = jobs.working_call(&function).await;
    jobs.cut(&function, &call).await;
    jobs.send(json!({})).await;
    jobs.examine("q").await;
    jobs.pass(1).await;
    assert_ne!(function.hanging_call(1).await, call);
}

#[tokio::test]
async fn a_deploy_also_retires_a_call_that_the_server_has_forgotten() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let waker = jobs.waker();
    let call = jobs.working_call(&function).await;
    drop(waker);
    let jobs = jobs.restart(1).await;
    let _waker = jobs.waker();
    function.behave(Behaviour::Lists(json!([{ "queue": "q" }])));
    jobs.declare_target(&function).await;
    function.behave(Behaviour::Echoes(500));
    jobs.serve(&[&call], "0s").await;
    jobs.send(json!({})).await;
    assert!(!jobs.leases(2).await);
    jobs.examine("q").await;
    jobs.server
        .post("/v1/workers:watch", json!({ "worker": worker(2), "number": 2, "queues": [] }))
        .await
        .ok();
    jobs.pass(1).await;
    eventually_async("it fails", async || (jobs.why().await == "wake_target_failing").then_some(())).await;
}

#[tokio::test]
async fn a_failure_beside_a_working_call_is_forgotten() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.working_call(&function).await;
    function.behave(Behaviour::Echoes(429));
    jobs.send(json!({})).await;
    jobs.examine("q").await;
    jobs.pass(1).await;
    eventually_async("it fails", async || (jobs.target().await["state"] == "failing").then_some(())).await;
    assert!(jobs.leases(2).await);
    jobs.pass(61).await;
    assert_eq!(jobs.target().await["state"], "ready");
}

#[tokio::test]
async fn a_call_that_finishes_just_after_its_request_breaks_is_no_failure() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    let call = jobs.working_call(&function).await;
    jobs.cut(&function, &call).await;
    jobs.serve(&[], "0s").await;
    assert_eq!(jobs.resting_target().await["state"], "ready");
}

#[tokio::test]
async fn two_missed_jobs_are_no_failure_if_a_call_has_leased_one_between_them() {
    let (jobs, function) = (Jobs::with(json!({})).await, Function::start().await);
    let _waker = jobs.waker();
    jobs.working_call(&function).await;
    let body = json!({ "worked": false, "queues": [{ "queue": "q" }] }).to_string();
    let response =
        format!("HTTP/1.1 200 x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
    jobs.send(json!({})).await;
    jobs.examine("q").await;
    jobs.pass(1).await;
    for fetch_number in [2, 3] {
        function.hanging_call(2).await;
        let calls = jobs.target().await["call_count"].take();
        let mut stream = function.hanging.lock().unwrap().pop().expect("a request");
        stream.write_all(response.as_bytes()).await.expect("written");
        eventually_async("it is judged", async || {
            (jobs.target().await["call_count"] != calls || jobs.target().await["active_calls"] == 1)
                .then_some(())
        })
        .await;
        jobs.pass(1).await;
        function.hanging_call(2).await;
        assert_eq!(jobs.target().await["state"], "ready");
        assert!(jobs.leases(fetch_number).await);
        jobs.send(json!({})).await;
    }
}
