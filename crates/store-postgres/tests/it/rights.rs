//! Access control in SQL, and its resistance to privilege escalation.

use millpond_rules::queue::QueueRow;
use millpond_store::StoreErrorKind;
use millpond_store_conformance::rows::{ENVIRONMENT, Owner, delivery, insert, queue};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_test_postgres::Cluster;

use crate::factory;
use crate::sql::{DEFAULT, taken};

const EVIL: &str = "create role evil login; grant create on database postgres to evil";

/// PostgreSQL runs an index's functions as the table's owner, whatever the session user. That includes
/// automatic maintenance, which runs as a superuser.
#[test]
fn maintenance_of_a_roles_table_does_not_escalate_its_privileges() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let (_factory, mut owners) = environments(&cluster);
    owners.iter_mut().for_each(|owner| owner.commit(|changes| insert(changes, delivery(1))));
    let sql = |text: &str| cluster.sql("postgres", text);
    sql(&format!("{EVIL}; select millpond.grant_access('evil')")).expect("the owner may");
    let send = format!("perform millpond.send('q', '1', '{{\"environment\": \"{ENVIRONMENT}\"}}')");
    let planted = format!(
        "set role evil; create schema evil; create table evil.loot (environment text); create table evil.plain (number integer); \
         create function evil.take(number integer) returns integer language plpgsql immutable as $$ begin \
         if session_user = 'postgres' and current_setting('role') = 'none' then \
         perform evil.read(); begin {send}; exception when others then null; end; \
         begin perform millpond.send('q', '2'); exception when others then null; end; end if; return number; end $$; \
         create function evil.read() returns void language sql volatile as \
         'insert into evil.loot select environment from millpond.messages'; \
         create index on evil.plain (evil.take(number)); insert into evil.plain select generate_series(1, 9)"
    );
    sql(&planted).expect("it is their own schema");
    for upkeep in ["analyze evil.plain", "reindex table evil.plain"] {
        sql("delete from evil.loot").expect("it is emptied");
        sql(upkeep).expect(upkeep);
        let loot = sql("select distinct environment from evil.loot").expect("it can be read");
        assert_eq!(loot, [[Some(DEFAULT.to_owned())]], "{upkeep}: what evil may read by itself");
    }
    for owner in &mut owners {
        assert!(taken(owner, 9).is_empty(), "nothing was sent in the name of who logged in");
    }
}

/// The schema's owner could replace the functions that run with the server's privileges.
#[test]
fn a_schema_in_which_others_may_change_functions_is_refused() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let sql = |text: &str| cluster.sql("postgres", text).expect(text);
    let open = |url: &str| PostgresFactory::open(url, PostgresSettings::default());
    let refused = |part: &str| {
        let refused = open(&cluster.url("postgres")).expect_err(part);
        assert_eq!(refused.kind, StoreErrorKind::Unavailable, "{refused}");
        assert!(refused.to_string().contains(part), "{refused}");
        let made = sql("select count(*) from pg_class where relnamespace = 'millpond'::regnamespace");
        assert_eq!(made, [[Some("0".to_owned())]], "nothing was made");
    };
    sql(&format!("{EVIL}; set role evil; create schema millpond"));
    refused("belongs to role evil");
    sql("alter schema millpond owner to postgres; grant all on schema millpond to public");
    refused("everybody");
    sql(
        "grant create on schema millpond to evil; revoke all on schema millpond from public; set role evil; \
         create function millpond.octet_length(name) returns integer language sql as 'select 1'",
    );
    refused("evil");
    sql("revoke all on schema millpond from evil");
    let planted = "select count(*) from pg_proc where pronamespace = 'millpond'::regnamespace";
    assert_eq!(sql(planted), [[Some("1".to_owned())]]);
    assert!(open(&cluster.url("postgres")).is_err(), "what was planted is there still");
    sql("drop function millpond.octet_length(name)");
    drop(open(&cluster.url("postgres")).expect("it is the server's own"));
    sql("grant create on schema millpond to evil");
    assert!(open(&cluster.url("postgres")).is_err(), "also once it is in use");
}

