//! A null or empty argument never widens what a destructive SQL function does.

use millpond_rules::id::MessageId;
use millpond_rules::queue::{DeliveryRow, DeliveryState};
use millpond_rules::time::Timestamp;
use millpond_store_conformance::rows::{delivery, insert};

use crate::failures::{DATABASE, sql};
use crate::sql::{DEFAULT, with_job_queue};

const JOB: &str = "'0198c0de-0000-7000-8000-000000000001'";

/// Returns each function with valid arguments. The output, which selects nothing, is `null`.
fn valid_calls(leased: &DeliveryRow) -> Vec<(&'static str, Vec<String>)> {
    let id = MessageId { sent_at: leased.sent_at, sequence: leased.sequence, nonce: leased.nonce };
    let message = &format!("'{id}'");
    let generation = &leased.lease_generation.0.to_string();
    let fence = &format!(r#"'{{"lease_generation": {generation}}}'"#);
    let environment = &format!("'{DEFAULT}'");
    let row = &format!("jsonb_build_object('name', 'q', 'state', 'active', 'id', {JOB})");
    let calls: [(_, &[&str]); 10] = [
        ("cancel", &["'q'", message, "'{}'"]),
        ("complete", &[message, generation, "null", "'{}'"]),
        ("fail", &[message, generation, "null", "'{}'"]),
        ("cancel_job", &["'q'", JOB, "'{}'"]),
        ("cancel_all_jobs", &["'q'", "'{}'"]),
        ("complete_job", &["'q'", JOB, "null", fence]),
        ("fail_job", &["'q'", JOB, "null", fence]),
        ("delete_job", &["'q'", JOB, fence]),
        ("pg_boss_edit", &["null", row, "null"]),
        ("pg_boss_unschedule", &[environment, "'q'", "''"]),
    ];
    calls.map(|(name, arguments)| (name, arguments.iter().map(ToString::to_string).collect())).into()
}

#[test]
fn a_null_or_empty_argument_writes_no_command() {
    let (cluster, _factory, mut owner) = with_job_queue();
    let due_at = Timestamp::from_millis(4_000_000_000_000);
    let leased = DeliveryRow { state: DeliveryState::Leased, due_at, nonce: 7, ..delivery(1) };
    let calls = valid_calls(&leased);
    owner.commit(|changes| insert(changes, leased));
    sql(&cluster, &format!("update millpond.message set job_queue = 1, job_id = {JOB}"));
    sql(
        &cluster,
        "update millpond.queue set settled_by_sql = true; update millpond.head set leases_void_below = 0",
    );
    let mut client = postgres::Client::connect(&cluster.url(DATABASE), postgres::NoTls).expect("it connects");
    let mut commands_of = |call: &str| {
        let mut transaction = client.transaction().expect("it begins");
        let called = transaction.batch_execute(&format!("select millpond.{call}"));
        let count = called.and_then(|()| transaction.execute("select from millpond.intake", &[]));
        count.map_err(|error| error.as_db_error().expect("PostgreSQL raised it").message().to_owned())
    };
    for (name, valid) in &calls {
        assert_eq!(commands_of(&format!("{name}({})", valid.join(", "))), Ok(1), "{name}");
        for (index, argument) in valid.iter().enumerate().filter(|(_, argument)| *argument != "null") {
            for empty in ["null", "''"].into_iter().filter(|empty| empty != argument) {
                let mut arguments = valid.clone();
                empty.clone_into(&mut arguments[index]);
                let call = format!("{name}({})", arguments.join(", "));
                assert!(matches!(commands_of(&call), Ok(0) | Err(_)), "{call}");
            }
        }
    }
    for (call, named) in [
        (r#"cancel_all_jobs('q', '{"environment": null}')"#, "environment is null"),
        (r#"cancel_all_jobs('q', '{"environment": ""}')"#, "no environment"),
        (r#"pg_boss_edit(null, '{"name": "q", "state": "created", "id": null}', null)"#, "id"),
        (&format!(r#"delete_job('q', {JOB}, '{{"lease_generation": null}}')"#), "lease_generation"),
        (&format!(r#"delete_job('q', {JOB}, '{{"retry_count": ""}}')"#), "retry_count"),
        ("complete('msg_06EZ3TB6ZG0000G00000RTQ3MZ', null)", "lease_generation is null"),
    ] {
        let message = commands_of(call).expect_err(call);
        assert!(message.contains(named), "{call}: {message}");
    }
}
