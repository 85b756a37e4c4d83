//! Roles, in a new schema and in one that a release created.

use std::process::Command;

use millpond_test_postgres::Cluster;
use serde_json::json;

use super::{ID, Session, World, text};

const OTHER: &str = "orgs/default/projects/default/envs/other";
const VIEWS: [&str; 9] = [
    "environments",
    "job_queues",
    "jobs",
    "job_schedules",
    "limits",
    "pg_boss_job",
    "pg_boss_queue",
    "pg_boss_schedule",
    "queue_statistics",
];

/// Returns a valid call of each function, with these options.
fn calls(options: &str) -> Vec<String> {
    let fenced = format!(r#"options => '{options}'::jsonb || '{{"retry_count": 0}}'"#);
    let settles = ["complete_job", "fail_job", "touch_job", "delete_job"]
        .map(|name| format!("{name}('q', '{ID}', {fenced})"));
    let others = [
        format!("send_job('q', '1', '{options}')"),
        format!("send_jobs('q', '[{{}}]', '{options}')"),
        format!(r#"send_flow('[{{"ref": "a", "queue": "q"}}]', '{options}')"#),
        format!(
            r#"add_to_job_batch(millpond.create_job_batch('{{"final_job": {{"queue": "q"}}}}', '{options}'), '[]', '{options}')"#
        ),
        format!("publish_job('e', '{{}}', '{options}')"),
        format!("cancel_job('q', '{ID}', '{options}')"),
        format!("cancel_all_jobs('q', '{options}')"),
        format!("job_queue_uid('q', '{options}')"),
    ];
    settles.into_iter().chain(others).map(|call| format!("select millpond.{call}")).collect()
}

/// Puts a row into each view.
fn fill(world: &mut World, prefix: &str) {
    world.put(&format!("{prefix}limits/model"), &json!({"max": 1, "per": "1s"}));
    world.post(&format!("{prefix}jobQueues/q:send"), &json!({"jobs": [{"data": 1}]}));
    world.post(
        &format!("{prefix}jobQueues/q:schedule"),
        &json!({"expression": "0 3 29 2 *", "job": {"data": 1}}),
    );
    world.post(&format!("{prefix}jobs:supervise"), &json!({"sample": true}));
}

/// Asserts that a role can use every function and view, and sees only the default environment.
#[track_caller]
fn assert_granted(role: &mut Session) {
    calls("{}").iter().for_each(|call| _ = role.run(call));
    for view in VIEWS {
        let seen = role.run(&format!("select distinct to_json(v) ->> 'environment' from millpond.{view} v"));
        assert_eq!(seen, ["orgs/default/projects/default/envs/default"], "{view}");
    }
}

#[test]
fn a_role_uses_only_the_environments_that_it_was_granted() {
    let mut world = World::new();
    world.post("orgs/default/projects/default/envs?env_id=other", &json!({}));
    world.post(&format!("{OTHER}/jobQueues?queue_id=q"), &json!({}));
    fill(&mut world, "");
    fill(&mut world, &format!("{OTHER}/"));
    world.sql.run("create role app login; select millpond.grant_access('app')");
    let (mut app, other) = (Session::of(&world.cluster, "app"), json!({"environment": OTHER}).to_string());
    assert_granted(&mut app);
    for call in calls(&other) {
        assert!(app.error(&call).starts_with("42501 role app may not use environment"), "{call}");
    }

    world.sql.run(&format!("select millpond.grant_access('app', '{OTHER}'), millpond.revoke_access('app')"));
    calls("{}").iter().for_each(|call| assert!(app.error(call).starts_with("42501"), "{call}"));
    calls(&other).iter().for_each(|call| _ = app.run(call));
    world.applied();
    assert_eq!(app.run("select environment from millpond.jobs"), [OTHER; 5]);
}

/// Deletes the push targets of a release's dump, because any program on this machine could be listening there.
fn remove_addresses(owner: &mut Session) {
    owner.run("delete from millpond.trigger");
    for table in owner.run("select tablename from pg_tables where schemaname = 'millpond'") {
        let rows = owner.run(&format!("select t::text from millpond.{table} t where t::text like '%://%'"));
        assert!(rows.is_empty(), "{table} has an address: {rows:?}");
    }
}

#[test]
fn an_upgrade_grants_the_new_objects_only_to_roles_that_had_access() {
    let (cluster, release) =
        (Cluster::start().expect("PostgreSQL is installed"), tempfile::tempdir().expect("a directory"));
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../compat/fixtures/09e60e5/stored.tar.gz");
    let unpacked = Command::new("tar").args(["-xzf", archive, "dump.sql"]).current_dir(&release).status();
    assert!(unpacked.expect("tar runs").success());
    cluster.load_file("postgres", &release.path().join("dump.sql")).expect("the dump loads");
    let mut owner = Session::of(&cluster, "postgres");
    assert_eq!(owner.value("select max(number) from millpond.migration"), "3");
    remove_addresses(&mut owner);
    owner.run(
        "create role app login; create role report; select millpond.grant_access('app'); \
         alter default privileges grant all on functions to app, report; \
         alter default privileges grant all on tables to app, report; grant select on millpond.stats to report",
    );

    let mut world = World::on(cluster);
    fill(&mut world, "");
    let mut app = Session::of(&world.cluster, "app");
    assert_granted(&mut app);
    // Those calls have cancelled every earlier job.
    app.run("select millpond.send_job('q', '2')");
    let id = text(&world.fetch("q")["id"]);
    assert_eq!(
        app.value(&format!(r#"select millpond.complete_job('q', '{id}', '7', '{{"retry_count": 0}}')"#)),
        "t"
    );
    assert_eq!(world.job("q", &id)["output"], 7);

    let functions = |role: &str| {
        format!(
            "select count(*) from pg_proc where pronamespace = 'millpond'::regnamespace \
             and has_function_privilege('{role}', oid, 'execute')"
        )
    };
    assert_eq!(owner.value(&functions("report")), "0");
    assert_eq!(
        owner.value(&functions("app")),
        owner.value("select cardinality(millpond.public_functions())")
    );
    let readable = "select relname from pg_class where relnamespace = 'millpond'::regnamespace and relkind in ('r', 'v') \
                    and has_table_privilege('report', oid, 'select')";
    assert_eq!(owner.run(readable), ["stats"]);
    assert!(app.error("select from millpond.allowed_queues").starts_with("42501"));
}