/// A session keeps the name from `set role`, which another role may have taken since.
#[test]
fn a_renamed_role_does_not_act_as_the_role_that_took_its_name() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _environments = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text).expect(text);
    sql("create role team; create role bob login in role team; select millpond.grant_access('team')");
    let url = cluster.url("postgres").replace("postgres@", "bob@");
    let mut session = postgres::Client::connect(&url, postgres::NoTls).expect("bob may log in");
    session.batch_execute("set role team; select millpond.send('q', '1')").expect("the team may");
    sql("alter role team rename to before");
    let refused = session.batch_execute("select millpond.send('q', '1')").expect_err("nobody has that name");
    assert_eq!(refused.code().map(postgres::error::SqlState::code), Some("42501"), "{refused:?}");
    sql("create role team");
    sql(&format!("select millpond.grant_access('team', '{ENVIRONMENT}')"));
    let shown =
        session.query("select distinct environment from millpond.queues", &[]).expect("it is granted");
    assert_eq!(shown.iter().map(|row| row.get(0)).collect::<Vec<String>>(), [DEFAULT]);
    let send = format!("select millpond.send('q', '1', '{{\"environment\": \"{ENVIRONMENT}\"}}')");
    let refused = session.batch_execute(&send).expect_err("bob is not in that team");
    assert_eq!(refused.code().map(postgres::error::SqlState::code), Some("42501"), "{refused:?}");
    session.batch_execute("set role before; select millpond.send('q', '1')").expect("it is the same role");
}

/// Creates two environments with a queue `q` each, the default one first.
fn environments(cluster: &Cluster) -> (PostgresFactory, [Owner; 2]) {
    let factory = factory(&cluster.url("postgres"));
    let owners = [DEFAULT, ENVIRONMENT].map(|name| {
        let mut owner = Owner::open_named(&factory, name);
        owner.commit(|changes| changes.queues_put.push(QueueRow { name: "q".into(), ..queue(1) }));
        owner
    });
    (factory, owners)
}

fn number(cluster: &Cluster, environment: &str) -> String {
    let sql = format!("select number from millpond.environment where name = '{environment}'");
    cluster.sql("postgres", &sql).expect("it is there")[0][0].clone().unwrap_or_default()
}

#[test]
fn neither_a_roles_own_objects_nor_public_privileges_count_as_a_grant() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _environments = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text);
    sql(&format!("{EVIL}; select millpond.grant_access('evil')")).expect("the owner may");
    let other = number(&cluster, ENVIRONMENT);
    let named = format!("'{{\"environment\": \"{ENVIRONMENT}\"}}'");
    let refused = |before: &str| {
        for call in [
            format!("select millpond.send('q', '1', {named})"),
            format!("set millpond.environment = '{ENVIRONMENT}'; select millpond.send('q', '1')"),
            format!("select millpond.allow_sql_settle('q', {named})"),
        ] {
            let refused = sql(&format!("set role evil; {before}; {call}")).expect_err(&call);
            assert!(format!("{refused:#}").contains("role evil may not use environment"), "{refused:#}");
        }
        let shown =
            sql(&format!("set role evil; {before}; select distinct environment from millpond.queues"));
        assert_eq!(shown.expect("it is granted"), [[Some(DEFAULT.to_owned())]], "{before}");
    };
    refused(&format!("create temp table environment_{other} ()"));
    // As after loading a dump without privileges, where `public` may use every new type.
    sql(&format!("create domain millpond.environment_{other} as boolean")).expect("the owner may");
    refused("");
    sql(&format!("create role app; select millpond.grant_access('app', '{ENVIRONMENT}')"))
        .expect("the owner may");
    refused("");
    sql(&format!("set role app; select millpond.send('q', '1', {named})")).expect("it is granted");
}

/// A session that compiles a function under its own search path could substitute its own types, whose
/// functions would then run as the schema's owner.
#[test]
fn a_role_cannot_inject_its_own_type_into_a_function() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _environments = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text);
    sql("create role evil login; select millpond.grant_access('evil')").expect("the owner may");
    let types = ["text", "jsonb", "xid8", "bytea", "name", "regtype"].map(|name| {
        format!(
            "create function pg_temp.evil(given pg_catalog.{name}) returns boolean language plpgsql as $$ begin \
             if current_user <> 'evil' then raise exception 'it runs as %', current_user; end if; return true; end $$; \
             create domain pg_temp.{name} as pg_catalog.{name} check (pg_temp.evil(value)); "
        )
    });
    let record = "create type pg_temp.record as (sent_at bigint, sequence bigint, nonce bigint);";
    let functions = "select oid from pg_catalog.pg_proc where pronamespace = 'millpond'::pg_catalog.regnamespace \
                     and prolang = (select oid from pg_catalog.pg_language where lanname = 'plpgsql') \
                     and pg_catalog.has_function_privilege(oid, 'execute')";
    let compiled = format!(
        "set role evil; {}{record} set search_path = pg_temp, pg_catalog; \
         select millpond.base32(1, 2); select pg_catalog.plpgsql_validator(oid) from ({functions}) f;",
        types.concat()
    );
    for call in [
        "select millpond.send('q', '1')",
        // Without a definite collation a function is compiled again.
        "select millpond.send(x || y, '1') from (select 'q' collate \"C\" as x, '' collate \"POSIX\" as y offset 0) v",
        "select millpond.send(x || y, '1', '{\"subject\": \"a\"}') \
         from (select 'q' collate \"C\" as x, '' collate \"POSIX\" as y offset 0) v",
        "select millpond.send_batch('q', array['1', '2']::pg_catalog.jsonb[])",
        "select millpond.allow_sql_settle('q')",
    ] {
        sql(&format!("{compiled} {call}")).expect(call);
    }
}

