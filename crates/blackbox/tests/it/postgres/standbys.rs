//! Several servers on one schema: a standby forwards requests to the active server and takes over from it.

use millpond_blackbox::client::{CallError, Client, Counts, Lease, event};
use millpond_blackbox::http::{Connection, Request, Response};
use millpond_blackbox::server::{Launch, Server};
use millpond_test_wait::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{LONG, QUEUE, World, number, send, take, until};

const KEY: &str = "0123456789abcdef0123456789abcdef";
const OTHER: &str = "/v1/orgs/o/projects/p/envs/e";
const JSON: (&str, &str) = ("content-type", "application/json");

fn exchange(server: &Server, request: &Request<'_>) -> Response {
    server.client().exchange(request).expect("a response")
}

fn get(server: &Server, target: &str, headers: &[(&str, &str)]) -> Response {
    exchange(server, &Request { method: "GET", target, headers, body: &[] })
}

fn url(server: &Server) -> String {
    format!("http://{}", server.address())
}

/// Returns the URL and role of each server.
pub(super) fn roles(client: &mut Client) -> Result<Vec<(String, String)>, CallError> {
    let list = client.call("GET", "/v1/servers", &[], None)?;
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let servers = list["servers"].as_array().expect("a list").iter();
    Ok(servers.map(|server| (text(&server["url"]), text(&server["role"]))).collect())
}

fn wait_for_roles(client: &mut Client, expected: &[(&Server, &str)]) {
    let expected = expected.iter().map(|(server, role)| (url(server), (*role).to_owned())).collect();
    until(&expected, || roles(client));
}

#[test]
fn a_standby_forwards_requests_and_takes_over_when_the_active_server_stops() {
    let (world, first) = World::with_queue();
    let second = world.launch.start();
    let mut client = second.client();
    wait_for_roles(&mut client, &[(&first, "active"), (&second, "standby")]);
    send(&mut client, "held");
    let held = take(&mut client, LONG);
    assert_eq!(first.client().counts(QUEUE).expect("counts"), Counts { leased: 1, ..Counts::default() });
    for target in ["/healthz", "/readyz", "/ui/servers"] {
        assert_eq!([&first, &second].map(|server| get(server, target, &[]).status), [200; 2], "{target}");
    }
    let page = String::from_utf8(get(&second, "/ui/servers", &[]).body).expect("UTF-8");
    assert!(page.contains(&second.address().to_string()) && page.contains("Standby"), "{page}");

    first.stop();
    wait_for_roles(&mut client, &[(&second, "active")]);
    assert!(client.ack(QUEUE, &[held.lease]).expect("a response").is_empty(), "the lease survives");
    world.session().batch_execute("select millpond.send('work', '1')").expect("it is sent");
    assert_eq!(take(&mut client, LONG).event["data"], 1);
    second.stop();
    // A successor on another machine depends on this mark.
    let left = "select (select count(*) from millpond.server where process <> 'stopped') + count(*) from millpond.member";
    assert_eq!(number(&mut world.session(), left), 0);
}

#[test]
fn large_bodies_and_long_polls_pass_through_a_standby() {
    let (world, first) = World::with_queue();
    let second = world.launch.start();
    let mut client = second.client();
    let body: Vec<u8> = (0..3_000_000_u32).map(|index| index.to_le_bytes()[1]).collect();
    let headers = [
        ("content-type", "application/octet-stream"),
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "test"),
        ("ce-type", "large"),
    ];
    let upload = Request { method: "POST", target: "/v1/queues/work:send", headers: &headers, body: &body };
    assert_eq!(exchange(&second, &upload).status, 200);
    let Lease { message_id, generation, .. } = take(&mut client, LONG).lease;
    let download = get(
        &second,
        &format!("/v1/queues/work/messages/{message_id}/data?lease_generation={generation}"),
        &[],
    );
    assert!(download.body == body, "{} with {} bytes", download.status, download.body.len());

    let poll = || {
        let mut connection = Connection::open(second.address()).expect("it listens");
        let body = br#"{"wait": "20s", "visibility_timeout": "3600s"}"#;
        let request = Request { method: "POST", target: "/v1/queues/work:lease", headers: &[JSON], body };
        connection.send(&request).expect("it is written");
        second.wait_until_read(&connection);
        connection
    };
    let mut waiting = poll();
    send(&mut first.client(), "awaited");
    assert!(String::from_utf8_lossy(&waiting.receive().expect("a response").body).contains("awaited"));

    // A client that disconnects from the standby stops waiting on the active server too.
    let is_waiting = || {
        let metrics = String::from_utf8(get(&first, "/metrics", &[]).body).expect("UTF-8");
        metrics
            .lines()
            .any(|line| line.starts_with("millpond_environment_waiting_calls") && !line.ends_with(" 0"))
    };
    let abandoned = poll();
    eventually("the poll waits", is_waiting);
    drop(abandoned);
    eventually("the poll has ended", || !is_waiting());
}

