//! Relocates the deferred sends of `fixtures/record/regions.sh`.

use millpond_server::config::{HOLDING_ENVIRONMENT, RawRegions, Secret};
use millpond_server::{App, Shutdown, Trust, app, bind, serve_connection};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::server::{Server, without_deliveries};

/// Starts a region on the fixture's engine. A deferred send stores its region's name, and only `peers` has a URL.
async fn region(server: &Server, name: &str, peers: Vec<String>, shutdown: &Shutdown) -> App {
    let regions = RawRegions {
        name: name.to_owned(),
        peers,
        defer_for: Vec::new(),
        deferred_bytes: None,
        key: server.expected["admin_key"].as_str().map(|key| Secret(key.to_owned())),
        key_file: None,
    };
    without_deliveries(&server.engine, shutdown)
        .await
        .with_regions(&regions.resolve().unwrap(), &Trust::default())
}

/// The fixture is both regions, so the sends arrive in its default environment, which knows their senders' keys.
pub(super) fn deferred_sends_are_relocated(server: &Server) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let shutdown = Shutdown::default();
    let _neighbour = runtime.block_on(async {
        let listener = bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let peer = format!("fra1=http://{}", listener.local_addr().unwrap());
        let home = app(region(server, "fra1", Vec::new(), &shutdown).await);
        let watch = shutdown.watch();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(serve_connection(stream, home.clone(), watch.clone()));
            }
        });
        region(server, "iad1", vec![peer], &shutdown).await
    });
    eventually("the holding queue is empty", || {
        let status = server.get(&format!("{HOLDING_ENVIRONMENT}/queues/fra1"))["status"].take();
        status["ready_count"] == "0" && status["leased_count"] == "0"
    });
    assert_receives(server, "keyed");
}

/// Asserts that one relocated message is visible, and acks it.
pub(super) fn assert_receives(server: &Server, name: &str) {
    let messages: Vec<Value> = eventually(&format!("{name} is visible"), || {
        let leased = server.post("topics/relocated:lease", &json!({"group": "readers", "max_messages": 10}));
        leased["messages"].as_array().filter(|messages| !messages.is_empty()).cloned()
    });
    let names: Vec<_> = messages.iter().map(|message| &message["event"]["data"]["name"]).collect();
    assert_eq!(names, [name], "{messages:?}");
    server.post("topics/relocated:ack", &json!({"group": "readers", "leases": [messages[0]["lease"]]}));
}
