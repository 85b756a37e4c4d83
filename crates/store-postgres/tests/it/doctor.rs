//! The checks of `millpond doctor` that depend on PostgreSQL's version, or need a short timeout.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use millpond_store::StoreCause;
use millpond_store_conformance::rows::Owner;
use millpond_store_postgres::{PostgresFactory, PostgresSettings, examine_database};
use millpond_test_postgres::{Bouncer, Cluster};
use millpond_test_wait::eventually;

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, sql};
use crate::refusals::{message, mock, read_body};

/// Returns the findings of one check, as text.
pub(crate) fn found(url: &str, check: &str) -> String {
    let findings = examine_database(url, &PostgresSettings::default(), None).expect("it is reachable");
    let findings = findings.into_iter().filter(|finding| finding.check == check);
    findings
        .map(|own| format!("{:?}: {}; {}\n", own.verdict, own.detail, own.remedy.unwrap_or_default()))
        .collect()
}

#[test]
fn a_lack_of_connections_is_blamed_on_the_limit_that_causes_it() {
    let mut cluster = cluster();
    sql(&cluster, "create role app login; create role none_free login connection limit 0");
    let has_reserved =
        !sql(&cluster, "select 1 from pg_settings where name = 'reserved_connections'").is_empty();
    let most = sql(&cluster, "show max_connections").remove(0).remove(0).expect("it is set");
    // Leaves four for ordinary roles.
    let reserved = most.parse::<u32>().expect("a number") - 4;
    if has_reserved {
        sql(&cluster, "create role favoured login in role pg_use_reserved_connections");
        sql(&cluster, &format!("alter system set reserved_connections = {}", reserved - 3));
    } else {
        sql(&cluster, &format!("alter system set superuser_reserved_connections = {reserved}"));
    }
    cluster.stop().expect("it runs");
    cluster.run().expect("it can be started");
    let of_role =
        |role| found(&format!("postgres://{role}@127.0.0.1:{}/postgres", cluster.port()), "connections");

    // A connection that has just closed can still count.
    let text = eventually("four are free", || Some(of_role("app")).filter(|text| text.contains(" 4 free")));
    assert!(text.starts_with("Error: 4 free under max_connections;") && !text.contains("pooler"), "{text}");
    assert!(!has_reserved || of_role("favoured").starts_with("Ok"));
    let text = of_role("none_free");
    assert!(
        text.starts_with("Error") && text.contains("raise max_connections or the connection limit"),
        "{text}"
    );

    let bouncer = Bouncer::to(cluster.port(), &[("max_client_conn", "4")]).expect("PgBouncer is installed");
    let text = found(&bouncer.url(DATABASE), "connections");
    assert!(text.starts_with("Error") && text.contains("free under the pooler's"), "{text}");
}

#[test]
fn a_web_role_with_privileges_on_the_tables_is_reported() {
    let cluster = cluster();
    let url = cluster.url(DATABASE);
    drop(Owner::open_named(&factory(&url), ENVIRONMENT));
    sql(&cluster, "create role anon; create role authenticated; create role backup");
    sql(
        &cluster,
        "select millpond.grant_access('authenticated'); grant usage on schema millpond to anon, backup",
    );
    assert!(!found(&url, "privileges").contains("Warning"));
    sql(&cluster, "grant select on all tables in schema millpond to anon, backup");
    let (text, revoke) =
        (found(&url, "privileges"), "revoke all on all tables in schema \"millpond\" from anon");
    assert!(text.contains("Warning") && text.contains(&format!("`{revoke}`")), "{text}");
    sql(&cluster, revoke);
    assert!(!found(&url, "privileges").contains("Warning"));
}

