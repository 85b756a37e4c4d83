//! Any server accepts any request, and forwards it to the owner of its environment.

use std::net::TcpListener;
use std::process::Command;

use millpond_blackbox::binary;
use millpond_blackbox::client::Lease;
use millpond_blackbox::http::{Connection, Request};
use millpond_blackbox::server::Launch;
use millpond_test_wait::eventually;
use serde_json::json;

use super::group::{
    ADMIN, DEFAULT, JSON, create_environment_on, exchange, get, keyed, list, owns, post, settle, start,
    start_pair, url,
};
use super::{LONG, QUEUE, World, number, send, take};

#[test]
fn large_bodies_and_long_polls_pass_through_another_server() {
    let world = World::new();
    let [first, second] = start_pair(&world.launch);
    let mut client = second.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is created");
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

    // A client that disconnects stops waiting on the owner too.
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
fn a_forwarded_fetch_says_whether_its_worker_replays_failed_steps() {
    let world = World::new();
    let [_owner, other] = start_pair(&world.launch);
    let call = |target: &str, headers: &[_], body| {
        other.client().call("POST", &format!("/v1/jobQueues{target}"), headers, Some(&body)).expect(target)
    };
    call("?queue_id=q", &[], json!({}));
    call("/q:send", &[], json!({"jobs": [{}]}));
    let job = call("/q:fetch", &[], json!({}))["jobs"][0].take();
    let step =
        json!({"id": job["id"], "lease_generation": job["lease_generation"], "name": "pay", "error": 1});
    call("/q:step", &[], json!({"steps": [step]}));
    call("/q:release", &[], json!({"jobs": [{"id": job["id"]}]}));
    assert_eq!(call("/q:fetch", &[], json!({}))["jobs"], json!([]));
    assert_eq!(call("/q:fetch", &[("millpond-steps", "2")], json!({}))["jobs"][0]["id"], job["id"]);
}

#[test]
fn a_step_wait_is_declined_if_only_the_forwarding_server_is_short_of_connections() {
    let world = World::new();
    let [_owner, other] = start_pair(&world.launch.clone().argument("--max-client-connections=100"));
    let call = |target: &str, body| {
        other.client().call("POST", &format!("/v1/jobQueues{target}"), &[], Some(&body)).expect(target)
    };
    call("?queue_id=q", json!({}));
    call("/q:send", json!({"jobs": [{}]}));
    let job = call("/q:fetch", json!({}))["jobs"][0].take();
    let (id, lease) = (&job["id"], &job["lease_generation"]);
    call("/q:step", json!({"steps": [{"id": id, "lease_generation": lease, "kind": "wait", "name": "go"}]}));
    let read = json!({"id": id, "lease_generation": lease, "name": "go", "number": 0});
    assert!(call("/q:step", json!({"steps": [read], "wait": "0.01s"}))["wait_declined"].is_null());

    let _idle: Vec<_> = (0..25).map(|_| Connection::open(other.address()).expect("it listens")).collect();
    let body = json!({"steps": [read], "wait": "20s"}).to_string();
    let wait =
        Request { method: "POST", target: "/v1/jobQueues/q:step", headers: &[JSON], body: body.as_bytes() };
    let response = exchange(&other, &wait);
    assert!(String::from_utf8_lossy(&response.body).contains(r#""wait_declined":true"#));
    assert_eq!(response.header("connection"), Some("close"));
}

#[test]
fn a_forwarded_request_has_only_the_rights_of_its_caller() {
    let world = World::new();
    let servers: [_; 2] = start(&keyed(&world.launch));
    let [near, far] = [0, 1].map(|index| create_environment_on(&servers[index]));
    let key = post(&servers[1], "/v1/keys", json!({"scopes": ["events:read"], "parent": far}));
    let reader = format!("Bearer {}", key["secret"].as_str().expect("its secret"));
    let reader = [("authorization", reader.as_str())];
    let (own, foreign) = (format!("/v1/{far}/queues/work"), format!("/v1/{near}/queues/work"));
    for server in &servers {
        let requests = [
            // A key that another server has just created, whose short paths address its own environment.
            ("/v1/queues/work", &reader[..]),
            (&own, &reader),
            (&own, &[]),
            (&foreign, &reader),
            (&foreign, &ADMIN),
            ("/v1/servers", &reader),
        ];
        assert_eq!(
            requests.map(|(target, headers)| get(server, target, headers).status),
            [200, 200, 401, 404, 200, 403]
        );
        let purge = Request { method: "DELETE", target: &own, headers: &reader, body: &[] };
        assert_eq!(exchange(server, &purge).status, 403);
    }
    post(&servers[0], &format!("/v1/keys/{}:revoke", key["key_id"].as_str().expect("its ID")), json!({}));
    assert_eq!(get(&servers[0], &own, &reader).status, 401);
    eventually("the other server refuses it too", || get(&servers[1], &own, &reader).status == 401);
}

#[test]
fn a_server_with_an_unusable_address_is_reached_through_the_relay() {
    let directory = tempfile::tempdir().expect("a directory");
    let stranger = Launch::of(&directory.path().join("data")).start();
    let [closing, silent] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [closing_url, silent_url] =
        [&closing, &silent].map(|own| format!("http://{}", own.local_addr().expect("its address")));
    std::thread::spawn(move || closing.incoming().for_each(drop));
    let world = World::new();
    let log = directory.path().join("log").display().to_string();
    let logged = world.launch.clone().run_by(&["sh", "-c", r#"exec "$@" 2> "$0""#, &log]);
    let near = logged.argument("--advertise=127.0.0.1").start();
    let urls = [url(&stranger), closing_url, silent_url];
    let far = urls.each_ref().map(|url| world.launch.clone().argument(&format!("--advertise={url}")).start());
    settle(far.iter().chain([&near]));
    for (server, advertised) in far.iter().zip(&urls) {
        let is_owner = |number: &u32| {
            let list =
                list(&mut near.client(), &format!("orgs/o/projects/p/envs/e{number}")).expect("the list");
            let mut servers = list["servers"].as_array().expect("a list").iter();
            servers.any(|own| own["url"] == **advertised && own["server_id"] == list["owner_id"])
        };
        let number = (0..).find(is_owner).expect("it owns some");
        post(server, &format!("/v1/orgs/o/projects/p/envs?env_id=e{number}"), json!({}));
        let queues = format!("/v1/orgs/o/projects/p/envs/e{number}/queues");
        post(&near, &format!("{queues}?queue_id=work"), json!({}));
        assert_eq!(get(server, &format!("{queues}/work"), &[]).status, 200);
        eventually("the server has warned", || {
            assert_eq!(get(&near, &queues, &[]).status, 200);
            let log = std::fs::read_to_string(&log).expect("the log");
            log.lines().any(|line| line.contains(advertised) && line.contains("through the database"))
        });
    }
    create_environment_on(&near);
}

#[test]
fn a_server_refuses_forwarded_requests_that_it_should_not_get() {
    let world = World::new();
    let second = world.launch.start();
    assert_eq!(get(&second, "/v1/queues", &[("millpond-forwarded-to", "another")]).status, 503);

    let keyed = keyed(&world.launch).start();
    settle([&second, &keyed]);
    let name = create_environment_on(&second);
    assert_eq!(
        get(&keyed, &format!("/v1/{name}/queues"), &ADMIN).status,
        421,
        "nobody would check a push token"
    );
}

#[test]
fn a_loopback_address_cannot_join_a_server_on_another_machine() {
    let world = World::new();
    let _first = world.launch.start();
    let mut session = world.session();
    session.batch_execute("update millpond.server set process = 'other boot 1 1'").expect("it is moved");
    let refused = world.launch.run();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot advertise loopback"), "{refused:?}");
    assert_eq!(number(&mut session, "select count(*) from millpond.server"), 1);
}

#[test]
fn requests_are_forwarded_over_tls() {
    let directory = tempfile::tempdir().expect("a directory");
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
                   -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
    let created = Command::new("openssl").args(request.split(' ')).current_dir(&directory).output();
    assert!(created.expect("openssl runs").status.success());
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| directory.path().join(name).display().to_string());
    let world = World::new();
    let launch = world.launch.clone().argument(&format!("--ca-file={cert}"));
    let plain = launch.start();
    let secure = launch.argument(&format!("--tls-cert={cert}")).argument(&format!("--tls-key={key}")).start();
    eventually("both are listed", || {
        list(&mut plain.client(), DEFAULT).expect("the list")["servers"][1]["state"] == "active"
    });
    let number = (0..).find(|number| !owns(&plain, &format!("orgs/o/projects/p/envs/e{number}")));
    let id = format!("e{}", number.expect("the other owns some"));
    post(&plain, &format!("/v1/orgs/o/projects/p/envs?env_id={id}"), json!({}));
    let name = format!("orgs/o/projects/p/envs/{id}");
    post(&plain, &format!("/v1/{name}/queues?queue_id=work"), json!({}));
    let mut show = Command::new(binary::millpond());
    show.args([
        "queue",
        "show",
        &format!("{name}/queues/work"),
        "--server",
        &format!("https://{}", secure.address()),
    ]);
    let shown = show.env("MILLPOND_CA_FILE", &cert).output().expect("it runs");
    assert!(shown.status.success(), "{shown:?}");
}
