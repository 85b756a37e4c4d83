//! Roles that may send, but not read, settle or cancel.

use millpond_rules::queue::QueueRow;
use millpond_store::StoreFactory as _;
use millpond_store_conformance::rows::queue;

use crate::failures::{DATABASE, sql, wait_for};
use crate::sql::{taken, with_job_queue};

const OTHER: &str = "orgs/a/projects/b/envs/c";
const SENDS: [&str; 8] = [
    "send('plain', '1')",
    "send_bytes('plain', 'x')",
    "send_batch('plain', array['1']::jsonb[])",
    "send_job('q', '1')",
    "send_jobs('q', '[{}]')",
    r#"send_flow('[{"ref": "a", "queue": "q"}]')"#,
    r#"create_job_batch('{"final_job": {"queue": "q"}}')"#,
    "publish_job('paid', '{}')",
];

#[test]
fn a_sender_can_only_send_and_only_to_its_environment() {
    let (cluster, factory, mut owner) = with_job_queue();
    owner.commit(|changes| changes.queues_put.push(QueueRow { name: "plain".into(), ..queue(2) }));
    factory.create_environment(OTHER).expect("it is created");
    let select = |from: &str| cluster.sql(DATABASE, &format!("set role app; select * from millpond.{from}"));
    let assert_refused = |from: &str, reason: &str| {
        let refused = select(from).expect_err(from);
        assert!(format!("{refused:#}").contains(reason), "{from}: {refused:#}");
    };
    sql(&cluster, "create role app; select millpond.grant_send('app')");
    for call in SENDS {
        select(call).expect(call);
    }
    assert_eq!(taken(&mut owner, 100).len(), SENDS.len());
    select("job_queue_uid('q')").expect("the SDKs call it");
    assert_refused("add_to_job_batch(gen_random_uuid(), '[]')", "there is no batch");
    for from in ["jobs", "messages", "intake", "cancel_all_jobs('q')", "grant_send('app')"] {
        assert_refused(from, "permission denied");
    }
    assert_refused(&format!(r#"send_job('q', '1', '{{"environment": "{OTHER}"}}')"#), "may not use");

    // This grants every function and view, but only for the other environment.
    sql(
        &cluster,
        &format!("select millpond.grant_access('app', '{OTHER}'), millpond.grant_send('app', '{OTHER}')"),
    );
    assert_refused("cancel_all_jobs('q')", "may not use");
    assert!(select("queues").expect("the view is granted").is_empty());

    sql(&cluster, "select millpond.revoke_access('app')");
    // As after loading a dump without privileges.
    sql(&cluster, "grant usage on type millpond.environment_1_send to public");
    for call in SENDS {
        assert_refused(call, "may not use");
    }
    factory.delete_environment(OTHER).expect("it is deleted");
    wait_for(&cluster, "count(*) = 1 from pg_type where typname ~ '^environment_[0-9]'");
}

#[test]
fn a_security_definer_trigger_sends_for_a_role_that_cannot_use_the_schema() {
    let (cluster, _factory, mut owner) = with_job_queue();
    sql(
        &cluster,
        "create role app; create table profile (id int); grant insert on profile to app; \
         create function welcome() returns trigger language plpgsql security definer set search_path = '' as \
         $$ begin perform millpond.send_job('q', to_jsonb(new)); return new; end $$; \
         create trigger welcome after insert on profile for each row execute function welcome(); \
         select millpond.grant_send('app'); revoke usage on schema millpond from app",
    );
    sql(&cluster, "set role app; insert into profile values (1)");
    cluster
        .sql(DATABASE, "set role app; select millpond.send_job('q', '1')")
        .expect_err("only the trigger may");
    assert_eq!(taken(&mut owner, 9).len(), 1);
}