#[test]
fn the_advice_after_a_restore_by_a_superuser_repairs_every_owner() {
    let cluster = cluster();
    drop(Owner::open_named(&factory(&cluster.url(DATABASE)), ENVIRONMENT));
    sql(&cluster, "select millpond.grant_access('pg_monitor'); create role server login");
    let url = format!("postgres://server@127.0.0.1:{}/postgres", cluster.port());
    let open = || PostgresFactory::open(&url, PostgresSettings::default());
    let statement_in = |text: String| text.split('`').nth(1).expect(&text).to_owned();
    let advice = statement_in(open().expect_err("the schema is another role's").detail());

    sql(&cluster, "alter schema millpond owner to server");
    let text = found(&url, "privileges");
    assert!(text.starts_with("Error") && text.contains("role postgres owns"), "{text}");
    assert_eq!(statement_in(text), advice);
    assert_eq!(statement_in(open().expect_err("the tables are another role's").detail()), advice);

    sql(&cluster, "alter schema millpond owner to postgres");
    sql(&cluster, &advice);
    assert!(found(&url, "privileges").starts_with("Ok"));
    drop(Owner::open_named(&open().expect("everything is its own"), ENVIRONMENT));
    for object in ["view millpond.jobs", "function millpond.caller", "domain millpond.environment_1"] {
        sql(&cluster, &format!("alter {object} owner to postgres"));
        let text = found(&url, "privileges");
        assert!(text.starts_with("Error") && text.contains("role postgres owns 1,"), "{text}");
        sql(&cluster, &advice);
    }
}

#[test]
fn the_holder_of_a_lock_that_blocks_writes_is_named() {
    let cluster = cluster();
    let url = cluster.url(DATABASE);
    drop(Owner::open_named(&factory(&url), ENVIRONMENT));
    let mut client = postgres::Client::connect(&url, postgres::NoTls).expect("the server runs");
    let pid: i32 = client.query_one("select pg_backend_pid()", &[]).expect("it runs").get(0);
    client.batch_execute("begin; lock table millpond.message in access share mode").expect("it is free");
    assert!(found(&url, "locks").starts_with("Ok"), "the lock of a dump blocks no write");
    client.batch_execute("lock table millpond.message in share mode").expect("it is free");
    std::thread::scope(|scope| {
        // Dropped first if an assertion fails, which ends the wait of the other thread.
        let holder = client;
        scope.spawn(|| sql(&cluster, "delete from millpond.message"));
        let text =
            eventually("it is found", || Some(found(&url, "locks")).filter(|text| text.starts_with("Error")));
        assert!(
            text.contains("tables: message;") && text.contains(&format!("pg_terminate_backend({pid})")),
            "{text}"
        );
        drop(holder);
    });
    assert!(found(&url, "locks").starts_with("Ok"));
}

/// Returns a connection string that reaches the cluster, until a message contains `last`.
fn silent_from(cluster: &Cluster, last: &'static str) -> String {
    let port = cluster.port();
    mock(move |client| {
        let mut database = TcpStream::connect(("127.0.0.1", port))?;
        database.set_nodelay(true)?;
        client.set_nodelay(true)?;
        let (mut from, mut to) = (database.try_clone()?, client.try_clone()?);
        std::thread::spawn(move || io::copy(&mut from, &mut to));
        database.write_all(&message(b"", &read_body(client)?))?;
        loop {
            let mut tag = [0];
            client.read_exact(&mut tag)?;
            let body = read_body(client)?;
            if String::from_utf8_lossy(&body).contains(last) {
                return io::copy(client, &mut io::sink()).map(drop);
            }
            database.write_all(&message(&tag, &body))?;
        }
    })
}

#[test]
fn the_first_statement_without_a_response_ends_the_checks() {
    let cluster = cluster();
    let settings =
        PostgresSettings { answer_timeout: Duration::from_millis(500), ..PostgresSettings::default() };
    for last in ["begin read only", "server_version_num"] {
        let url = silent_from(&cluster, last);
        // On a busy machine the very first statement can time out, which is a finding about a pooler.
        let error = eventually("the checks fail", || examine_database(&url, &settings, None).err());
        assert_eq!(error.known_cause(), Some(StoreCause::Unreachable), "{}", error.detail());
    }
}
