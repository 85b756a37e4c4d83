//! Support for tests with several servers on one schema.

use millpond_blackbox::client::{Called, Client};
use millpond_blackbox::http::{Request, Response};
use millpond_blackbox::server::{Launch, Server};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::until;

pub(super) const KEY: &str = "0123456789abcdef0123456789abcdef";
/// Servers without keys ignore it.
pub(super) const ADMIN: [(&str, &str); 1] = [("authorization", "Bearer 0123456789abcdef0123456789abcdef")];
pub(super) const JSON: (&str, &str) = ("content-type", "application/json");
pub(super) const DEFAULT: &str = "orgs/default/projects/default/envs/default";

pub(super) fn keyed(launch: &Launch) -> Launch {
    launch.clone().run_by(&["env", &format!("MILLPOND_ADMIN_KEY={KEY}")])
}

pub(super) fn exchange(server: &Server, request: &Request<'_>) -> Response {
    server.client().exchange(request).expect("a response")
}

pub(super) fn get(server: &Server, target: &str, headers: &[(&str, &str)]) -> Response {
    exchange(server, &Request { method: "GET", target, headers, body: &[] })
}

#[track_caller]
pub(super) fn post(server: &Server, target: &str, body: Value) -> Value {
    server.client().call("POST", target, &ADMIN, Some(&body)).expect(target)
}

pub(super) fn url(server: &Server) -> String {
    format!("http://{}", server.address())
}

pub(super) fn list(client: &mut Client, environment: &str) -> Called<Value> {
    client.call("GET", &format!("/v1/servers?environment={environment}"), &ADMIN, None)
}

/// Waits until each of `servers` lists exactly that many, all of them active.
pub(super) fn settle<'a>(servers: impl IntoIterator<Item = &'a Server>) {
    let servers: Vec<_> = servers.into_iter().collect();
    for server in &servers {
        until(&vec![json!("active"); servers.len()], || {
            let list = list(&mut server.client(), DEFAULT)?;
            Ok(list["servers"].as_array().expect("a list").iter().map(|one| one["state"].clone()).collect())
        });
    }
}

pub(super) fn start<const N: usize>(launch: &Launch) -> [Server; N] {
    let servers = std::array::from_fn(|_| launch.start());
    settle(&servers);
    servers
}

/// Returns whether `server` names itself as the environment's owner.
pub(super) fn owns(server: &Server, environment: &str) -> bool {
    let list = list(&mut server.client(), environment).expect("the list");
    let is_owner = |entry: &Value| entry["url"] == url(server) && entry["server_id"] == list["owner_id"];
    list["servers"].as_array().expect("a list").iter().any(is_owner)
}

/// Returns the position of the environment's owner.
pub(super) fn owner(servers: &[Server], environment: &str) -> usize {
    let mut found = None;
    eventually("the environment has an owner", || {
        found = servers.iter().position(|server| owns(server, environment));
        found.is_some()
    });
    found.expect("it was waited for")
}

/// Starts two servers, and returns the owner of the default environment first.
pub(super) fn start_pair(launch: &Launch) -> [Server; 2] {
    let mut servers = start(launch);
    let first = owner(&servers, DEFAULT);
    servers.swap(0, first);
    servers
}

/// Creates an environment that `server` owns, with a queue `work`, and returns its name.
pub(super) fn create_environment_on(server: &Server) -> String {
    let name = |number| format!("orgs/o/projects/p/envs/e{number}");
    let number = (0..).find(|number| owns(server, &name(*number))).expect("it owns some");
    post(server, &format!("/v1/orgs/o/projects/p/envs?env_id=e{number}"), json!({}));
    post(server, &format!("/v1/{}/queues?queue_id=work", name(number)), json!({}));
    name(number)
}
