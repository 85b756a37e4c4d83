//! Row-level security that is forced on Millpond's tables.

use millpond_store_postgres::{PostgresFactory, PostgresSettings, examine_database};

use crate::factory;
use crate::failures::{DATABASE, cluster, sql};

#[test]
fn hidden_rows_are_reported_as_row_level_security_and_not_as_lost() {
    let cluster = cluster();
    sql(&cluster, "create role app login; grant create on database postgres to app");
    let url = cluster.url(DATABASE).replace("postgres@", "app@");
    drop(factory(&url));
    let assert_named = |table: &str| {
        let refused = PostgresFactory::open(&url, PostgresSettings::default()).expect_err(table);
        let findings = examine_database(&url, &PostgresSettings::default(), None).expect("it connects");
        for text in [refused.detail(), format!("{findings:?}")] {
            assert!(text.contains(&format!("{table} disable row level security")), "{text}");
            assert!(!text.contains("drop"), "{text}");
        }
    };
    let force = "enable row level security, force row level security";
    sql(&cluster, &format!("alter table millpond.migration {force}"));
    assert_named("migration");
    sql(&cluster, "create policy server on millpond.migration using (false)");
    assert_named("migration");
    sql(&cluster, "alter policy server on millpond.migration to app using (true)");
    drop(factory(&url));
    sql(&cluster, &format!("alter table millpond.message {force}"));
    assert_named("message");
    sql(&cluster, "alter role app bypassrls");
    drop(factory(&url));
}
