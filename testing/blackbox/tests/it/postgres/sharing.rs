//! Several servers on one schema divide its environments, and hand them over as servers come and go.

use millpond_blackbox::client::{Counts, event};
use millpond_blackbox::http::Request;
use millpond_blackbox::server::Server;
use millpond_test_wait::eventually;
use rustix::process::Signal;
use serde_json::json;

use super::group::{
    DEFAULT, JSON, create_environment_on, exchange, get, list, owns, post, settle, start, start_pair, url,
};
use super::{LONG, QUEUE, World, number, send, take, until};

fn metrics(server: &Server) -> String {
    String::from_utf8(get(server, "/metrics", &[]).body).expect("UTF-8")
}

#[test]
fn each_environment_has_one_owner_and_is_served_through_every_server() {
    let world = World::new();
    let servers: [_; 3] = start(&world.launch);
    let names = servers.each_ref().map(create_environment_on);
    for (index, name) in names.iter().enumerate() {
        for server in &servers {
            post(server, &format!("/v1/{name}/queues/work:send"), json!({"events": [event("1", "1")]}));
        }
        let sql = format!(r#"select millpond.send('work', '1', '{{"environment": "{name}"}}')"#);
        world.session().batch_execute(&sql).expect("it is sent");
        let leased = post(
            &servers[0],
            &format!("/v1/{name}/queues/work:lease"),
            json!({"min_messages": 4, "max_messages": 10, "wait": "20s"}),
        );
        assert_eq!(leased["messages"].as_array().map(Vec::len), Some(4));
        let is_open = servers.each_ref().map(|server| metrics(server).contains(&format!("\"{name}\"")));
        assert_eq!(is_open, [0, 1, 2].map(|other| other == index), "{name}");
    }
    for server in &servers {
        assert_eq!(["/healthz", "/readyz"].map(|target| get(server, target, &[]).status), [200; 2]);
        for name in &names {
            let page = format!(
                "/ui/queues/work?env={}",
                name.replace("orgs/", "").replace("projects/", "").replace("envs/", "")
            );
            assert_eq!(get(server, &page, &[]).status, 200, "{page}");
        }
    }
    let page = String::from_utf8(get(&servers[0], "/ui/servers", &[]).body).expect("UTF-8");
    assert!(
        servers.iter().all(|server| page.contains(&server.address().to_string())) && page.contains(" owns "),
        "{page}"
    );
}

#[test]
fn a_viewer_follows_a_job_through_another_server_and_a_handover() {
    let world = World::new();
    let [owner, other] = start_pair(&world.launch);
    post(&owner, "/v1/jobQueues?queue_id=chat", json!({}));
    post(&owner, "/v1/jobQueues/chat:send", json!({"jobs": [{}]}));
    let job = post(&owner, "/v1/jobQueues/chat:fetch", json!({}))["jobs"][0].take();
    let mut request = json!({"jobs": [{"queue": "chat", "id": job["id"]}], "wait": "20s"});
    let mut next_event = || {
        let event = post(&other, "/v1/jobs:follow", request.clone())["jobs"][0]["events"][0].take();
        request["jobs"][0]["after"] = event["id"].clone();
        event
    };
    assert_eq!(next_event()["state"], "active");
    let mut report = json!({"id": job["id"], "lease_generation": job["lease_generation"], "number": 1});
    report["chunks"] = json!([{"data": "before"}, {"data": "after"}]);
    post(&other, "/v1/jobQueues/chat:report", report);
    assert_eq!(next_event()["data"], "before");
    owner.stop();
    settle([&other]);
    assert_eq!(next_event()["data"], "after");
}

#[test]
fn a_new_server_takes_its_share_with_the_leases_and_gives_it_back() {
    let world = World::new();
    let first = world.launch.start();
    // All of these land on one server with a probability of 2 to the power of -39.
    let queues: Vec<_> =
        (0..40).map(|number| format!("/v1/orgs/o/projects/p/envs/e{number}/queues")).collect();
    let lease = |(number, queues): (usize, &String)| {
        post(&first, &format!("/v1/orgs/o/projects/p/envs?env_id=e{number}"), json!({}));
        post(&first, &format!("{queues}?queue_id=work"), json!({}));
        post(&first, &format!("{queues}/work:send"), json!({"events": [event("1", "1")]}));
        let leased = post(&first, &format!("{queues}/work:lease"), json!({"visibility_timeout": "3600s"}));
        leased["messages"][0]["lease"].clone()
    };
    let leases: Vec<_> = queues.iter().enumerate().map(lease).collect();

    let second = world.launch.start();
    settle([&first, &second]);
    for (queues, lease) in queues.iter().zip(&leases) {
        let acked = post(&first, &format!("{queues}/work:ack"), json!({"leases": [lease]}));
        assert_eq!(acked["stale_leases"], json!([]));
    }
    eventually("both have environments open", || {
        let list = list(&mut first.client(), DEFAULT).expect("the list");
        (0..2).all(|index| list["servers"][index]["open_environments"].as_u64() > Some(0))
    });

    // The first server has seen this environment, and must not bring it back.
    let name = |queues: &str| queues["/v1/".len()..queues.len() - "/queues".len()].to_owned();
    let deleted = queues.iter().find(|queues| owns(&second, &name(queues))).expect("it owns some");
    first
        .client()
        .call("DELETE", &format!("/v1/{}?force=true", name(deleted)), &[], None)
        .expect("it is deleted");
    eventually("its rows are removed", || {
        number(&mut world.session(), "select count(*) from millpond.queue") == 39
    });
    second.stop();
    for queues in &queues {
        assert_eq!(
            get(&first, &format!("{queues}/work"), &[]).status,
            if queues == deleted { 404 } else { 200 }
        );
    }
    first.stop();
    // A successor on another machine depends on this mark.
    assert_eq!(
        number(&mut world.session(), "select count(*) from millpond.server where process <> 'stopped'"),
        0
    );
}

#[test]
fn a_frozen_server_is_replaced_despite_its_locks_and_then_rejoins() {
    let world = World::new();
    let [first, second] = start_pair(&world.launch.clone().argument("--runtime-cache=8388608"));
    let (mut old, mut new) = (first.client(), second.client());
    old.create_queue(QUEUE, json!({})).expect("the queue is created");
    let other = create_environment_on(&first);
    let put = Request { method: "POST", target: "/v1/cache/k", headers: &[JSON], body: b"1" };
    assert_eq!(exchange(&first, &put).status, 200);
    assert_eq!(get(&second, "/v1/cache/k", &[]).status, 200);

    // Simulates a commit in which the server froze: a connection with its mark that never times out.
    let mut stalled = world.session();
    let mark = format!(
        "select pg_advisory_lock_shared(x'6d6c7064'::int, hashtext(id::text)) from millpond.server where url = '{}'",
        url(&first)
    );
    stalled.batch_execute(&mark).expect("it is marked");
    stalled.batch_execute("begin; select from millpond.environment for update").expect("it locks");
    first.signal(Signal::STOP);
    until(&1, || new.send(QUEUE, &[event("1", "1")], Some("once")).map(|ids| ids.len()));
    assert!(stalled.batch_execute("select").is_err(), "the connection was terminated");
    new.call("DELETE", &format!("/v1/{other}?force=true"), &[], None).expect("it is deleted");

    first.signal(Signal::CONT);
    settle([&second, &first]);
    eventually("it has its share again", || !owns(&second, DEFAULT) && owns(&first, DEFAULT));
    until(&Counts { ready: 1, ..Counts::default() }, || new.counts(QUEUE));
    eventually("it stays deleted", || get(&first, &format!("/v1/{other}/queues"), &[]).status == 404);
    assert_eq!(number(&mut world.session(), "select count(*) from millpond.environment"), 1);
    assert_eq!(get(&first, "/v1/cache/k", &[]).status, 404, "the other server may have changed it");
}

/// Drops what the migrations from the relay's on have created. Object IDs increase, and the relay's table comes first.
/// The names are collected before the first drop, because an object that a cascade has dropped has no name.
const DROP_LATER_OBJECTS: &str = "do $$ declare first oid := 'millpond.relay_server'::regclass; one text; begin \
    foreach one in array array(select format('%s if exists %s', \
    case relkind when 'v' then 'view' when 'i' then 'index' else 'table' end, oid::regclass) \
    from pg_class where relnamespace = 'millpond'::regnamespace and oid >= first \
    and oid not in (select conindid from pg_constraint) \
    union all select 'function if exists ' || oid::regprocedure from pg_proc \
    where pronamespace = 'millpond'::regnamespace and oid > first) \
    loop execute 'drop ' || one || ' cascade'; end loop; end $$";
const DROP_JOB_COLUMNS: &str = "alter table millpond.message drop job_id cascade, drop job_queue, drop job_order; \
    alter table millpond.delivery drop listed cascade, drop job_id cascade, drop job cascade, drop start_at cascade, \
    drop keep_until cascade, drop turn cascade";

#[test]
fn a_server_forwards_to_an_earlier_version_and_migrates_only_after_that_has_stopped() {
    let (world, earlier) = World::with_queue();
    let mut session = world.session();
    let forget = "delete from millpond.migration where number >= 9";
    session.batch_execute(forget).expect("the schema seems to need a migration");
    let later = world.launch.start();
    send(&mut later.client(), "kept");
    assert_eq!(get(&later, "/readyz", &[]).status, 200);
    assert_eq!(number(&mut session, "select count(*) from millpond.server"), 1);

    // The migrations can run again once what they added is gone. Without its columns the row is that of release 0.1.0.
    earlier.signal(Signal::STOP);
    session.batch_execute(DROP_LATER_OBJECTS).expect("they are dropped");
    session.batch_execute(DROP_JOB_COLUMNS).expect("they are dropped");
    session.batch_execute("drop view millpond.job_queues").expect("its later columns are dropped");
    // The other views went with those columns.
    let views = include_str!("../../../../../crates/store-postgres/migrations/0003_views.sql");
    let jobs = include_str!("../../../../../crates/store-postgres/migrations/0005_jobs.sql");
    for (released, name) in
        [(views, "messages"), (views, "dead_letters"), (jobs, "jobs"), (jobs, "job_queues")]
    {
        let start = format!("create view {name} ");
        let view = released.split(";\n").find(|sql| sql.contains(&start)).expect("it is there");
        session.batch_execute(&format!("set search_path = millpond; {view}")).expect("it is created");
    }
    let columns = ["url", "version", "term", "yielded_to", "open_environments", "restored_timeline"];
    let drops = columns.map(|column| format!("drop column {column}")).join(", ");
    let renew = "update millpond.server set process = 'elsewhere', seen_at = clock_timestamp()";
    session.batch_execute(&format!("alter table millpond.server {drops}; {renew}")).expect("it is as it was");
    earlier.kill();
    eventually("it is not ready", || {
        session.batch_execute(renew).is_ok() && get(&later, "/readyz", &[]).status == 503
    });
    assert_eq!(get(&later, "/healthz", &[]).status, 200);
    session.batch_execute("update millpond.server set process = 'stopped'").expect("the release stops");
    settle([&later]);
    assert_eq!(take(&mut later.client(), LONG).event["data"], "kept");
}