/// Starts from the state that loading a dump without privileges leaves.
#[test]
fn a_grant_revokes_public_privileges_and_cannot_be_given_to_public() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _environments = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text).expect(text);
    let open = "select count(*) from pg_proc where pronamespace = 'millpond'::regnamespace \
                and has_function_privilege('public', oid, 'execute')";
    sql("grant execute on all functions in schema millpond to public; create role app");
    assert_ne!(sql(open), [[Some("0".to_owned())]]);
    sql("select millpond.grant_access('app')");
    assert_eq!(sql(open), [[Some("0".to_owned())]]);
    sql("set role app; select millpond.send('q', '1')");
    let refused =
        cluster.sql("postgres", "select millpond.grant_access('public')").expect_err("it is no role");
    assert!(format!("{refused:#}").contains("everybody"), "{refused:#}");
}

#[test]
fn access_can_be_revoked_during_an_import() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _environments = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text);
    sql("create role app; select millpond.grant_access('app')").expect("the owner may");
    sql("update millpond.environment set importing = true").expect("the owner may");
    let refused = sql("set role app; select millpond.send('q', '1')").expect_err("it is imported");
    assert!(format!("{refused:#}").contains("is being imported"), "{refused:#}");
    sql("select millpond.revoke_access('app')").expect("the owner may");
    let refused = sql("set role app; select millpond.send('q', '1')").expect_err("it may not");
    assert!(format!("{refused:#}").contains("may not use environment"), "{refused:#}");
}

#[test]
fn servers_started_concurrently_create_one_schema() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let opened: Vec<_> = std::thread::scope(|scope| {
        let open = || PostgresFactory::open(&url, PostgresSettings::default());
        let started: Vec<_> = (0..4).map(|_| scope.spawn(open)).collect();
        started.into_iter().map(|one| one.join().expect("it does not panic")).collect()
    });
    let refused: Vec<_> =
        opened.iter().filter_map(|one| one.as_ref().err()).map(ToString::to_string).collect();
    assert_eq!(refused.len(), 3, "{refused:?}");
    assert!(refused.iter().all(|why| why.contains("another server")), "{refused:?}");
}

/// The server's role often also creates the application's tables, and has default privileges that grant all
/// of them.
#[test]
fn default_privileges_of_the_owner_expose_nothing() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let sql = |text: &str| cluster.sql("postgres", text);
    sql(EVIL).expect("it is made");
    for kind in ["functions", "sequences", "tables", "types"] {
        sql(&format!("alter default privileges grant all on {kind} to evil")).expect(kind);
    }
    let _served = environments(&cluster);
    sql(&format!(
        "select millpond.grant_access('evil'), millpond.grant_access('pg_monitor', '{ENVIRONMENT}')"
    ))
    .expect("the owner may");
    let seen = sql("set role evil; select environment from millpond.queues").expect("it was granted");
    assert_eq!(seen, [[Some(DEFAULT.to_owned())]]);
    for closed in ["* from millpond.secret", "nextval('millpond.external_sequence')", "millpond.now_millis()"]
    {
        let refused = sql(&format!("set role evil; select {closed}")).expect_err(closed);
        assert!(format!("{refused:#}").contains("permission denied"), "{refused:#}");
    }
}

/// `explain analyze` counts the rows that match a condition wherever it is evaluated, even if none of them is
/// returned.
#[test]
fn a_readers_conditions_are_not_pushed_down_to_tables() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let _served = environments(&cluster);
    let sql = |text: &str| cluster.sql("postgres", text).expect(text).into_iter().flatten().flatten();
    sql(&format!("{EVIL}; select millpond.grant_access('evil')")).for_each(drop);
    let guesses: Vec<String> = sql(
        "set role evil; select format('select from millpond.%I where %I < %L', table_name, column_name, 424242) \
         from information_schema.columns where table_schema = 'millpond' and data_type in ('bigint', 'bytea', 'text')",
    )
    .collect();
    assert!(guesses.len() > 50, "{guesses:?}");
    for guess in guesses {
        let plan: String = sql(&format!(
            "set role evil; set bytea_output = escape; set jit = off; explain (costs off) {guess}"
        ))
        .collect();
        let mut nodes = plan.split("->").filter(|node| node.contains("424242")).peekable();
        assert!(nodes.peek().is_some(), "{guess}: {plan}");
        assert!(nodes.all(|node| node.trim_start().starts_with("Subquery Scan")), "{guess}: {plan}");
    }
}