#[test]
fn a_forwarded_request_has_only_the_rights_of_its_caller() {
    let mut world = World::new();
    world.launch = world.launch.clone().run_by(&["env", &format!("MILLPOND_ADMIN_KEY={KEY}")]);
    let (first, second) = (world.launch.start(), world.launch.start());
    let admin = format!("Bearer {KEY}");
    let admin = [("authorization", admin.as_str())];
    let mut client = second.client();
    let reader = client.call("POST", "/v1/keys", &admin, Some(&json!({"scopes": ["events:read"]})));
    let reader = format!("Bearer {}", reader.expect("a key")["secret"].as_str().expect("its secret"));
    let reader = [("authorization", reader.as_str())];
    let statuses = || {
        let requests = [
            ("/v1/queues", &[][..]),
            ("/v1/queues", &reader),
            ("/v1/servers", &reader),
            ("/v1/servers", &admin),
        ];
        requests.map(|(target, headers)| get(&second, target, headers).status)
    };
    assert_eq!(statuses(), [401, 200, 403, 200]);
    first.stop();
    eventually("the standby has taken over", || get(&second, "/v1/queues", &admin).status == 200);
    assert_eq!(statuses(), [401, 200, 403, 200]);
}

#[test]
fn a_server_refuses_forwarded_requests_that_it_should_not_get() {
    let directory = tempfile::tempdir().expect("a directory");
    let stranger = Launch::of(directory.path()).start();
    let world = World::new();
    let first = world.launch.clone().argument(&format!("--advertise={}", url(&stranger))).start();
    let second = world.launch.start();
    let refused = second.client().create_queue(QUEUE, json!({})).expect_err("it belongs to another store");
    assert_eq!(refused.code(), "storage_unavailable");
    assert_eq!(stranger.client().counts(QUEUE).expect_err("it was not created").code(), "queue_not_found");

    second.stop();
    first.stop();
    let _keyless = world.launch.start();
    let keyed = world.launch.clone().run_by(&["env", &format!("MILLPOND_ADMIN_KEY={KEY}")]).start();
    assert_eq!(get(&keyed, "/v1/queues", &[]).status, 421, "nobody would check the caller");
}

#[test]
fn a_frozen_server_is_replaced_despite_its_locks_and_then_stands_by() {
    let mut world = World::new();
    world.launch = world.launch.clone().argument("--runtime-cache=8388608");
    let (first, second) = (world.launch.start(), world.launch.start());
    let (mut old, mut new) = (first.client(), second.client());
    old.create_queue(QUEUE, json!({})).expect("the queue is created");
    old.call("POST", "/v1/orgs/o/projects/p/envs?env_id=e", &[], Some(&json!({}))).expect("it is created");
    assert_eq!(get(&first, &format!("{OTHER}/queues"), &[]).status, 200);
    let put = Request { method: "POST", target: "/v1/cache/k", headers: &[JSON], body: b"1" };
    assert_eq!(exchange(&first, &put).status, 200);
    assert_eq!(get(&second, "/v1/cache/k", &[]).status, 200);

    // Stands for a commit that the server was frozen in: a connection with its mark, which never times out.
    let mut stalled = world.session();
    let mark = "select pg_advisory_lock_shared(x'6d6c7064'::int, hashtext(id::text)) from millpond.server";
    stalled.batch_execute(mark).expect("it is marked");
    stalled.batch_execute("begin; select from millpond.environment for update").expect("it locks");
    first.signal(Signal::STOP);
    until(&1, || new.send(QUEUE, &[event("1", "1")], Some("once")).map(|ids| ids.len()));
    assert!(stalled.batch_execute("select").is_err(), "the connection was terminated");

    first.signal(Signal::CONT);
    wait_for_roles(&mut old, &[(&first, "standby"), (&second, "active")]);
    assert_eq!(old.counts(QUEUE).expect("counts"), Counts { ready: 1, ..Counts::default() });
    let mut session = world.session();
    let connections = format!(
        "select count(*) from pg_locks l join millpond.member m on l.objid = hashtext(m.id::text)::oid \
         where l.locktype = 'advisory' and m.url = '{}'",
        url(&first)
    );
    eventually("the former engine has gone", || number(&mut session, &connections) == 1);
    new.call("DELETE", OTHER, &[], None).expect("it is deleted");

    second.stop();
    wait_for_roles(&mut old, &[(&first, "active")]);
    assert_eq!(old.counts(QUEUE).expect("counts"), Counts { ready: 1, ..Counts::default() });
    assert_eq!(get(&first, &format!("{OTHER}/queues"), &[]).status, 404, "it stays deleted");
    assert_eq!(get(&first, "/v1/cache/k", &[]).status, 404, "the other server may have changed it");
}

#[test]
fn a_standby_migrates_the_schema_only_after_an_earlier_release_has_stopped() {
    let (world, first) = World::with_queue();
    send(&mut first.client(), "kept");
    first.stop();
    let mut session = world.session();
    let earlier = "drop table millpond.member; delete from millpond.migration where name = 'members'; \
                   update millpond.server set process = 'elsewhere', seen_at = clock_timestamp()";
    session.batch_execute(earlier).expect("the schema is as it was");
    let is_migrated = "select count(*) from millpond.migration where name = 'members'";
    let renew = "update millpond.server set seen_at = clock_timestamp() where process = 'elsewhere'";
    let standby = std::thread::scope(|scope| {
        let starting = scope.spawn(|| {
            let standby = world.launch.start();
            assert_eq!(["/healthz", "/readyz"].map(|target| get(&standby, target, &[]).status), [200, 503]);
            assert_eq!(number(&mut world.session(), is_migrated), 0);
            standby
        });
        eventually("the standby is checked", || {
            session.execute(renew, &[]).is_ok() && starting.is_finished()
        });
        starting.join().expect("it stands by")
    });
    session.batch_execute("update millpond.server set process = 'stopped'").expect("the release stops");
    wait_for_roles(&mut standby.client(), &[(&standby, "active")]);
    assert_eq!(take(&mut standby.client(), LONG).event["data"], "kept");
}
