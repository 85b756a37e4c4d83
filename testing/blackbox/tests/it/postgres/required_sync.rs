//! `--require-sync` refuses sends while too few database standbys would confirm them.

use millpond_blackbox::client::{Client, Counts, event};
use millpond_blackbox::server::Launch;
use millpond_test_postgres::Cluster;
use serde_json::json;

use super::{LONG, QUEUE, SCHEMA, send, take, until};

fn set(primary: &Cluster, setting: &str) {
    primary.sql("postgres", &format!("alter system set {setting}")).expect("it is set");
    primary.sql("postgres", "select pg_reload_conf()").expect("it is reloaded");
}

fn wait_for_standbys(client: &mut Client, count: u64) {
    until(&json!(count), || Ok(client.call("GET", "/v1/servers", &[], None)?["synchronous_standbys"].take()));
}

#[test]
fn sends_need_a_synchronous_standby_and_acks_do_not() {
    let primary = Cluster::start().expect("PostgreSQL is installed");
    let _standby = primary.standby("standby", primary.port()).expect("it follows");
    let server = Launch::on_database(&primary.url("postgres"), SCHEMA).argument("--require-sync=1").start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is created");
    let refusal = |client: &mut Client| {
        client.send(QUEUE, &[event("x", "x")], None).expect_err("it is refused").code().to_owned()
    };
    assert_eq!(refusal(&mut client), "durability_lost", "the standby is asynchronous");

    set(&primary, "synchronous_standby_names = 'any 1 (standby, absent)'");
    wait_for_standbys(&mut client, 1);
    send(&mut client, "confirmed");

    set(&primary, "synchronous_commit = local");
    wait_for_standbys(&mut client, 0);
    assert_eq!(refusal(&mut client), "durability_lost", "commits do not wait for the standby");
    let held = take(&mut client, LONG).lease;
    let sends = json!({"sends": [{"queue": QUEUE, "events": [event("x", "x")]}]});
    let refused = client.call("POST", "/v1/queues/work:settle", &[], Some(&sends)).expect_err("it sends");
    assert_eq!(refused.code(), "durability_lost", "{refused:?}");
    assert!(client.ack(QUEUE, &[held]).expect("a response").is_empty());
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}

#[test]
fn a_role_that_cannot_see_the_standbys_is_refused_at_startup() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    cluster.sql("postgres", "create role app login").expect("it is created");
    let url = format!("postgres://app@127.0.0.1:{}/postgres", cluster.port());
    let refused = Launch::on_database(&url, SCHEMA).argument("--require-sync=1").run();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("grant it pg_read_all_stats"), "{said}");
    assert_eq!(refused.status.code(), Some(1));
}
