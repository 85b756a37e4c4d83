//! Idempotency keys.

use crate::check::check;

#[test]
fn a_repeated_key_returns_the_first_response() {
    check(
        "create jobs
        send a b key=k
        -> sent
        send c d key=k
        -> repeated a b
        show
        -> ready=2 why=no_consumer since=unknown",
    );
}

#[test]
fn a_different_send_with_the_same_key_is_rejected() {
    check(
        "create jobs
        send a key=k
        -> sent
        send b key=k digest=1
        -> refused: idempotency_key_reused",
    );
}

#[test]
fn keys_are_scoped_to_their_queue() {
    check(
        "create jobs
        create other
        send a key=k
        -> sent
        send b queue=other key=k
        -> sent",
    );
}

#[test]
fn a_key_is_kept_for_the_retention_and_at_most_a_day() {
    check(
        "create jobs retention=60
        create slow
        send a key=k
        -> sent
        send b key=k queue=slow
        -> sent
        after 59
        send c key=k
        -> repeated a
        after 1
        send d key=k
        -> sent
        after 23h
        send e key=k queue=slow
        -> repeated b
        after 1h
        send f key=k queue=slow
        -> sent",
    );
}

#[test]
fn a_key_survives_a_restart() {
    check(
        "create jobs
        send a key=k
        -> sent
        reopen
        send b key=k
        -> repeated a",
    );
}

#[test]
fn the_key_limit_rejects_new_keys_and_never_evicts_old_ones() {
    check(
        "with keys=1
        create jobs retention=60
        send a key=k
        -> sent
        send b key=other
        -> refused: dedup_limit
        send c
        -> sent
        send d key=k
        -> repeated a
        after 60
        send e key=other
        -> sent",
    );
}

#[test]
fn a_recreated_queue_has_no_keys() {
    check(
        "create jobs
        send a key=k
        -> sent
        delete jobs
        -> deleted
        create jobs
        send b key=k
        -> sent",
    );
}

#[test]
fn a_retry_key_is_kept_for_ten_minutes() {
    check(
        "create jobs
        send a key=millpond-retry-1
        -> sent
        after 599
        send b key=millpond-retry-1
        -> repeated a
        after 1
        send c key=millpond-retry-1
        -> sent",
    );
}
